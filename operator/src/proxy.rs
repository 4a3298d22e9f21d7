//! Decides which requests go through `HTTPS_PROXY`, by the rules of `kubectl`: those over TLS, except to
//! loopback and to `NO_PROXY`.
//!
//! Plain HTTP never uses a proxy, so metadata servers and credential agents need no entry in `NO_PROXY`.

use std::net::IpAddr;

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;

use crate::provider::Environment;

/// A configured proxy and its exceptions.
#[derive(Clone)]
pub(crate) struct Proxy {
    /// The proxy's URL. It may contain a password: never print it.
    url: Uri,
    no_proxy: String,
}

/// Looks up a variable of the process's environment; an empty one counts as unset.
pub(crate) fn process_environment(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The value of `HTTPS_PROXY`, as written.
pub(crate) fn configured(environment: Environment<'_>) -> Option<String> {
    environment("HTTPS_PROXY").or_else(|| environment("https_proxy"))
}

impl Proxy {
    /// Reads `HTTPS_PROXY` and `NO_PROXY`; `None` if no proxy is configured.
    pub(crate) fn from_environment(environment: Environment<'_>) -> Result<Option<Self>, String> {
        let Some(url) = configured(environment) else { return Ok(None) };
        let url = if url.contains("://") { url } else { format!("http://{url}") };
        let url = url.parse().map_err(|error| format!("HTTPS_PROXY is not a URL: {error}"))?;
        let no_proxy = environment("NO_PROXY").or_else(|| environment("no_proxy")).unwrap_or_default();
        Ok(Some(Self { url, no_proxy }))
    }

    /// The proxy for a request to `target`; `None` to connect directly.
    pub(crate) fn for_target(&self, target: &Uri) -> Option<Uri> {
        let host = target.host()?.trim_matches(['[', ']']);
        if host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback()) {
            return None;
        }
        // The matcher knows no ports and no `*.`, and its `*` does not cover IP addresses.
        let port = format!(":{}", target.port_u16().unwrap_or(443));
        let entries = self.no_proxy.split(',').map(|entry| match entry.trim() {
            "*" => host,
            entry if entry.parse::<IpAddr>().is_ok() => entry,
            entry => entry.strip_suffix(&port).unwrap_or(entry).trim_matches(['*', '[', ']']),
        });
        let no_proxy = entries.collect::<Vec<_>>().join(",");
        let matcher = Matcher::builder().https(self.url.to_string()).no(no_proxy).build_lossy();
        matcher.intercept(target).map(|_| self.url.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only decides; nothing is connected to.
    #[test]
    fn proxy_is_chosen_as_kubectl_does() {
        for (target, no_proxy, is_proxied) in [
            ("https://api.example.test", "", true),
            ("http://api.example.test", "", false),
            ("https://127.0.0.1:6443", "", false),
            ("https://[::1]:6443", "", false),
            ("https://localhost:6443", "", false),
            ("https://api.example.test", "example.test", false),
            ("https://api.example.test", ", other.test, .example.test,", false),
            ("https://api.example.test", "*.example.test", false),
            ("https://api.example.test", "ample.test", true),
            ("https://api.example.test:6443", "api.example.test:6443", false),
            ("https://api.example.test:6443", "api.example.test:443", true),
            ("https://192.0.2.7:6443", "192.0.2.0/24", false),
            ("https://192.0.2.7:6443", "192.0.2.7:6443", false),
            ("https://192.0.2.7:6443", "192.0.2.8", true),
            ("https://192.0.2.7:6443", "*", false),
            ("https://[2001:db8::443]", "2001:db8::443", false),
            ("https://[2001:db8::7]", "[2001:db8::7]:443", false),
        ] {
            let environment = |name: &str| match name {
                "https_proxy" => Some("user:secret@proxy.test:3128".to_owned()),
                "NO_PROXY" => Some(no_proxy.to_owned()),
                _ => None,
            };
            let proxy = Proxy::from_environment(&environment).expect("valid").expect("configured");
            let chosen = proxy.for_target(&target.parse().expect("a URL")).map(|url| url.to_string());
            let want = is_proxied.then_some("http://user:secret@proxy.test:3128/");
            assert_eq!(chosen.as_deref(), want, "{target} with NO_PROXY={no_proxy}");
        }
    }
}
