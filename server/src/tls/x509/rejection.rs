//! Defines the error for a rejected certificate, with a reason and a suggested fix. Each reason begins with
//! Go's error message, because operators and tools search logs for it.

use tokio_rustls::rustls::CertificateError;

#[derive(Debug, Clone, thiserror::Error)]
#[error("{reason}; {remedy}")]
pub(in crate::tls) struct Rejection {
    pub(in crate::tls) reason: String,
    pub(in crate::tls) remedy: &'static str,
    /// Decides which alert the other side gets.
    pub(in crate::tls) error: CertificateError,
}

impl Rejection {
    /// A rejection that the other side sees as `bad certificate`.
    pub(in crate::tls) fn new(reason: impl Into<String>, remedy: &'static str) -> Rejection {
        Rejection { reason: reason.into(), remedy, error: CertificateError::BadEncoding }
    }

    /// A rejection by the rules of X.509.
    pub(super) fn x509(reason: impl std::fmt::Display, remedy: &'static str) -> Rejection {
        Rejection::new(format!("tls: failed to verify certificate: x509: {reason}"), remedy)
    }

    /// No trusted CA has issued the certificate. `detail` is why a candidate does not count.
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

    pub(in crate::tls) fn with_error(self, error: CertificateError) -> Rejection {
        Rejection { error, ..self }
    }
}
