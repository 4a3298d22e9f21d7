//! Exports metrics of writes by Kubernetes resource. The numbers come from the `accounting` module of the
//! `raft` crate.

use prometheus::core::{Collector, Desc};
use prometheus::proto::{MetricFamily, MetricType};
use raft::Store;
use raft::activity::ResourceWrites;

use super::family::{Family, counter, described, filled};

const TABLE: &[Family<ResourceWrites>] = &[
    (
        "keelson_resource_writes_total",
        MetricType::COUNTER,
        "Successful write requests that this member received, by Kubernetes resource. Estimated from samples under load.",
        |total| vec![counter([("resource", total.resource.clone())], total.writes)],
    ),
    (
        "keelson_resource_written_bytes_total",
        MetricType::COUNTER,
        "Bytes of the successful write requests that this member received, by Kubernetes resource. Estimated from samples under load.",
        |total| vec![counter([("resource", total.resource.clone())], total.bytes)],
    ),
];

/// Collects the write metrics from the store on every scrape.
#[derive(Clone)]
pub(super) struct WriteCollector {
    store: Store,
    descriptions: Vec<Desc>,
}

impl WriteCollector {
    pub(super) fn new(store: Store) -> Self {
        WriteCollector { store, descriptions: described(TABLE) }
    }
}

impl Collector for WriteCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        filled(TABLE, &self.store.resource_writes())
    }
}
