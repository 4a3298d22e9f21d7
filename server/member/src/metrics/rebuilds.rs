//! Exports how often the other members rebuild their stores because they cannot keep up.

use prometheus::core::{Collector, Desc};
use prometheus::proto::{MetricFamily, MetricType};
use raft::Store;

use super::family::{Family, counter, described, filled};

const BY_PEER: [Family<(u64, u64)>; 1] = [(
    "keelson_peer_repeated_rebuilds_total",
    MetricType::COUNTER,
    "Total number of times that a peer, by its member ID, fell behind the log within an hour of copying a store. It cannot keep \
     up with the writes.",
    |(id, count)| vec![counter([("peer", format!("{id:x}"))], *count)],
)];

/// Collects the rebuild metrics from the store on every scrape.
#[derive(Clone)]
pub(super) struct RebuildCollector {
    store: Store,
    descriptions: Vec<Desc>,
}

impl RebuildCollector {
    pub(super) fn new(store: Store) -> Self {
        RebuildCollector { store, descriptions: described(&BY_PEER) }
    }
}

impl Collector for RebuildCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        filled(&BY_PEER, &Vec::from_iter(self.store.repeated_rebuilds()))
    }
}
