//! Metrics of dropped log lines.

use std::sync::atomic::Ordering;

use prometheus::proto::MetricType;

use super::family::{Family, OnScrape, counter, described, filled};
use crate::logging::{DROPPED_LINES, SUPPRESSED_LINES};

const TABLE: &[Family<()>] = &[
    (
        "keelson_log_lines_dropped_total",
        MetricType::COUNTER,
        "Log lines that an output missed because it blocked or failed.",
        |()| vec![counter([], DROPPED_LINES.load(Ordering::Relaxed))],
    ),
    (
        "keelson_log_lines_suppressed_total",
        MetricType::COUNTER,
        "Repeated warnings and errors that the rate limit kept out of the log.",
        |()| vec![counter([], SUPPRESSED_LINES.load(Ordering::Relaxed))],
    ),
];

/// Collects the process's logging counters on every scrape.
pub(super) fn collector() -> OnScrape {
    OnScrape::new(described(TABLE), || filled(TABLE, &[()]))
}
