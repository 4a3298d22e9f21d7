//! Parses an endpoint address as etcdctl does, and connects to it over TCP or a Unix socket.
//!
//! | written | transport | TLS |
//! | --- | --- | --- |
//! | `http://host:port`, `https://host:port` | TCP | by the scheme |
//! | `host:port` | TCP | if TLS is configured |
//! | `unix://path`, `unix:path` | Unix socket | if TLS is configured |
//! | `unixs://path`, `unixs:path` | Unix socket | always |

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use http::Uri;
use raft::Connection as Stream;
use tokio::net::UnixStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use super::ClientError;

/// A parsed endpoint address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Endpoint {
    address: Address,
    /// The name that the server's certificate must have.
    host: String,
    pub(super) is_secure: bool,
    /// Scheme and authority of requests.
    pub(super) base: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Address {
    Port(u16),
    Socket(PathBuf),
}

impl Endpoint {
    /// Parses `text`; `has_tls` says whether TLS is configured.
    ///
    /// # Errors
    /// [`ClientError::Options`] if `text` is not a valid endpoint address.
    pub(super) fn parse(text: &str, has_tls: bool) -> Result<Endpoint, ClientError> {
        Endpoint::parse_trimmed(text.trim(), has_tls).ok_or_else(|| {
            let text = crate::util::redact::address(text);
            ClientError::Options(format!(
                "invalid endpoint {text:?}: use HOST:PORT, http://HOST:PORT, https://HOST:PORT or \
                 unix://PATH"
            ))
        })
    }

    fn parse_trimmed(text: &str, has_tls: bool) -> Option<Endpoint> {
        let base = |is_secure, authority: &str| {
            format!("{}://{authority}", if is_secure { "https" } else { "http" })
        };
        if let Some((scheme @ ("unix" | "unixs"), rest)) = text.split_once(':') {
            let path = PathBuf::from(rest.strip_prefix("//").unwrap_or(rest));
            // As in etcd, a socket named `localhost:2379` needs a certificate for `localhost`.
            let host = path.file_name()?.to_str()?.split(':').next()?.to_owned();
            let is_secure = has_tls || scheme == "unixs";
            let base = base(is_secure, "localhost");
            return Some(Endpoint { address: Address::Socket(path), host, is_secure, base });
        }
        let (is_secure, rest) = match text.split_once("://") {
            None => (has_tls, text),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (false, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (true, rest),
            Some(_) => return None,
        };
        // As in Go, `:2379` is this machine.
        let rest = if rest.starts_with(':') { format!("localhost{rest}") } else { rest.to_owned() };
        let url: Uri = base(is_secure, &rest).parse().ok()?;
        let authority = url.authority()?;
        let port = match authority.as_str().strip_prefix(authority.host())? {
            "" if is_secure => 443,
            "" => 80,
            port => port.strip_prefix(':')?.parse().ok()?,
        };
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        Some(Endpoint {
            address: Address::Port(port),
            host,
            is_secure,
            base: base(is_secure, authority.as_str()),
        })
    }

    /// Connects, and completes the TLS handshake if there is one.
    pub(super) async fn dial(&self, tls: Option<&Arc<ClientConfig>>) -> io::Result<Box<dyn Stream>> {
        self.secure(self.connect().await?, tls).await
    }

    /// The first half of [`Endpoint::dial`], which succeeds even if the server's process hangs.
    pub(super) async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let stream: Box<dyn Stream> = match &self.address {
            Address::Socket(path) => Box::new(UnixStream::connect(path).await?),
            Address::Port(port) => Box::new(crate::net::dial::tcp(None, &self.host, *port).await?),
        };
        Ok(stream)
    }

    /// The second half: the TLS handshake, if there is one.
    pub(super) async fn secure(
        &self,
        stream: Box<dyn Stream>,
        tls: Option<&Arc<ClientConfig>>,
    ) -> io::Result<Box<dyn Stream>> {
        if !self.is_secure {
            return Ok(stream);
        }
        let config =
            tls.ok_or_else(|| io::Error::other("the endpoint needs TLS, which is not configured"))?;
        let name = ServerName::try_from(self.host.clone()).map_err(io::Error::other)?;
        Ok(Box::new(TlsConnector::from(Arc::clone(config)).connect(name, stream).await?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_read_as_etcdctl_reads_them() {
        for (text, has_tls, want) in [
            ("h:1", false, "http://h:1 h Port(1)"),
            ("h:1", true, "https://h:1 h Port(1)"),
            (" h:1 ", false, "http://h:1 h Port(1)"),
            (":1", false, "http://localhost:1 localhost Port(1)"),
            ("[::1]:1", true, "https://[::1]:1 ::1 Port(1)"),
            ("http://h:1/", true, "http://h:1 h Port(1)"),
            ("HTTPS://h", false, "https://h h Port(443)"),
            ("unix:///run/s", false, r#"http://localhost s Socket("/run/s")"#),
            ("unix://h:1", true, r#"https://localhost h Socket("h:1")"#),
            ("unixs:d/s", false, r#"https://localhost s Socket("d/s")"#),
        ] {
            let Endpoint { address, host, base, is_secure } = Endpoint::parse(text, has_tls).expect(text);
            assert_eq!(format!("{base} {host} {address:?}"), want, "{text}");
            assert_eq!(is_secure, want.starts_with("https"), "{text}");
        }
        for text in ["", "ftp://h:1", "h:port", "h:65536", "a b:1", "unix://", "http://user@h:1"] {
            assert!(Endpoint::parse(text, false).is_err(), "{text:?}");
        }
    }
}
