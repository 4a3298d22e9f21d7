//! Checks a peer's remote address against the SANs of its certificate, as etcd does: by IP address, and by
//! forward and reverse DNS lookups. A certificate that names no host is accepted from any address.

use std::io;
use std::net::IpAddr;

use super::names::Names;
use crate::net::{dial, dns};

/// Checks that a certificate with `names` is valid for `address`. May be slow, since it makes DNS lookups.
///
/// # Errors
/// etcd's message for the mismatch.
pub(super) async fn check(names: &Names, address: IpAddr) -> Result<(), String> {
    let is_named = |address| dns::has_name(address, |name| is_for(names, name));
    check_with(names, address, is_named, addresses_of).await
}

/// Implements [`check`], with the reverse and forward DNS lookups as parameters.
async fn check_with<N: Future<Output = bool>, A: Future<Output = Vec<IpAddr>>>(
    names: &Names,
    address: IpAddr,
    is_named: impl Fn(IpAddr) -> N,
    addresses_of: impl Fn(String) -> A,
) -> Result<(), String> {
    let Names { dns_names, ip_addresses, .. } = names;
    // An IPv4 address may arrive as an IPv4-mapped IPv6 address.
    let address = address.to_canonical();
    if ip_addresses.contains(&address) || dns_names.is_empty() && ip_addresses.is_empty() {
        return Ok(());
    }
    if dns_names.is_empty() {
        let valid: Vec<String> = ip_addresses.iter().map(ToString::to_string).collect();
        return Err(format!("x509: certificate is valid for {}, not {address}", valid.join(", ")));
    }
    // The reverse lookup, then each forward one. Many name servers drop some queries, so none waits long for
    // the one before.
    let forward = dns_names.iter().filter(|name| !name.starts_with("*.")).cloned().map(Some);
    let lookups: Vec<_> = std::iter::once(None)
        .chain(forward)
        .map(|name| async {
            let matches = match name {
                None => is_named(address).await,
                Some(name) => addresses_of(name).await.iter().any(|found| found.to_canonical() == address),
            };
            if matches { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
        })
        .collect();
    if dial::first(lookups.into_iter()).await.is_ok() {
        return Ok(());
    }
    Err(format!("tls: \"{address}\" does not match any of DNSNames {dns_names:?}"))
}

fn is_for(names: &Names, name: &str) -> bool {
    names.dns_names.iter().any(|pattern| covers(pattern, name))
}

/// Whether a certificate's DNS name `pattern` matches `name`. A wildcard matches one label or several.
fn covers(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(rest) if rest.starts_with('.') => name.ends_with(rest),
        _ => name == pattern,
    }
}

/// Resolves a name; empty on failure.
async fn addresses_of(name: String) -> Vec<IpAddr> {
    let found = dns::addresses(&name, 0).await;
    found.into_iter().flatten().map(|found| found.ip()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_member_comes_from_where_its_certificate_is_for() {
        let home = IpAddr::from([127, 0, 0, 1]);
        let other = IpAddr::from([10, 9, 8, 7]);
        let addresses_of = |name: String| async move {
            match name.as_str() {
                "alias.test" => vec![other, home],
                "other.test" => vec![other],
                _ => Vec::new(),
            }
        };
        for (dns_names, ip_addresses, want, why) in [
            (&[][..], &[][..], None, "for no host"),
            (&[], &[other, home], None, "for its address"),
            (&[], &[other], Some("x509: certificate is valid for 10.9.8.7, not 127.0.0.1"), "for another"),
            (&["a.pods.test"], &[other], None, "for the name of its address"),
            (&["*.pods.test"], &[], None, "for a pattern of that name"),
            (&["no.invalid", "alias.test"], &[], None, "for a name that resolves to its address"),
            (&["other.test"], &[], Some("does not match"), "for a name that resolves to another"),
            (
                &["no.invalid"],
                &[],
                Some("does not match any of DNSNames [\"no.invalid\"]"),
                "for another name",
            ),
        ] {
            let dns_names = dns_names.iter().map(|name| (*name).to_owned()).collect();
            let names = Names { dns_names, ip_addresses: ip_addresses.to_vec(), ..Names::default() };
            let address = "::ffff:127.0.0.1".parse().expect("an address");
            let is_named =
                |address: IpAddr| std::future::ready(address == home && is_for(&names, "a.pods.test"));
            let refused = check_with(&names, address, is_named, addresses_of).await.err();
            assert_eq!(refused.is_some(), want.is_some(), "{why}: {refused:?}");
            assert!(refused.unwrap_or_default().contains(want.unwrap_or_default()), "{why}");
        }
    }

    #[test]
    fn a_star_stands_for_labels() {
        for (pattern, name, want) in [
            ("a.b", "a.b", true),
            ("a.b", "x.a.b", false),
            ("*.b", "a.b", true),
            ("*.b", "x.a.b", true),
            ("*.b", "ab", false),
            ("*b", "ab", false),
        ] {
            assert_eq!(covers(pattern, name), want, "{pattern} {name}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_without_response_hides_no_other() {
        let address = IpAddr::from([127, 0, 0, 1]);
        let names = Names { dns_names: vec!["silent".to_owned(), "good".to_owned()], ..Names::default() };
        let addresses_of = |name: String| async move {
            if name == "good" { vec![address] } else { std::future::pending().await }
        };
        let checked = check_with(&names, address, |_| std::future::pending(), addresses_of);
        assert_eq!(tokio::time::timeout(std::time::Duration::from_secs(1), checked).await, Ok(Ok(())));
    }
}
