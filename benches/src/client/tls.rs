//! TLS for `https://` endpoints, configured by etcdctl's variables: `ETCDCTL_CACERT`, and `ETCDCTL_CERT` with
//! `ETCDCTL_KEY` for a client certificate.

use std::env::var_os;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use testbed::certificates;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use super::failure::Failure;

const VARIABLES: [&str; 3] = ["ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"];

/// Files that take the place of [`VARIABLES`].
static FILES: OnceLock<[PathBuf; 3]> = OnceLock::new();

/// Writes new certificates to `directory`. This process and its loads use them from now on. To be called once,
/// before the first connection.
pub(crate) fn install(directory: &Path) -> Result<(), Failure> {
    FILES.set(certificates::files(directory)).expect("the files are set once");
    Ok(certificates::write(directory)?)
}

/// The variables that pass the files of [`install`] to a child process.
pub(crate) fn environment() -> impl Iterator<Item = (&'static str, &'static PathBuf)> {
    VARIABLES.into_iter().zip(FILES.get().into_iter().flatten())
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
    certificates::client_config(&authorities, own.as_deref().zip(key.as_deref()))
}
