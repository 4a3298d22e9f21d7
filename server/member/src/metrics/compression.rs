//! Metrics of value compression.

use prometheus::proto::MetricType;
use raft::Store;

use super::family::{OnScrape, Table, descriptions, families};

const ORIGINAL: &str = "keelson_compression_original_bytes_total";
const STORED: &str = "keelson_compression_stored_bytes_total";
const TABLE: &Table = &[
    (
        ORIGINAL,
        MetricType::COUNTER,
        "Bytes of the values that this member has compressed as a leader, before compression.",
    ),
    (STORED, MetricType::COUNTER, "Bytes of the same values after compression."),
    (
        "keelson_compression_dictionaries",
        MetricType::GAUGE,
        "Compression dictionaries that this member stores. At 256, no more are added.",
    ),
];

/// Collects the value compression metrics from the store on every scrape.
pub(super) fn collector(store: Store) -> OnScrape {
    OnScrape::new(descriptions(TABLE), move || {
        let stats = store.compression_stats();
        let value = |name| match name {
            ORIGINAL => stats.original_bytes,
            STORED => stats.stored_bytes,
            _ => store.engine().dictionaries().len() as u64,
        };
        families(TABLE, |name| Some(value(name) as f64))
    })
}
