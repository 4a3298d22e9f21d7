//! Keeps web pages away from the ports: the origin check, the `Host` allow-list, and the CORS headers.
//!
//! CORS headers alone protect nothing here. A browser sends a plain POST or a WebSocket handshake without a
//! preflight, and after DNS rebinding it takes a page to have the member's origin. So [`Browsers`] rejects the
//! request itself, and makes no exception for an origin that equals the `Host`. With TLS there is no rebinding,
//! since the certificate proves the host name.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};

use super::error;
use crate::config::{Allowed, Url};
use crate::settings::Access;
use crate::tls::Session;

/// Decides which requests of browsers are served.
#[derive(Debug)]
pub(crate) struct Browsers {
    origins: Allowed,
    /// The host names that the operator gave, which no other site can rebind.
    hosts: Vec<String>,
}

impl Browsers {
    /// Trusts `localhost` and the hosts of `client_urls` and of `access`. A host allow-list of `*`, which is
    /// the default, adds no name.
    pub(crate) fn new(access: &Access, client_urls: &[String]) -> Browsers {
        let mut hosts = vec!["localhost".to_owned()];
        hosts.extend(client_urls.iter().filter_map(|url| Some(url.parse::<Url>().ok()?.host().to_owned())));
        if let Allowed::Only(listed) = &access.hosts {
            hosts.extend_from_slice(listed);
        }
        Browsers { origins: access.origins.clone(), hosts }
    }

    /// The error response if `request`, gRPC or HTTP, is from a web page whose origin is not allowed.
    pub(crate) fn reject<B>(&self, request: &Request<B>, is_secure: bool) -> Option<Response> {
        let origin = match request.headers().get(header::ORIGIN) {
            Some(origin) => String::from_utf8_lossy(origin.as_bytes()).into_owned(),
            // A browser omits the header only from a GET or HEAD. A page can read the response to that only if
            // it has the origin of the URL.
            None if !is_secure && has_browser_agent(request) && !self.is_trusted_host(host(request)) => {
                format!("http://{}", authority(request))
            }
            None => return None,
        };
        if self.origins.contains(&origin) || is_websocket_library(request, &origin) {
            return None;
        }
        let origin: String = origin.chars().take(LOGGED_ORIGIN_CHARS_MAX).collect();
        tracing::warn!(origin, "rejected a browser's request; to allow its origin, add it to --cors");
        Some(error(StatusCode::FORBIDDEN, "origin not allowed; add it to --cors"))
    }

    /// Whether `host` is an IP address, or a name that the operator gave.
    pub(super) fn is_trusted_host(&self, host: &str) -> bool {
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || self.hosts.iter().any(|name| name.eq_ignore_ascii_case(host))
    }
}

/// Whether the `User-Agent` names a browser engine. Scripts such as PowerShell's start with `Mozilla/` too.
fn has_browser_agent<B>(request: &Request<B>) -> bool {
    let agent = request.headers().get(header::USER_AGENT).map(HeaderValue::as_bytes);
    // All engines have "Gecko/" or "like Gecko".
    agent.and_then(|it| it.strip_prefix(b"Mozilla/")).is_some_and(|it| it.windows(5).any(|it| it == b"Gecko"))
}

/// Whether `request` is the WebSocket handshake of a library, some of which send the server's URL or
/// `localhost` as the origin. A browser's handshake has its `User-Agent` and `Pragma: no-cache`. A page can
/// neither remove those, nor put a `Sec-` header in another request.
fn is_websocket_library<B>(request: &Request<B>, origin: &str) -> bool {
    let headers = request.headers();
    let named = origin.split_once("://").map_or(origin, |(_, authority)| authority).trim_end_matches('/');
    headers.contains_key(header::SEC_WEBSOCKET_VERSION)
        && !has_browser_agent(request)
        && !headers.contains_key(header::PRAGMA)
        && [host(request), "localhost"].iter().any(|host| host.eq_ignore_ascii_case(without_port(named)))
}

