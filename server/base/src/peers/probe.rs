//! Tests whether a peer's port is open, and whether TLS lets this member use it.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use super::{connect, connect_plain};
use crate::config::Url;
use crate::tls::Tls;

/// How long to wait for a connection, and then for the peer to reject it.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The state of a peer's port.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Port {
    Closed,
    /// It accepts connections, which does not show that the peer responds.
    Open,
    /// It accepts connections, but TLS fails for this reason.
    Locked(String),
}

pub(crate) async fn probe(url: &str, tls: Option<&Arc<Tls>>) -> Port {
    let Ok(parsed) = url.parse::<Url>() else { return Port::Closed };
    if !matches!(timeout(TIMEOUT, connect_plain(&parsed)).await, Ok(Ok(_))) {
        return Port::Closed;
    }
    if !parsed.scheme().is_secure() {
        return Port::Open;
    }
    if tls.is_none() {
        return Port::Locked("it needs TLS".to_owned());
    }
    // With TLS 1.3, the peer rejects a certificate only after the handshake, and otherwise stays silent.
    match timeout(TIMEOUT, async { connect(url, tls).await?.read_u8().await }).await {
        Ok(Err(error)) if error.kind() == ErrorKind::InvalidData => Port::Locked(error.to_string()),
        _ => Port::Open,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_open_port_that_needs_a_certificate_does_not_count_as_closed() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(probe(&format!("http://{address}"), None).await, Port::Open);
        assert!(matches!(probe(&format!("https://{address}"), None).await, Port::Locked(_)));
    }
}
