//! Where another store is, and who asks it.

use std::path::PathBuf;
use std::sync::Arc;

use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};

use super::ClientError;
use super::endpoint::Endpoint;
use crate::tls::Anybody;

/// Where systems keep the authorities that they trust.
const SYSTEM_ROOTS: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

/// See the module's text.
#[derive(Clone, Default)]
pub struct ClientOptions {
    /// URLs, or `host:port`; the first that answers is taken. As in etcdctl, `host:port` and `unix://` use TLS if a CA or a
    /// certificate is set, or `trusts_anybody`.
    pub endpoints: Vec<String>,
    /// Authorities that the store's certificate is checked by; `None`: those that the system trusts.
    pub trusted_ca: Option<PathBuf>,
    /// What is shown to the store.
    pub certificate: Option<PemPaths>,
    /// Name and password.
    pub user: Option<(String, String)>,
    /// Take whatever certificate the store shows.
    pub trusts_anybody: bool,
}

/// A certificate and its key, as PEM files.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it")]
pub struct PemPaths {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl std::fmt::Debug for ClientOptions {
    /// Without the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientOptions").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

impl ClientOptions {
    /// Whether endpoints whose scheme leaves it open use TLS.
    pub(super) fn has_tls(&self) -> bool {
        self.trusted_ca.is_some() || self.certificate.is_some() || self.trusts_anybody
    }

    /// What TLS is spoken with; `None` if no endpoint wants it.
    ///
    /// # Errors
    /// [`ClientError::Options`] with the file that cannot be used.
    pub(super) fn tls(&self) -> Result<Option<Arc<ClientConfig>>, ClientError> {
        let endpoints = self.endpoints.iter().map(|endpoint| Endpoint::parse(endpoint, self.has_tls()));
        if !endpoints.collect::<Result<Vec<_>, _>>()?.iter().any(|endpoint| endpoint.is_secure) {
            return Ok(None);
        }
        #[expect(
            deprecated,
            reason = "it lacks post-quantum key exchange, for which rustls would need aws-lc"
        )]
        let provider = Arc::new(crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .expect("the provider has suites for them");
        let builder = if self.trusts_anybody {
            builder.dangerous().with_custom_certificate_verifier(Arc::new(Anybody(provider)))
        } else {
            builder.with_root_certificates(self.roots()?)
        };
        let mut config = match &self.certificate {
            None => builder.with_no_client_auth(),
            Some(PemPaths { certificate, key }) => {
                let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect);
                let chain = chain.map_err(|error| wrong(&certificate.display(), &error))?;
                let key_der = PrivateKeyDer::from_pem_file(key);
                let key_der = key_der.map_err(|error| wrong(&key.display(), &error))?;
                builder
                    .with_client_auth_cert(chain, key_der)
                    .map_err(|error| wrong(&certificate.display(), &error))?
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Some(Arc::new(config)))
    }

    /// The authorities that the store's certificate is checked by.
    fn roots(&self) -> Result<RootCertStore, ClientError> {
        let system = || SYSTEM_ROOTS.iter().map(PathBuf::from).find(|path| path.is_file());
        let path = self.trusted_ca.clone().or_else(system);
        let path = path.ok_or_else(|| wrong(&"https", &"name the store's authority with --cacert"))?;
        let shown = path.display();
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_file_iter(&path).map_err(|error| wrong(&shown, &error))? {
            let certificate = certificate.map_err(|error| wrong(&shown, &error))?;
            let added = roots.add(certificate);
            // The system's may have some of kinds that are not supported.
            if self.trusted_ca.is_some() {
                added.map_err(|error| wrong(&shown, &error))?;
            }
        }
        Ok(roots)
    }
}

fn wrong(what: &dyn std::fmt::Display, why: &dyn std::fmt::Display) -> ClientError {
    ClientError::Options(format!("{what}: {why}"))
}
