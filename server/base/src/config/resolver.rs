//! Checks whether two lists of peer URLs identify the same member, by etcd's rules.
//!
//! Order, the case of a name and the notation of an address do not matter. If the lists still differ, names
//! are resolved, except `localhost`. Where etcd compares only the first address of each name, any common
//! address counts here.
//!
//! INVARIANTS
//! * A host name is resolved only if that could change the result.
//! * A match of the URLs' text takes precedence over a match of resolved addresses. An ambiguous match counts
//!   as no match, because behind a proxy all members may have the same address.

use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::time::Duration;

use sorted::VecMap;
use tokio::time::Instant;

use crate::values::url::Url;

/// How long a first start waits for a name to resolve, and the pause between attempts; as in etcd.
const PATIENCE: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Compares URLs by resolving their host names. Its methods block during DNS lookups.
#[derive(Debug, Clone, Copy)]
pub struct Resolver {
    lookup: fn(&str) -> io::Result<Vec<IpAddr>>,
    /// The time until which failed lookups are retried; `None` for no retries.
    deadline: Option<Instant>,
}

impl Resolver {
    /// A resolver that does no DNS lookups, and so never blocks.
    pub const OFFLINE: Resolver = Resolver { lookup: |_| Ok(Vec::new()), deadline: None };
    /// Uses the system's resolver, without retries.
    pub(crate) const ONCE: Resolver = Resolver {
        lookup: |name| Ok((name, 0).to_socket_addrs()?.map(|address| address.ip().to_canonical()).collect()),
        deadline: None,
    };

    /// Uses the system's resolver, and retries: a new pod's name appears only after the pod has started.
    pub fn patient() -> Resolver {
        Resolver { deadline: Some(Instant::now() + PATIENCE), ..Resolver::ONCE }
    }

    pub fn is_same(self, one: &[String], other: &[String]) -> bool {
        self.pair(&[one], &[other]) == [Some(0)]
    }

    /// Matches members by their peer URLs. For each entry of `ours`, returns the index of its unique match in
    /// `theirs`, if any. No index occurs twice.
    pub(crate) fn pair(
        self,
        ours: &[impl AsRef<[String]>],
        theirs: &[impl AsRef<[String]>],
    ) -> Vec<Option<usize>> {
        let mut pairs = vec![None; ours.len()];
        let mut resolver = Resolver::OFFLINE;
        for round in 0.. {
            let mut names = Names { resolver, found: VecMap::new(), has_failed: false };
            for (index, urls) in ours.iter().enumerate() {
                let free =
                    (0..theirs.len()).filter(|at| pairs[index].is_none() && !pairs.contains(&Some(*at)));
                let same: Vec<_> =
                    free.filter(|at| names.is_same_list(urls.as_ref(), theirs[*at].as_ref())).collect();
                if let [only] = same[..] {
                    pairs[index] = Some(only);
                }
            }
            let may_retry =
                names.has_failed && self.deadline.is_some_and(|deadline| Instant::now() < deadline);
            if !pairs.contains(&None) || round > 0 && !may_retry {
                break;
            }
            if may_retry {
                std::thread::sleep(RETRY_PAUSE);
            }
            resolver = self;
        }
        pairs
    }
}

/// The cached DNS lookups of one attempt to compare URLs.
struct Names {
    resolver: Resolver,
    found: VecMap<String, Vec<IpAddr>>,
    has_failed: bool,
}

impl Names {
    fn is_same_list(&mut self, one: &[String], other: &[String]) -> bool {
        let mut covers = |all: &[String], some: &[String]| {
            some.iter().all(|url| all.contains(url) || all.iter().any(|other| self.is_same_url(url, other)))
        };
        covers(one, other) && covers(other, one)
    }

    fn is_same_url(&mut self, one: &str, other: &str) -> bool {
        let (Ok(one), Ok(other)) = (one.parse::<Url>(), other.parse::<Url>()) else { return false };
        if (one.scheme(), one.port(), one.path()) != (other.scheme(), other.port(), other.path()) {
            return false;
        }
        if one.host().eq_ignore_ascii_case(other.host()) {
            return true;
        }
        if [one.host(), other.host()].iter().any(|host| ["localhost", ""].contains(host)) {
            return false;
        }
        let addresses = self.addresses(one.host());
        self.addresses(other.host()).iter().any(|address| addresses.contains(address))
    }

    fn addresses(&mut self, host: &str) -> Vec<IpAddr> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return vec![address.to_canonical()];
        }
        let found = self.found.entry(host.to_owned()).or_insert_with(|| {
            (self.resolver.lookup)(host).unwrap_or_else(|error| {
                tracing::warn!(host, %error, "failed to resolve URL Host");
                self.has_failed = true;
                Vec::new()
            })
        });
        found.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    fn lookup(name: &str) -> io::Result<Vec<IpAddr>> {
        static HAS_APPEARED: AtomicBool = AtomicBool::new(false);
        match name {
            "late" if !HAS_APPEARED.swap(true, Ordering::Relaxed) => Err(io::ErrorKind::NotFound.into()),
            "a" | "b" | "c" | "late" => Ok(vec!["::1".parse().unwrap(), [127, 0, 0, 1].into()]),
            _ => panic!("{name} need not be looked up"),
        }
    }

    /// Members are separated by spaces, and their URLs by commas.
    fn members(text: &str) -> Vec<Vec<String>> {
        let url = |url: &str| if url.contains("//") { url.to_owned() } else { format!("http://{url}") };
        text.split(' ').map(|urls| urls.split(',').map(url).collect()).collect()
    }

    #[test]
    fn members_are_paired_by_text_and_then_by_address() {
        for (ours, theirs, want, why) in [
            ("x:1,y:1", "y:1,x:1", &[Some(0)][..], "order"),
            ("X:1", "x:1", &[Some(0)], "case"),
            ("[0:0:0:0:0:0:0:0001]:1", "[::1]:1", &[Some(0)], "IPv6 long and short"),
            ("[::ffff:127.0.0.1]:1", "127.0.0.1:1", &[Some(0)], "a mapped address"),
            ("a:1", "127.0.0.1:1", &[Some(0)], "name and number"),
            ("a:1", "b:1", &[Some(0)], "two names"),
            ("late:1", "a:1", &[Some(0)], "a name that appears later"),
            ("a:1", "127.0.0.2:1", &[None], "another address"),
            ("x:1", "y:2", &[None], "another port"),
            ("x:1", "https://x:1", &[None], "another scheme"),
            ("x:1", "x:1,x:2", &[None], "a further URL"),
            ("unix://x:1", "unix://y:1", &[None], "sockets are not resolved"),
            ("localhost:1", "127.0.0.1:1", &[None], "etcd does not resolve localhost"),
            ("c:1 a:1", "a:1 b:1", &[Some(1), Some(0)], "text first"),
            ("c:1", "a:1 b:1", &[None], "ambiguous"),
            ("a:1 b:1", "a:1 x:2", &[Some(0), None], "no member twice"),
        ] {
            let resolver = Resolver { lookup, ..Resolver::patient() };
            assert_eq!(resolver.pair(&members(ours), &members(theirs)), want, "{why}");
        }
    }
}
