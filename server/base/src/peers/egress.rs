//! Opens TCP connections to peers, and selects their source address and forward proxy.
//!
//! The proxy environment variables are read as in etcd, but a direct connection is preferred. The variables
//! are often set for another purpose, such as backups, and a cluster that needs no proxy must not depend on
//! one.
//!
//! INVARIANT: a proxy's password appears in no error and no log line.

use std::io;
use std::net::{IpAddr, UdpSocket};
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::FutureExt as _;
use http::Uri;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::ServiceExt as _;

use crate::config::Url;
use crate::net::dial::{first, tcp};

/// Time between attempts to connect to a peer directly, while the attempt through a proxy is pending.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The source address of outgoing peer connections. Set by the binary, which runs one member.
static SOURCE: OnceLock<IpAddr> = OnceLock::new();

/// Implements the feature gate `SetMemberLocalAddr`: binds outgoing peer connections to the first advertised
/// IP address that is not loopback.
pub fn set_source(advertised: &[String]) {
    let Some(address) = source_among(advertised) else {
        return tracing::warn!(
            "SetMemberLocalAddr has no effect: --initial-advertise-peer-urls has no IP address other than loopback"
        );
    };
    match UdpSocket::bind((address, 0)) {
        Ok(_) => {
            let address = SOURCE.get_or_init(|| address);
            tracing::info!(%address, "setting member local address");
        }
        Err(error) => {
            tracing::warn!(%address, %error, "SetMemberLocalAddr has no effect: cannot bind the address")
        }
    }
}

/// Connects to the peer at `url`. The caller must apply its own timeout.
pub(crate) async fn connect(url: &Url) -> io::Result<TcpStream> {
    connect_with(url, SOURCE.get().copied(), proxy_for(url, |name| std::env::var(name).ok())).await
}

async fn connect_with(url: &Url, source: Option<IpAddr>, proxy: Option<Intercept>) -> io::Result<TcpStream> {
    let direct = || tcp(source, url.host(), url.port());
    let Some(proxy) = proxy else { return direct().await };
    let retried = async {
        loop {
            tokio::time::sleep(RETRY_INTERVAL).await;
            if let Ok(stream) = direct().await {
                return stream;
            }
        }
    };
    let proxied = async {
        let result = tokio::select! {
            stream = retried => Ok(stream),
            tunneled = tunnel(url, source, &proxy) => tunneled,
        };
        let proxy = proxy.uri();
        result.map_err(|error| {
            io::Error::other(format!("no connection directly or through the proxy {proxy}: {error}"))
        })
    };
    first([direct().boxed(), proxied.boxed()].into_iter()).await
}

async fn tunnel(url: &Url, source: Option<IpAddr>, proxy: &Intercept) -> io::Result<TcpStream> {
    let (target, uri) = (url.as_str().parse::<Uri>().map_err(io::Error::other)?, proxy.uri().clone());
    let is_socks = match uri.scheme_str() {
        Some("http") => false,
        Some("socks5" | "socks5h") => true,
        _ => return Err(io::Error::other("unsupported scheme; use an http:// or socks5:// proxy")),
    };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = uri.port_u16().unwrap_or(if is_socks { 1080 } else { 80 });
    let mut stream = Some(TokioIo::new(tcp(source, host, port).await?));
    let connected = tower::service_fn(move |_: Uri| {
        std::future::ready(stream.take().ok_or(io::Error::from(io::ErrorKind::NotConnected)))
    });
    let tunneled = if is_socks {
        let mut socks = SocksV5::new(uri, connected);
        if let Some((user, password)) = proxy.raw_auth() {
            socks = socks.with_auth(user.to_owned(), password.to_owned());
        }
        socks.oneshot(target).await.map_err(io::Error::other)
    } else {
        let mut tunnel = Tunnel::new(uri, connected);
        if let Some(credentials) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        tunnel.oneshot(target).await.map_err(io::Error::other)
    };
    tunneled.map(TokioIo::into_inner)
}

fn source_among(advertised: &[String]) -> Option<IpAddr> {
    let mut addresses = advertised.iter().filter_map(|url| url.parse::<Url>().ok()?.host().parse().ok());
    addresses.find(|address: &IpAddr| !address.is_loopback() && !address.is_unspecified())
}

