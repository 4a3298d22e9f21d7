//! Diagnoses a failed connection to an endpoint, and builds an error message that suggests a fix.
//!
//! The HTTP/2 client reports a wrong port, a TLS mismatch and a rejected certificate alike, as a broken
//! connection. So after a failure a second connection sends one HTTP/1.1 request, and the first bytes of the
//! response show what is listening.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::rustls::{AlertDescription, ClientConfig, Error};

use super::endpoint::Endpoint;

/// The error text for a port that serves only HTTP.
pub(super) const NOT_GRPC: &str = "the port does not serve gRPC; it may be a peer, metrics or HTTP-only port: use one of --listen-client-urls";

/// The error text for a closed connection, if no more specific cause is known.
pub(super) const BROKEN: &str = "the server closed the connection; check that this is a client port, and that the client certificate is allowed";

const NEEDS_TLS: &str =
    "the port seems to expect TLS: use https://, with --cacert, --cert and --key as needed";

/// First byte of a TLS alert record.
const TLS_ALERT: u8 = 0x15;
/// Maximum bytes of a response that are inspected.
const RESPONSE_BYTES_MAX: usize = 1024;

/// The cause of an error in connecting, in the TLS handshake, or right after it.
pub(super) fn cause(error: &io::Error) -> String {
    let remedy = match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(Error::AlertReceived(AlertDescription::CertificateRequired)) => {
            "the server requires a client certificate: set --cert and --key"
        }
        Some(Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => NOT_GRPC,
        Some(Error::AlertReceived(
            AlertDescription::BadCertificate
            | AlertDescription::UnknownCA
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateUnknown
            | AlertDescription::DecryptError
            | AlertDescription::AccessDenied,
        )) => "the server rejected the client certificate, or requires one: check --cert and --key",
        Some(Error::AlertReceived(AlertDescription::HandshakeFailure)) => {
            "the TLS handshake failed; the server may require a client certificate (--cert and --key)"
        }
        Some(Error::Other(rejection)) => {
            return format!(
                "the server's certificate was rejected (--cacert names the trusted CA file): {rejection}"
            );
        }
        Some(Error::InvalidMessage(_)) => "the port does not speak TLS: use http://",
        None if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
            "the server closed the connection; if the port does not speak TLS, use http://"
        }
        _ => return error.to_string(),
    };
    format!("{remedy} ({error})")
}

/// Finds out why a gRPC call failed on a connection that was established; `None` if nothing specific is
/// found.
pub(super) async fn examine(endpoint: &Endpoint, tls: Option<&Arc<ClientConfig>>) -> Option<String> {
    let mut stream = endpoint.dial(tls).await.ok()?;
    // A server that has rejected the connection may have closed it already; its reason can still be read.
    let _ = stream.write_all(b"GET /version HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await;
    let _ = stream.flush().await;
    // One read only: etcd's peer port may take 5 s to close the connection.
    let mut buffer = [0; RESPONSE_BYTES_MAX];
    let read = stream.read(&mut buffer).await;
    let response = &buffer[..*read.as_ref().unwrap_or(&0)];
    if response.starts_with(b"HTTP/") {
        // Go's servers reply in plain text that they expect HTTPS.
        let needs_tls = !endpoint.is_secure && String::from_utf8_lossy(response).contains("HTTPS server");
        return Some(if needs_tls { NEEDS_TLS } else { NOT_GRPC }.to_owned());
    }
    if !endpoint.is_secure {
        return matches!(response.first(), None | Some(&TLS_ALERT)).then(|| NEEDS_TLS.to_owned());
    }
    let is_from_tls = |error: &io::Error| error.get_ref().is_some_and(|inner| inner.is::<Error>());
    read.err().filter(is_from_tls).map(|error| cause(&error))
}
