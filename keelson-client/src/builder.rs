//! Defines the client's builder, which configures endpoints, TLS, login and timeouts, and then connects.

use std::time::Duration;

use keelson_proto::etcdserverpb::{AuthenticateRequest, TxnRequest};

use crate::cluster::{Cluster, Kind, Secret, Timeouts};
use crate::member::Member;
use crate::transport::{Address, Dialer, Tls};
use crate::{Client, ConnectError};

/// Configures the endpoints, TLS and login of a [`Client`].
///
/// ```no_run
/// # use keelson_client::Client;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::builder(["https://db1:2379", "https://db2:2379", "https://db3:2379"])
///     .ca_certificate(std::fs::read("ca.crt")?)
///     .login("app", std::env::var("PASSWORD")?)
///     .connect()
///     .await?;
/// # Ok(())
/// # }
/// ```
///
/// # Failover
///
/// The client uses the first endpoint until it fails, and then the next. A failed read is repeated there, at
/// the same revision. A commit is repeated only if it is known to have had no effect; otherwise it fails with
/// [`Error::Unknown`](crate::Error::Unknown).
///
/// Cancelling a request, as `tokio::time::timeout` does, counts as a failure once the endpoint has been
/// silent for 250 ms. A connection that has been silent for the
/// [request timeout](ClientBuilder::request_timeout) is replaced.
#[derive(Debug, Clone)]
#[must_use = "call `connect` to get a client"]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    tls: Tls,
    login: Option<Secret<AuthenticateRequest>>,
    timeouts: Timeouts,
}

impl ClientBuilder {
    pub(crate) fn new(endpoints: Vec<String>) -> Self {
        let timeouts = Timeouts { request: Duration::from_secs(10), retry: Duration::from_secs(30) };
        ClientBuilder { endpoints, tls: Tls::default(), login: None, timeouts }
    }

    /// Uses TLS, and trusts the CA certificates in `pem` instead of the system's.
    ///
    /// Certificates are verified as by etcdctl and Keelson's subcommands. To trust a self-signed one, such as
    /// that of `--auto-tls`, pass the certificate itself.
    pub fn ca_certificate(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.tls.ca = Some(pem.into());
        self
    }

    /// Uses TLS, and accepts any server certificate. Anybody on the network path can then read the password
    /// and change the data.
    pub fn insecure_skip_tls_verify(mut self) -> Self {
        self.tls.is_insecure = true;
        self
    }

    /// Uses TLS, and presents this certificate chain. The key may be RSA, P-256, P-384, P-521 or Ed25519.
    pub fn client_certificate(mut self, chain_pem: impl Into<Vec<u8>>, key_pem: impl Into<Vec<u8>>) -> Self {
        self.tls.identity = Some(Secret((chain_pem.into(), key_pem.into())));
        self
    }

    /// Logs in as `user`, and again whenever the token is rejected. While the cluster has authentication
    /// disabled, no token is sent.
    pub fn login(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.login = Some(Secret(AuthenticateRequest { name: user.into(), password: password.into() }));
        self
    }

    /// Sets how long to wait for one endpoint's response. Connecting may take half of it. The default is 10
    /// s.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.timeouts.request = timeout;
        self
    }

    /// Sets for how long a request is retried while all endpoints fail, as during an election. The default is
    /// 30 s.
    ///
    /// The retry timeout is checked after each round over the endpoints, so with zero each endpoint is tried
    /// once.
    pub fn retry_timeout(mut self, timeout: Duration) -> Self {
        self.timeouts.retry = timeout;
        self
    }

    /// Connects to the first available endpoint, and logs in.
    ///
    /// # Errors
    /// [`ConnectError::Config`] for an invalid option. [`ConnectError::Request`] if the login is rejected, if
    /// no endpoint accepts a connection, or if none has a leader within the retry timeout.
    pub async fn connect(self) -> Result<Client, ConnectError> {
        let members = self.members().map_err(ConnectError::Config)?;
        let client = Client::of(Cluster::new(members, self.login, Some(self.timeouts)));
        client.send(Kind::Probe, TxnRequest::default()).await.map_err(ConnectError::Request)?;
        Ok(client)
    }

    fn members(&self) -> Result<Vec<Member>, String> {
        if self.endpoints.is_empty() {
            return Err("at least one endpoint is required".to_owned());
        }
        if self.timeouts.request.is_zero() {
            return Err("the request timeout must be greater than zero".to_owned());
        }
        let addresses =
            self.endpoints.iter().map(|text| Address::parse(text)).collect::<Result<Vec<_>, _>>()?;
        let uses_tls =
            self.tls.is_configured() || addresses.iter().any(|address| address.is_https == Some(true));
        if uses_tls && let Some(plain) = addresses.iter().find(|address| address.is_https == Some(false)) {
            return Err(format!(
                "endpoint http://{} would bypass TLS; use https:// for all endpoints",
                plain.authority
            ));
        }
        let tls = uses_tls.then(|| self.tls.config()).transpose()?.map(Secret);
        // Connecting times out before the request does, so that the error names the cause.
        let connect_timeout = self.timeouts.request / 2;
        let member = |address| Member::new(Dialer { address, tls: tls.clone(), connect_timeout });
        Ok(addresses.into_iter().map(member).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn client_options_are_validated() {
        let one = |endpoint: &str| Client::builder([endpoint]);
        for endpoint in ["localhost:1", " http://127.0.0.1:1/ ", "[::1]:1", "HTTP://[::1]:1"] {
            one(endpoint).members().expect(endpoint);
        }
        for endpoint in ["", "a", "a:65536", "a:1,b:1", "unix://a:1", "http://a:1/v3", "http://:1"] {
            assert!(one(endpoint).members().unwrap_err().contains("expected HOST:PORT"), "{endpoint}");
        }
        for (builder, want) in [
            (Client::builder([""; 0]), "at least one"),
            (Client::builder(["https://a:1", "http://b:1"]), "http://b:1 would bypass TLS"),
            (one("http://a:1").ca_certificate(""), "would bypass TLS"),
            (one("a:1").ca_certificate("ca.crt"), "content of a PEM file"),
            (one("a:1").ca_certificate("").insecure_skip_tls_verify(), "exclude each other"),
            (one("http://user:password@a:1"), "contains credentials"),
            (one("a:1").request_timeout(Duration::ZERO), "greater than zero"),
        ] {
            let error = builder.members().unwrap_err();
            assert!(error.contains(want), "{error}");
        }
    }
}
