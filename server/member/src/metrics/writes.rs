//! Exports metrics of writes by Kubernetes resource. The numbers come from the `accounting` module of the
//! `raft` crate.

use prometheus::proto::MetricType;
use raft::Store;
use raft::activity::ResourceWrites;

use super::family::{Family, OnScrape, counter, described, filled};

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
pub(super) fn collector(store: Store) -> OnScrape {
    OnScrape::new(described(TABLE), move || filled(TABLE, &store.resource_writes()))
}
