//! Counts requests by the API version that the client reports.
//!
//! Clients control this label, so its cardinality is capped. Known versions are looked up in a short list
//! under a read lock.

use parking_lot::RwLock;
use prometheus::{IntCounter, IntCounterVec, Registry};

use super::counters;

/// Maximum number of distinct client version labels. Further versions count as `other`.
const VERSIONS_MAX: usize = 32;
/// Longest version label, bytes; longer versions count as `other`.
const VERSION_BYTES_MAX: usize = 64;
const OTHER: &str = "other";

/// The counters of one version: unary calls and streams.
#[derive(Debug, Clone)]
struct Version {
    name: String,
    unary: IntCounter,
    stream: IntCounter,
}

/// Counts requests by the version of the client.
#[derive(Debug)]
pub(crate) struct ClientMetrics {
    counters: IntCounterVec,
    versions: RwLock<Vec<Version>>,
}

impl ClientMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let counters = counters(
            registry,
            "etcd_server_client_requests_total",
            "The total number of client requests per client version.",
            &["type", "client_api_version"],
        );
        ClientMetrics { counters, versions: RwLock::default() }
    }

    /// Counts a call from a client of `version`.
    pub(crate) fn count(&self, is_unary: bool, version: &str) {
        let version = if version.len() > VERSION_BYTES_MAX { OTHER } else { version };
        let count = |version: &Version| if is_unary { version.unary.inc() } else { version.stream.inc() };
        if let Some(known) = self.versions.read().iter().find(|known| known.name == version) {
            return count(known);
        }
        let mut versions = self.versions.write();
        let name = if versions.len() < VERSIONS_MAX { version } else { OTHER };
        let of = |kind| self.counters.with_label_values(&[kind, name]);
        let new = Version { name: name.to_owned(), unary: of("unary"), stream: of("stream") };
        count(&new);
        if !versions.iter().any(|known| known.name == name) {
            versions.push(new);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_so_many_versions_are_told_apart() {
        let clients = ClientMetrics::new(&Registry::new());
        for n in 0..100 {
            clients.count(true, &n.to_string());
        }
        clients.count(true, "7");
        clients.count(false, "7");
        let of = |kind, version| clients.counters.with_label_values(&[kind, version]).get();
        assert_eq!((of("unary", "7"), of("stream", "7")), (2, 1));
        assert_eq!(of("unary", "other"), 100 - VERSIONS_MAX as u64);
        assert_eq!(clients.versions.read().len(), VERSIONS_MAX + 1, "`other` is one more");
    }
}
