//! HTTP requests to providers and to their credential sources, with limits on time and size. Redirects are
//! not followed.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::request::Builder;
use http::{Request, Response, StatusCode, Uri};
use reqwest::{Certificate, ClientBuilder, redirect};

use crate::error::with_sources;
use crate::proxy::Proxy;

/// Timeout of a whole request, including its response body.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum size of a response body. The largest expected one describes 20 EC2 instances, in about 300 kB.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// How much of a response an error message quotes.
const QUOTE_CHARS_MAX: usize = 300;

/// An HTTP client.
#[derive(Debug, Clone)]
pub(super) struct Http(reqwest::Client);

impl Http {
    /// Creates a client that trusts the CAs in `ca_file`, or else the system's CAs.
    pub(super) fn new(proxy: Option<&Proxy>, ca_file: Option<&Path>) -> Result<Self, String> {
        let mut builder = builder(proxy.cloned());
        if let Some(file) = ca_file {
            let invalid = |reason: String| format!("{}: {reason}", file.display());
            let pem = std::fs::read(file).map_err(|error| invalid(error.to_string()))?;
            let certificates =
                Certificate::from_pem_bundle(&pem).map_err(|error| invalid(with_sources(&error)))?;
            if certificates.is_empty() {
                return Err(invalid("it contains no PEM certificate".to_owned()));
            }
            builder = builder.tls_certs_only(certificates);
        }
        builder.build().map(Self).map_err(|error| with_sources(&error))
    }

    /// Builds and sends a request.
    pub(super) async fn call(
        &self,
        request: Builder,
        body: impl Into<Bytes>,
    ) -> Result<Response<Bytes>, String> {
        self.send(request.body(body.into()).map_err(|error| error.to_string())?).await
    }

    /// Sends a request and reads the whole response.
    pub(super) async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        // The rest of a URL may be secret.
        let host = request.uri().host().unwrap_or_default().to_owned();
        let failed = |error: reqwest::Error| format!("{host}: {}", with_sources(&error.without_url()));
        let mut response = self.0.execute(request.try_into().map_err(failed)?).await.map_err(failed)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(format!("{host}: the response is larger than {} MiB", RESPONSE_BYTES_MAX >> 20));
            }
            body.extend_from_slice(&chunk);
        }
        let mut complete = Response::new(Bytes::from(body));
        *complete.status_mut() = response.status();
        *complete.headers_mut() = std::mem::take(response.headers_mut());
        Ok(complete)
    }
}

fn builder(proxy: Option<Proxy>) -> ClientBuilder {
    #[expect(deprecated, reason = "it lacks post-quantum key exchange, for which rustls would need aws-lc")]
    let provider = tokio_rustls::rustls::crypto::ring::default_provider();
    // Fails only if a provider is installed already.
    let _ = provider.install_default();
    let builder = reqwest::Client::builder()
        .user_agent(concat!("keelson-operator/", env!("CARGO_PKG_VERSION")))
        .timeout(TIMEOUT)
        .redirect(redirect::Policy::none())
        .no_proxy();
    let Some(proxy) = proxy else { return builder };
    builder.proxy(reqwest::Proxy::custom(move |url| {
        proxy.for_target(&url.as_str().parse().ok()?).map(|proxy| proxy.to_string())
    }))
}

/// Validates a configured URL and returns it, with `http://` prepended if it has no scheme.
pub(super) fn url(text: &str) -> Result<String, String> {
    let url = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    // What precedes an @ may be a password.
    let text = text.rsplit_once('@').map_or(text, |(_, host)| host);
    match url.parse::<Uri>() {
        Ok(uri) if matches!(uri.scheme_str(), Some("http" | "https")) => Ok(url),
        Ok(_) => Err(format!("{text}: expected an http or https URL")),
        Err(error) => Err(format!("{text}: {error}")),
    }
}

/// Scheme and authority of a configured URL, without a trailing slash.
pub(super) fn origin(text: &str) -> Result<String, String> {
    let url = url(text)?;
    Ok(url.split(['/', '?']).take(3).collect::<Vec<_>>().join("/"))
}

/// Truncates text from another system to `QUOTE_CHARS_MAX` characters, for an error message.
pub(super) fn quote(text: &str) -> String {
    text.chars().take(QUOTE_CHARS_MAX).collect()
}

/// The error message for an unexpected status.
pub(super) fn refusal(status: StatusCode, body: &[u8]) -> String {
    format!("it answers {status}: {}", quote(&String::from_utf8_lossy(body)))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn https_uses_the_proxy_unless_excepted() {
        for (scheme, no_proxy, is_proxied) in
            [("https", "", true), ("https", "hook.test", false), ("http", "", false)]
        {
            let proxy = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let [proxy_at, server_at] = [&proxy, &server].map(|it| it.local_addr().expect("bound"));
            let environment = |name: &str| match name {
                "HTTPS_PROXY" => Some(proxy_at.to_string()),
                "NO_PROXY" => Some(no_proxy.to_owned()),
                _ => None,
            };
            let builder = builder(Proxy::from_environment(&environment).expect("valid"));
            // The name never reaches a resolver.
            let http = Http(builder.resolve("hook.test", server_at).build().expect("a client"));
            let target = format!("hook.test:{}", server_at.port());
            let through_proxy = async {
                let mut line = String::new();
                let (stream, _) = proxy.accept().await.expect("a connection");
                BufReader::new(stream).read_line(&mut line).await.expect("a request line");
                line
            };
            tokio::select! {
                biased;
                line = through_proxy => assert!(is_proxied && line.starts_with(&format!("CONNECT {target} ")), "{line}"),
                _ = server.accept() => assert!(!is_proxied, "{scheme} bypassed the proxy"),
                result = http.call(Request::get(format!("{scheme}://{target}/")), "") => panic!("{result:?}"),
            }
        }
    }
}
