//! Describes handshake failures with Go's error messages, since operators and tools search logs for those.

use std::io;

use keelson_tls::x509::Rejection;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};

const VERSIONS: &str = "enable a common version, TLS 1.2 or 1.3; see --tls-min-version and --tls-max-version";
const SUITES: &str = "enable a common cipher suite with ECDHE and GCM or ChaCha20; see --cipher-suites";
const NO_CERTIFICATE: &str = "give the client a certificate and key from a trusted CA";

/// The reason for a failed handshake, in Go's wording if it has one and otherwise rustls', and the remedy if
/// one is known.
pub(super) fn failure(error: &io::Error) -> (String, Option<&'static str>) {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => return ("EOF".to_owned(), None),
        io::ErrorKind::TimedOut => return ("i/o timeout".to_owned(), None),
        io::ErrorKind::ConnectionReset => return ("connection reset by peer".to_owned(), None),
        _ => {}
    }
    if let Some(rejection) = error.get_ref().and_then(|cause| cause.downcast_ref::<Rejection>()) {
        return (rejection.reason.clone(), Some(rejection.remedy));
    }
    let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) else {
        return (error.to_string(), None);
    };
    let (words, remedy) = match cause {
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            ("first record does not look like a TLS handshake", "use https:// in the URLs of both sides")
        }
        Error::NoCertificatesPresented => ("client didn't provide a certificate", NO_CERTIFICATE),
        Error::NoApplicationProtocol => {
            ("client requested unsupported application protocols", "offer h2 or http/1.1 in ALPN")
        }
        Error::InvalidCertificate(CertificateError::BadSignature) => {
            ("invalid signature by the certificate", "use the private key that belongs to the certificate")
        }
        Error::PeerIncompatible(reason) => return incompatible(reason),
        Error::AlertReceived(alert) => {
            return (format!("remote error: tls: {}", alert_words(*alert)), alert_remedy(*alert));
        }
        other => return (format!("tls: {other}"), None),
    };
    (format!("tls: {words}"), Some(remedy))
}

/// The reason and the remedy in one line.
pub(super) fn explanation(error: &io::Error) -> String {
    match failure(error) {
        (reason, Some(remedy)) => format!("{reason}; {remedy}"),
        (reason, None) => reason,
    }
}

fn incompatible(reason: &PeerIncompatible) -> (String, Option<&'static str>) {
    let (words, remedy) = match reason {
        PeerIncompatible::NoCipherSuitesInCommon => ("no cipher suite supported by both client and server", SUITES),
        PeerIncompatible::NoKxGroupsInCommon => {
            ("no key exchange supported by both client and server", "enable X25519, P-256 or P-384 on the client")
        }
        PeerIncompatible::NoSignatureSchemesInCommon => (
            "peer doesn't support any of the certificate's signature algorithms",
            "give this member a certificate with a type of key that the client supports",
        ),
        PeerIncompatible::Tls12NotOffered
        | PeerIncompatible::Tls12NotOfferedOrEnabled
        | PeerIncompatible::Tls13RequiredForQuic
        | PeerIncompatible::SupportedVersionsExtensionRequired
        // Only clients older than TLS 1.2 omit this extension.
        | PeerIncompatible::SignatureAlgorithmsExtensionRequired
        | PeerIncompatible::ServerDoesNotSupportTls12Or13
        | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig => {
            ("client offered only unsupported versions", VERSIONS)
        }
        other => return (format!("tls: client is incompatible: {other:?}"), None),
    };
    (format!("tls: {words}"), Some(remedy))
}

fn alert_remedy(alert: AlertDescription) -> Option<&'static str> {
    match alert {
        AlertDescription::UnknownCA => {
            Some("add the CA of this member's certificate to the other side's trusted CAs")
        }
        AlertDescription::CertificateExpired => {
            Some("renew this member's certificate, or correct the other side's clock")
        }
        AlertDescription::CertificateRevoked => Some("give this member a new certificate"),
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown => {
            Some("the other side rejected this member's certificate; check its CA, hosts and key usage")
        }
        AlertDescription::CertificateRequired => Some(NO_CERTIFICATE),
        AlertDescription::ProtocolVersion => Some(VERSIONS),
        _ => None,
    }
}

fn alert_words(alert: AlertDescription) -> String {
    let words = match alert {
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::CertificateRequired => "certificate required",
        other => return format!("{other:?}"),
    };
    words.to_owned()
}
