//! The client's options: endpoints, TLS files and credentials.

use std::path::PathBuf;
use std::sync::Arc;

use sorted::DynSort as _;
use tokio_rustls::rustls::ClientConfig;

use super::ClientError;
use super::endpoint::Endpoint;
use crate::tls::{PemFiles, ServerTrust, client_config};

/// The endpoints, TLS settings and credentials of a client.
#[derive(Clone, Default)]
pub struct ClientOptions {
    /// URLs, or `host:port`, in order of preference. As in etcdctl, `host:port` and `unix://` use
    /// TLS if a CA or a certificate is set, or `trusts_anybody`.
    pub endpoints: Vec<String>,
    /// The CA file that verifies the server's certificate; `None` uses the system's CAs.
    pub trusted_ca: Option<PathBuf>,
    /// The client certificate.
    pub certificate: Option<PemFiles>,
    /// Name and password.
    pub user: Option<(String, String)>,
    /// Skip the verification of the server's certificate.
    pub trusts_anybody: bool,
}

impl std::fmt::Debug for ClientOptions {
    /// Formats the options without the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientOptions").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

impl ClientOptions {
    /// The same options for `endpoint` alone.
    #[must_use]
    pub fn only(&self, endpoint: &str) -> ClientOptions {
        ClientOptions { endpoints: vec![endpoint.to_owned()], ..self.clone() }
    }

    /// Moves `endpoint` to the end after a failure, so that the next connection prefers the others.
    pub fn demote(&mut self, endpoint: &str) {
        self.endpoints.dyn_sort_by_key(|other| other == endpoint);
    }

    /// Whether any TLS option is set. If so, `host:port` and `unix://` endpoints use TLS.
    pub(super) fn has_tls(&self) -> bool {
        self.trusted_ca.is_some() || self.certificate.is_some() || self.trusts_anybody
    }

    /// Whether a connection to `endpoint` would use TLS.
    pub fn is_secure(&self, endpoint: &str) -> bool {
        Endpoint::parse(endpoint, self.has_tls()).is_ok_and(|endpoint| endpoint.is_secure)
    }

    /// The TLS configuration; `None` if no endpoint uses TLS.
    ///
    /// # Errors
    /// [`ClientError::Options`] with the file that cannot be used.
    pub(super) fn tls(&self) -> Result<Option<Arc<ClientConfig>>, ClientError> {
        let endpoints = self.endpoints.iter().map(|endpoint| Endpoint::parse(endpoint, self.has_tls()));
        if !endpoints.collect::<Result<Vec<_>, _>>()?.iter().any(|endpoint| endpoint.is_secure) {
            return Ok(None);
        }
        let trust = match &self.trusted_ca {
            _ if self.trusts_anybody => ServerTrust::Insecure,
            Some(path) => ServerTrust::CaFile(path),
            None => ServerTrust::System,
        };
        let mut config = client_config(trust, self.certificate.as_ref())
            .map_err(|error| ClientError::Options(error.to_string()))?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Some(Arc::new(config)))
    }
}
