//! Creates the HTTP clients for S3. The connector of `object_store` takes no certificate verifier.

use std::error::Error;
use std::io;

use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey as Setting, ClientOptions};
use reqwest::{NoProxy, Proxy};
use tokio_rustls::rustls::ClientConfig;

use super::trust::tls_config;
use super::variables::{Variables, means_true};

#[derive(Debug, Clone)]
pub(super) struct Connector(ClientConfig);

impl Connector {
    pub(super) fn new(variables: &Variables) -> io::Result<Connector> {
        tls_config(variables).map(Connector)
    }

    fn client(&self, options: &ClientOptions) -> Result<reqwest::Client, Box<dyn Error + Send + Sync>> {
        let get = |setting: Setting| options.get_config_value(&setting);
        let duration = |setting| get(setting).map(|text| humantime::parse_duration(&text)).transpose();
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(self.0.clone())
            .https_only(!get(Setting::AllowHttp).is_some_and(|value| means_true(&value)))
            .user_agent(get(Setting::UserAgent).unwrap_or_else(|| "keelson".to_owned()))
            .http1_only();
        if let Some(timeout) = duration(Setting::Timeout)? {
            builder = builder.timeout(timeout);
        }
        if let Some(timeout) = duration(Setting::ConnectTimeout)? {
            builder = builder.connect_timeout(timeout);
        }
        if let Some(timeout) = duration(Setting::ReadTimeout)? {
            builder = builder.read_timeout(timeout);
        }
        if let Some(url) = get(Setting::ProxyUrl) {
            let excluded = get(Setting::ProxyExcludes).and_then(|hosts| NoProxy::from_string(&hosts));
            builder = builder.proxy(Proxy::all(url)?.no_proxy(excluded));
        }
        // Objects must arrive as they are stored.
        Ok(builder.no_gzip().no_brotli().no_zstd().no_deflate().build()?)
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = self.client(options).map(HttpClient::new);
        client.map_err(|source| object_store::Error::Generic { store: "HTTP client", source })
    }
}
