//! The `Host` allow-list and CORS for the HTTP endpoints of a client port.
//!
//! Both protect against attacks through browsers: the allow-list against DNS rebinding, and CORS against
//! scripts of other origins. With TLS the allow-list is not needed, since the certificate proves the host
//! name.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};

use super::error;
use crate::config::Allowed;
use crate::tls::Session;

/// The allow-lists for hosts and origins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    /// Names that requests may be addressed to.
    pub hosts: Allowed,
    /// Origins of web pages whose scripts may read responses.
    pub origins: Allowed,
}

/// Middleware that enforces the host allow-list and adds the CORS headers.
pub(super) async fn control(State(access): State<Arc<Access>>, request: Request, next: Next) -> Response {
    let host = host(&request);
    let is_secure = request.extensions().get::<Session>().is_some();
    if !is_secure && !access.hosts.contains(host) {
        tracing::warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
        return error(StatusCode::MISDIRECTED_REQUEST, &rebinding(host));
    }
    let origin = access.allowed_origin(&request);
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

impl Access {
    /// The value for `Access-Control-Allow-Origin`; `None` if the origin is not allowed.
    fn allowed_origin(&self, request: &Request) -> Option<HeaderValue> {
        if self.origins == Allowed::All {
            return Some(HeaderValue::from_static("*"));
        }
        let origin = request.headers().get(header::ORIGIN)?;
        self.origins.contains(origin.to_str().ok()?).then(|| origin.clone())
    }
}

/// The host name that a request is addressed to; empty if it has none.
pub(super) fn host(request: &Request) -> &str {
    // HTTP/2 has it in the URI.
    let host = match request.uri().authority() {
        Some(authority) => Some(authority.as_str()),
        None => request.headers().get(header::HOST).and_then(|host| host.to_str().ok()),
    };
    host.map(without_port).unwrap_or_default()
}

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
