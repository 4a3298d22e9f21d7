//! Metrics of dropped log lines.

use std::sync::atomic::Ordering;

use prometheus::core::{Collector, Desc};
use prometheus::proto::{MetricFamily, MetricType};

use super::family::{Family, counter, described, filled};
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
#[derive(Clone)]
pub(super) struct LoggingCollector(Vec<Desc>);

impl LoggingCollector {
    pub(super) fn new() -> Self {
        LoggingCollector(described(TABLE))
    }
}

impl Collector for LoggingCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.0.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        filled(TABLE, &[()])
    }
}
