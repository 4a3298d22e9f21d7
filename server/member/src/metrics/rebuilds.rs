//! Exports how often the other members rebuild their stores because they cannot keep up.

use prometheus::proto::MetricType;
use raft::Store;

use super::family::{Family, OnScrape, counter, described, filled};

const BY_PEER: [Family<(u64, u64)>; 1] = [(
    "keelson_peer_repeated_rebuilds_total",
    MetricType::COUNTER,
    "Total number of times that a peer, by its member ID, fell behind the log within an hour of copying a store. It cannot keep \
     up with the writes.",
    |(id, count)| vec![counter([("peer", format!("{id:x}"))], *count)],
)];

/// Collects the rebuild metrics from the store on every scrape.
pub(super) fn collector(store: Store) -> OnScrape {
    OnScrape::new(described(&BY_PEER), move || filled(&BY_PEER, &Vec::from_iter(store.repeated_rebuilds())))
}