fn proxy_for(url: &Url, environment: impl Fn(&str) -> Option<String>) -> Option<Intercept> {
    let variable = |name: &str| {
        [name, &name.to_lowercase()].into_iter().filter_map(&environment).find(|value| !value.is_empty())
    };
    let proxy = variable(if url.scheme().is_secure() { "HTTPS_PROXY" } else { "HTTP_PROXY" })?;
    if url.host() == "localhost" || url.host().parse::<IpAddr>().is_ok_and(|address| address.is_loopback()) {
        return None;
    }
    // The matcher knows no ports and no `*.`, and its `*` does not cover IP addresses.
    let (exceptions, port) = (variable("NO_PROXY").unwrap_or_default(), format!(":{}", url.port()));
    let exceptions = exceptions.split(',').map(|entry| match entry.trim() {
        "*" => url.host(),
        entry if entry.parse::<IpAddr>().is_ok() => entry,
        entry => entry.strip_suffix(&port).unwrap_or(entry).trim_matches(['*', '[', ']']),
    });
    // The matcher starts the host after the first `@`, but Go after the last.
    let proxy = proxy.replacen('@', "%40", proxy.matches('@').count().saturating_sub(1));
    let matcher = Matcher::builder().all(proxy).no(exceptions.collect::<Vec<_>>().join(",")).build_lossy();
    matcher.intercept(&url.as_str().parse().ok()?)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    fn proxy(url: &str, variables: &str) -> Option<Intercept> {
        let environment = |name: &str| {
            variables.split(' ').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        };
        proxy_for(&url.parse().unwrap(), environment)
    }

    #[test]
    fn the_proxy_variables_are_etcds() {
        for (url, variables, is_proxied) in [
            ("https://a.test:1", "HTTPS_PROXY=http://user:se@cret@p:2", true),
            ("http://a.test:1", "HTTP_PROXY= http_proxy=p:2", true),
            ("http://a.test:1", "HTTPS_PROXY=p:2 ALL_PROXY=p:2", false),
            ("http://[::1]:1", "HTTP_PROXY=p:2", false),
            ("http://a.test:1", "HTTP_PROXY=p:2 no_proxy=x,*.test", false),
            ("http://a.test:1", "HTTP_PROXY=p:2 NO_PROXY=a.test:1", false),
            ("http://a.test:1", "HTTP_PROXY=p:2 NO_PROXY=a.test:3", true),
            ("http://192.0.2.1:1", "HTTP_PROXY=p:2 NO_PROXY=192.0.2.0/24", false),
            ("http://192.0.2.1:1", "HTTP_PROXY=p:2 NO_PROXY=*", false),
        ] {
            let found = proxy(url, variables).map(|proxy| proxy.uri().to_string());
            assert_eq!(found.as_deref(), is_proxied.then_some("http://p:2/"), "{url} {variables}");
        }
    }

    #[tokio::test]
    async fn a_proxy_is_used_only_while_the_peer_is_unreachable() {
        let (peer, listener) =
            (TcpSocket::new_v4().unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        peer.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (address, proxy_address) = (peer.local_addr().unwrap(), listener.local_addr().unwrap());
        let url = format!("http://{address}").parse().unwrap();
        let reached = async |prefix: &str| {
            let proxy = proxy("http://a.test:1", &format!("HTTP_PROXY={prefix}{proxy_address}"));
            let connected = tokio::time::timeout(Duration::from_secs(60), connect_with(&url, None, proxy));
            connected.await.unwrap().unwrap().peer_addr().unwrap()
        };
        for (prefix, exchanges) in [
            ("http://u:p@", &[("Basic dTpw", "HTTP/1.1 200 OK\r\n\r\n")][..]),
            ("socks5://", &[("\x05\x01", "\x05\0"), ("\x7f\0\0\x01", "\x05\0\0\x01\0\0\0\0\0\0")]),
        ] {
            let served = async {
                let mut stream = listener.accept().await.unwrap().0;
                for (wanted, response) in exchanges {
                    let mut request = Vec::with_capacity(4096);
                    stream.read_buf(&mut request).await.unwrap();
                    assert!(String::from_utf8_lossy(&request).contains(wanted), "{request:?}");
                    stream.write_all(response.as_bytes()).await.unwrap();
                }
                stream
            };
            assert_eq!(tokio::join!(reached(prefix), served).0, proxy_address);
        }
        let peer_returns = async { (listener.accept().await.unwrap(), peer.listen(8).unwrap()) };
        assert_eq!(tokio::join!(reached(""), peer_returns).0, address, "the proxy hangs");
    }

    #[tokio::test]
    async fn connections_come_from_the_advertised_address() {
        let urls = ["http://0.0.0.0:1", "http://127.0.0.1:1", "http://a.test:1", "https://192.0.2.1:1"]
            .map(str::to_owned);
        assert_eq!(source_among(&urls), Some([192, 0, 2, 1].into()));
        assert_eq!(source_among(&urls[..3]), None);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        for (source, want) in [("127.0.0.7", "127.0.0.7"), ("::1", "127.0.0.1")] {
            let stream = connect_with(&url, source.parse().ok(), None).await.unwrap();
            assert_eq!(stream.local_addr().unwrap().ip().to_string(), want);
        }
    }
}