/// Middleware that enforces the host allow-list and adds the CORS headers.
pub(super) async fn control(State(access): State<Arc<Access>>, request: Request, next: Next) -> Response {
    let host = host(&request);
    let is_secure = request.extensions().get::<Session>().is_some();
    if !is_secure && !access.hosts.contains(host) {
        tracing::warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
        return error(StatusCode::MISDIRECTED_REQUEST, &rebinding(host));
    }
    let origin = allowed_origin(&access.origins, &request);
    let mut response = if request.method() == Method::OPTIONS {
        StatusCode::OK.into_response()
    } else {
        next.run(request).await
    };
    if let Some(origin) = origin {
        let headers = response.headers_mut();
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS);
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, HEADERS);
    }
    response
}

/// The value for `Access-Control-Allow-Origin`; `None` if the origin is not allowed.
fn allowed_origin(origins: &Allowed, request: &Request) -> Option<HeaderValue> {
    if *origins == Allowed::All {
        return Some(HeaderValue::from_static("*"));
    }
    let origin = request.headers().get(header::ORIGIN)?;
    origins.contains(origin.to_str().ok()?).then(|| origin.clone())
}

/// The host name that a request is addressed to; empty if it has none.
pub(super) fn host<B>(request: &Request<B>) -> &str {
    without_port(authority(request))
}

fn authority<B>(request: &Request<B>) -> &str {
    // HTTP/2 has it in the URI.
    match request.uri().authority() {
        Some(authority) => authority.as_str(),
        None => request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default(),
    }
}

const LOGGED_ORIGIN_CHARS_MAX: usize = 300;
const METHODS: HeaderValue = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
const HEADERS: HeaderValue = HeaderValue::from_static("accept, content-type, authorization");

/// The name in a `Host` header: without the port, and an IPv6 address without its brackets.
fn without_port(host: &str) -> &str {
    if let Some((address, rest)) = host.strip_prefix('[').and_then(|host| host.split_once(']'))
        && rest.starts_with(':')
    {
        return address;
    }
    match host.split_once(':') {
        Some((name, port)) if !port.contains(':') => name,
        _ => host,
    }
}

fn rebinding(host: &str) -> String {
    format!(
        "\netcd received your request, but the Host header was unrecognized.\n\n\
         To fix this, choose one of the following options:\n\
         - Enable TLS, then any HTTPS request will be allowed.\n\
         - Add the hostname you want to use to the whitelist in settings.\n  \
         - e.g. etcd --host-whitelist {host:?}\n\n\
         This requirement has been added to help prevent \"DNS Rebinding\" attacks (CVE-2018-5702).\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_configured_names_are_trusted_hosts() {
        let urls = ["http://m1.example:2379".to_owned()];
        let listed = Allowed::Only(vec!["status.example".to_owned()]);
        for (whitelist, host, want, why) in [
            (&Allowed::All, "10.0.0.7", true, "an address cannot be rebound"),
            (&Allowed::All, "[::1]", true, "IPv6 without a port"),
            (&Allowed::All, "localhost", true, "a forwarded port"),
            (&Allowed::All, "M1.example", true, "advertised"),
            (&Allowed::All, "status.example", false, "the default adds no name"),
            (&listed, "status.example", true, "listed"),
            (&listed, "127.0.0.1.example", false, "only starts like an address"),
        ] {
            let access = Access { hosts: whitelist.clone(), origins: Allowed::All };
            assert_eq!(Browsers::new(&access, &urls).is_trusted_host(host), want, "{host}: {why}");
        }
    }

    #[test]
    fn hosts_are_split_as_go_splits_them() {
        for (host, want, why) in [
            ("localhost:2379", "localhost", "a name and a port"),
            ("localhost", "localhost", "no port"),
            ("[::1]:2379", "::1", "brackets go with the port"),
            ("[::1]", "[::1]", "and stay without one"),
            ("::1", "::1", "two colons are no port"),
            ("", "", "none"),
        ] {
            assert_eq!(without_port(host), want, "{host}: {why}");
        }
    }

    #[test]
    fn the_host_is_the_same_in_either_http() {
        for (uri, header, want) in [
            ("/version", Some("[::1]:2379"), "::1"),
            ("http://[::1]:2379/version", None, "::1"),
            ("http://localhost:2379/version", Some("other"), "localhost"),
            ("/version", None, ""),
        ] {
            let mut request = Request::new(axum::body::Body::empty());
            *request.uri_mut() = uri.parse().expect("a URI");
            let header = header.map(|host| (header::HOST, HeaderValue::from_static(host)));
            request.headers_mut().extend(header);
            assert_eq!(host(&request), want, "{uri}");
        }
    }
}
