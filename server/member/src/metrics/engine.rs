//! Metrics of the storage engine. etcd has no equivalents, so their names start with `keelson_`.

use std::sync::Arc;

use engine::{Engine, Stats};
use prometheus::proto::MetricType;

use super::family::{OnScrape, Table, descriptions, families};

const G: MetricType = MetricType::GAUGE;
const C: MetricType = MetricType::COUNTER;

const TABLE: &Table = &[
    ("keelson_engine_memtable_bytes", G, "Size of the memtables in bytes."),
    (
        "keelson_engine_live_bytes",
        G,
        "Size of the index and of the stored values that it references, in bytes.",
    ),
    ("keelson_engine_tables", G, "Number of index tables."),
    ("keelson_engine_table_bytes", G, "Size of the index tables on disk in bytes."),
    ("keelson_engine_log_segments", G, "Number of sealed log segments that are still in use."),
    ("keelson_engine_runs", G, "Number of runs: files of live values moved out of log segments."),
    ("keelson_engine_run_bytes", G, "Size of the runs on disk in bytes."),
    ("keelson_engine_flushes_total", C, "Total number of memtable flushes."),
    ("keelson_engine_logged_bytes_total", C, "Total bytes written to the log."),
    ("keelson_engine_flushed_bytes_total", C, "Total bytes of tables written by flushes."),
    ("keelson_engine_merges_total", C, "Total number of table merges."),
    ("keelson_engine_merged_bytes_total", C, "Total bytes of tables written by merges."),
    ("keelson_engine_moved_bytes_total", C, "Total bytes of live values rewritten to reclaim space."),
    ("keelson_engine_segments_released_total", C, "Total number of log segments released for reuse."),
    ("keelson_engine_short_of_space", G, "1 if the disk is nearly full, 0 otherwise."),
];

/// Collects the storage engine's metrics on every scrape.
pub(super) fn collector(engine: Arc<Engine>) -> OnScrape {
    OnScrape::new(descriptions(TABLE), move || {
        let (stats, is_short) = (engine.stats(), engine.is_short_of_space());
        families(TABLE, |name| value(name, &stats, is_short))
    })
}

#[allow(
    clippy::cast_precision_loss,
    reason = "metrics are floats; counts beyond 2^53 are not exact in any of them"
)]
fn value(name: &str, stats: &Stats, is_short: bool) -> Option<f64> {
    let count = match name {
        "keelson_engine_memtable_bytes" => stats.memtable_bytes,
        "keelson_engine_live_bytes" => stats.db_size_in_use_bytes,
        "keelson_engine_tables" => stats.tables,
        "keelson_engine_table_bytes" => stats.table_bytes,
        "keelson_engine_log_segments" => stats.sealed_segments,
        "keelson_engine_runs" => stats.runs,
        "keelson_engine_run_bytes" => stats.run_bytes,
        "keelson_engine_flushes_total" => stats.flushes,
        "keelson_engine_logged_bytes_total" => stats.logged_bytes,
        "keelson_engine_flushed_bytes_total" => stats.flushed_bytes,
        "keelson_engine_merges_total" => stats.merges,
        "keelson_engine_merged_bytes_total" => stats.merged_bytes,
        "keelson_engine_moved_bytes_total" => stats.moved_bytes,
        "keelson_engine_segments_released_total" => stats.segments_released,
        "keelson_engine_short_of_space" => u64::from(is_short),
        _ => return None,
    };
    Some(count as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_family_has_a_value() {
        for (name, _, _) in TABLE {
            assert!(
                value(name, &Stats::default(), false).is_some(),
                "{name} is in the table and has no value"
            );
        }
    }
}
