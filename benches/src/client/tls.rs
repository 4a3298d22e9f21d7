//! TLS for `https://` endpoints, configured by etcdctl's variables: `ETCDCTL_CACERT`, and `ETCDCTL_CERT` with
//! `ETCDCTL_KEY` for a client certificate.

use std::env::var_os;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::failure::Failure;

const VARIABLES: [&str; 3] = ["ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"];

/// Files that take the place of [`VARIABLES`].
static FILES: OnceLock<[PathBuf; 3]> = OnceLock::new();

/// Overrides the CA, the certificate and the key. To be called once, before the first connection.
pub(crate) fn set_files(files: [PathBuf; 3]) {
    FILES.set(files).expect("the files are set once");
}

/// The variables that pass the files of [`set_files`] to a child process.
pub(crate) fn environment() -> impl Iterator<Item = (&'static str, &'static PathBuf)> {
    VARIABLES.into_iter().zip(FILES.get().into_iter().flatten())
}

/// The flags of etcdctl for the same files.
pub(crate) fn flags() -> impl Iterator<Item = String> {
    let files = ["cacert", "cert", "key"].into_iter().zip(FILES.get().into_iter().flatten());
    files.map(|(name, file)| format!("--{name}={}", file.display()))
}

/// Speaks TLS on a connection to `authority`.
///
/// # Errors
/// [`Failure::Usage`] if a file cannot be used, [`Failure::Transport`] if the handshake fails.
pub(super) async fn wrap(stream: TcpStream, authority: &str) -> Result<TlsStream<TcpStream>, Failure> {
    static CONFIG: OnceLock<Result<Arc<ClientConfig>, String>> = OnceLock::new();
    let config = CONFIG.get_or_init(|| config().map(Arc::new)).clone().map_err(Failure::Usage)?;
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    let name = name.map_err(|error| Failure::Usage(format!("{host}: {error}")))?;
    Ok(TlsConnector::from(config).connect(name, stream).await?)
}

fn config() -> Result<ClientConfig, String> {
    let [authorities, own, key] = match FILES.get() {
        Some(files) => files.clone().map(Some),
        None => VARIABLES.map(|name| var_os(name).map(PathBuf::from)),
    };
    let authorities = authorities.ok_or("https:// needs ETCDCTL_CACERT, the authority's file")?;
    let mut roots = RootCertStore::empty();
    for certificate in certificates(authorities.as_ref())? {
        roots.add(certificate).map_err(|error| error.to_string())?;
    }
    #[expect(deprecated, reason = "it lacks post-quantum key exchange, for which rustls would need aws-lc")]
    let mut provider = ring::default_provider();
    // As Go's clients do. The default, P-384, would dominate a case with many connections.
    provider.kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1];
    let builder = ClientConfig::builder_with_provider(Arc::new(provider));
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    let builder = builder.with_root_certificates(roots);
    let mut config = match (own, key) {
        (Some(own), Some(key)) => {
            let own = certificates(own.as_ref())?;
            let key = PrivateKeyDer::from_pem_file(&key).map_err(|error| named(key.as_ref(), error))?;
            builder.with_client_auth_cert(own, key).map_err(|error| error.to_string())?
        }
        _ => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let read = CertificateDer::pem_file_iter(path).map_err(|error| named(path, error))?;
    read.collect::<Result<_, _>>().map_err(|error| named(path, error))
}

fn named(path: &Path, error: impl std::fmt::Display) -> String {
    format!("{}: {error}", path.display())
}
