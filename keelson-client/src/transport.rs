//! Builds gRPC channels from endpoints and certificates. Errors are returned as strings, which become the
//! message of `ConnectError::Config`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};
use tonic::transport::{Channel, Endpoint, Uri};

use crate::cluster::Secret;

/// Detects dead connections. Servers close those that ping more often than every 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// Certificates and key, in PEM.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tls {
    pub(crate) ca: Option<Vec<u8>>,
    pub(crate) identity: Option<Secret<(Vec<u8>, Vec<u8>)>>,
}

impl Tls {
    pub(crate) fn is_configured(&self) -> bool {
        self.ca.is_some() || self.identity.is_some()
    }

    pub(crate) fn connector(&self) -> Result<TlsConnector, String> {
        #[allow(
            deprecated,
            reason = "it lacks post-quantum key exchange, for which rustls would need aws-lc"
        )]
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_root_certificates(self.roots()?);
        let mut config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some(Secret((chain, key))) => {
                // The parser's error may quote the key.
                let key = PrivateKeyDer::from_pem_slice(&trimmed(key)).map_err(
                    |_| "client key: expected the content of a PEM file with an unencrypted private key",
                )?;
                builder
                    .with_client_auth_cert(certificates("client certificate", chain)?, key)
                    .map_err(|error| format!("cannot use the client certificate with this key: {error}"))?
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config).into())
    }

    fn roots(&self) -> Result<RootCertStore, String> {
        let mut roots = RootCertStore::empty();
        if let Some(ca) = &self.ca {
            for certificate in certificates("CA certificate", ca)? {
                roots.add(certificate).map_err(|error| format!("CA certificate: {error}"))?;
            }
        } else if roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs).0 == 0 {
            return Err("found no CA certificates on this system; set `ca_certificate`".to_owned());
        }
        Ok(roots)
    }
}

/// A validated endpoint.
#[derive(Debug)]
pub(crate) struct Address {
    /// `None` if it has no scheme.
    pub(crate) is_https: Option<bool>,
    /// `HOST:PORT`.
    pub(crate) authority: String,
    host: ServerName<'static>,
}

impl Address {
    pub(crate) fn parse(text: &str) -> Result<Address, String> {
        if text.contains('@') {
            return Err("an endpoint contains credentials; pass them to `login`".to_owned());
        }
        let parse = || {
            let uri: Uri = text.trim().parse().ok()?;
            let is_https = match uri.scheme_str() {
                None => None,
                Some("http") => Some(false),
                Some("https") => Some(true),
                Some(_) => return None,
            };
            let authority = format!("{}:{}", uri.host()?, uri.port_u16()?);
            let host = ServerName::try_from(uri.host()?.trim_matches(['[', ']']).to_owned()).ok()?;
            (matches!(uri.path(), "" | "/") && uri.query().is_none()).then_some(Address {
                is_https,
                authority,
                host,
            })
        };
        parse().ok_or_else(|| {
            format!("endpoint {text:?}: expected HOST:PORT, http://HOST:PORT or https://HOST:PORT")
        })
    }

    /// A channel that connects on first use, and again after a failure.
    pub(crate) fn channel(self, tls: Option<TlsConnector>, connect_timeout: Duration) -> Channel {
        let uri =
            |scheme| format!("{scheme}://{}", self.authority).parse::<Uri>().expect("validated by parse");
        // With https here, tonic would demand its own TLS configuration if another crate enables that feature.
        let endpoint = Endpoint::from(uri("http"))
            .origin(uri(if tls.is_some() { "https" } else { "http" }))
            .http2_keep_alive_interval(PING_INTERVAL);
        let address = Arc::new(self);
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
            let (address, tls) = (Arc::clone(&address), tls.clone());
            async move { tokio::time::timeout(connect_timeout, address.connect(tls)).await?.map(TokioIo::new) }
        }))
    }

    async fn connect(&self, tls: Option<TlsConnector>) -> io::Result<Box<dyn Stream>> {
        let stream = TcpStream::connect(&self.authority).await?;
        stream.set_nodelay(true)?;
        Ok(match tls {
            Some(tls) => Box::new(tls.connect(self.host.clone(), stream).await?),
            None => Box::new(stream),
        })
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

fn certificates(what: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_slice_iter(&trimmed(pem)).collect::<Result<Vec<_>, _>>() {
        Ok(found) if !found.is_empty() => Ok(found),
        _ => Err(format!(
            "{what}: expected the content of a PEM file in UTF-8, with complete CERTIFICATE sections"
        )),
    }
}

/// Removes byte order marks and indentation, behind which the parser would skip a section.
fn trimmed(pem: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(pem).replace('\u{feff}', "");
    text.lines().map(str::trim).collect::<Vec<_>>().join("\n").into_bytes()
}
