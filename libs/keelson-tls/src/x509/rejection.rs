//! Defines the error for a rejected certificate, with a reason and a suggested fix. Each reason begins with
//! Go's error message, because operators and tools search logs for it.

use tokio_rustls::rustls::CertificateError;

/// Why a certificate is rejected.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{reason}; {remedy}")]
pub struct Rejection {
    /// The reason for the rejection. It begins with Go's error message for the same failure.
    pub reason: String,
    /// The suggested fix.
    pub remedy: &'static str,
    /// The rustls error, which determines the TLS alert that the remote side receives.
    pub error: CertificateError,
}

impl Rejection {
    /// A rejection that the other side sees as `bad certificate`.
    pub fn new(reason: impl Into<String>, remedy: &'static str) -> Rejection {
        Rejection { reason: reason.into(), remedy, error: CertificateError::BadEncoding }
    }

    /// A rejection for failed certificate verification. Prefixes `reason` as Go does for X.509 errors.
    pub(super) fn x509(reason: impl std::fmt::Display, remedy: &'static str) -> Rejection {
        Rejection::new(format!("tls: failed to verify certificate: x509: {reason}"), remedy)
    }

    /// A rejection because no trusted CA issued the certificate. `detail` says why a candidate issuer was not
    /// accepted.
    pub(super) fn unknown_authority(detail: Option<String>, remedy: &'static str) -> Rejection {
        let detail = detail.map(|detail| format!(" ({detail})")).unwrap_or_default();
        Rejection::x509(format!("certificate signed by unknown authority{detail}"), remedy)
            .with_error(CertificateError::UnknownIssuer)
    }

    pub(super) fn expired(detail: &str) -> Rejection {
        let reason = format!("certificate has expired or is not yet valid: {detail}");
        Rejection::x509(reason, "renew the certificate, or correct the clock")
            .with_error(CertificateError::Expired)
    }

    pub(super) fn name_not_permitted(detail: &str) -> Rejection {
        Rejection::x509(
            format!("a root or intermediate certificate is not authorized to sign for this name: {detail}"),
            "reissue the certificate with names that the CA's name constraints permit",
        )
    }

    pub(super) fn path_too_long() -> Rejection {
        Rejection::x509("too many intermediates for path length constraint", "use a shorter chain of CAs")
    }

    /// Formats the rejection as one line that includes the certificate's subject and issuer.
    pub fn explain(&self, subject: &str, issuer: &str) -> String {
        format!("{} (subject {subject:?}, issuer {issuer:?}); {}", self.reason, self.remedy)
    }

    /// Sets the alert that the other side gets.
    pub fn with_error(self, error: CertificateError) -> Rejection {
        Rejection { error, ..self }
    }
}
