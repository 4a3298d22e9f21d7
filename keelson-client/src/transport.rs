//! Builds gRPC channels from endpoints and certificates. Errors are returned as strings, which become the
//! message of `ConnectError::Config`.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use keelson_tls::pem::{self, PairError};
use keelson_tls::verifier::ServerVerifier;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{ClientConfig, crypto};
use tonic::transport::{Channel, Endpoint, Uri};

use crate::cluster::Secret;

/// Interval of the HTTP/2 pings that detect dead connections. Servers disconnect clients that ping more often
/// than every 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// Certificates and key, in PEM.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tls {
    pub(crate) ca: Option<Vec<u8>>,
    pub(crate) identity: Option<Secret<(Vec<u8>, Vec<u8>)>>,
    /// Whether to accept any server certificate without verifying it.
    pub(crate) is_insecure: bool,
}

impl Tls {
    pub(crate) fn is_configured(&self) -> bool {
        self.ca.is_some() || self.identity.is_some() || self.is_insecure
    }

    pub(crate) fn config(&self) -> Result<Arc<ClientConfig>, String> {
        #[allow(
            deprecated,
            reason = "it lacks post-quantum key exchange, for which rustls would need aws-lc"
        )]
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.verifier()?));
        let mut config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some(Secret((chain, key))) => {
                let (chain, key) = (trimmed("client certificate", chain)?, trimmed("client key", key)?);
                let (certified, _) = pem::key_pair(&chain, &key).map_err(|error| match error {
                    PairError::Certificate(reason) => format!("client certificate: {reason}"),
                    PairError::Key(reason) => format!("client key: {reason}"),
                })?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    fn verifier(&self) -> Result<ServerVerifier, String> {
        let roots = match (&self.ca, self.is_insecure) {
            (None, true) => return Ok(ServerVerifier::Insecure),
            (Some(_), true) => {
                return Err("`ca_certificate` and `insecure_skip_tls_verify` exclude each other".to_owned());
            }
            (Some(ca), false) => {
                let ca = trimmed("CA certificate", ca)?;
                pem::roots(&ca).map_err(|reason| format!("CA certificate: {reason}"))?.0
            }
            (None, false) => pem::system_roots(),
        };
        if roots.is_empty() {
            return Err("found no CA certificates on this system; set `ca_certificate`".to_owned());
        }
        Ok(ServerVerifier::Trusting(roots))
    }
}

/// A validated endpoint.
#[derive(Debug)]
pub(crate) struct Address {
    /// Whether the endpoint's scheme is `https`; `None` if it has no scheme.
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
}

/// Opens channels to one endpoint.
#[derive(Debug)]
pub(crate) struct Dialer {
    pub(crate) address: Address,
    pub(crate) tls: Option<Secret<Arc<ClientConfig>>>,
    pub(crate) connect_timeout: Duration,
}

impl Dialer {
    /// Returns a channel that connects on first use and reconnects after a failure. The receiver reports
    /// whether the member has sent any bytes on the latest connection.
    pub(crate) fn channel(self: &Arc<Self>) -> (Channel, watch::Receiver<bool>) {
        let uri = |scheme| {
            format!("{scheme}://{}", self.address.authority).parse::<Uri>().expect("validated by parse")
        };
        // With https here, tonic would demand its own TLS configuration if another crate enables that
        // feature.
        let endpoint = Endpoint::from(uri("http"))
            .origin(uri(if self.tls.is_some() { "https" } else { "http" }))
            .http2_keep_alive_interval(PING_INTERVAL);
        let (dialer, (established, is_established)) = (Arc::clone(self), watch::channel(false));
        let channel = endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
            let (dialer, established) = (Arc::clone(&dialer), established.clone());
            async move {
                established.send_replace(false);
                let stream = tokio::time::timeout(dialer.connect_timeout, dialer.connect()).await??;
                io::Result::Ok(TokioIo::new(Observed { stream, established: Some(established) }))
            }
        }));
        (channel, is_established)
    }

    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let stream = TcpStream::connect(&self.address.authority).await?;
        stream.set_nodelay(true)?;
        let Some(Secret(tls)) = &self.tls else { return Ok(Box::new(stream)) };
        Ok(Box::new(TlsConnector::from(Arc::clone(tls)).connect(self.address.host.clone(), stream).await?))
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A stream wrapper that sets `established` when the first bytes arrive.
struct Observed {
    stream: Box<dyn Stream>,
    established: Option<watch::Sender<bool>>,
}

impl AsyncRead for Observed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let poll = Pin::new(&mut self.stream).poll_read(context, buffer);
        if let Some(established) = self.established.take_if(|_| buffer.filled().len() > before) {
            established.send_replace(true);
        }
        poll
    }
}

impl AsyncWrite for Observed {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Removes byte order marks and indentation, which would make the PEM parser skip a section.
fn trimmed(what: &str, pem: &[u8]) -> Result<Vec<u8>, String> {
    let text = String::from_utf8_lossy(pem).replace('\u{feff}', "");
    if !text.contains("-----BEGIN ") {
        return Err(format!("{what}: expected the content of a PEM file in UTF-8"));
    }
    Ok(text.lines().map(str::trim).collect::<Vec<_>>().join("\n").into_bytes())
}
