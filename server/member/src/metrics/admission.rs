//! Metrics of admission control: requests by class, and the usage of quotas by prefix.

use prometheus::proto::{Metric, MetricType};
use raft::Store;
use raft::policy::{ClassStats, QuotaUsage, WAIT_BUCKETS_US};

use super::family::{Family, OnScrape, counter, described, filled, gauge, histogram};

const BY_CLASS: [Family<ClassStats>; 4] = [
    ("keelson_admission_served_total", MetricType::COUNTER, "Requests that were admitted.", |stats| {
        vec![counter([class(stats)], stats.served)]
    }),
    (
        "keelson_admission_shed_total",
        MetricType::COUNTER,
        "Requests that were rejected: by a rate limit (rate_limit), by the memory limit (memory), or because their queue was full or too slow (queue).",
        |stats| {
            let shed = |reason: &str, count| counter([class(stats), ("reason", reason.to_owned())], count);
            vec![
                shed("queue", stats.shed),
                shed("rate_limit", stats.rate_limited),
                shed("memory", stats.memory_limited),
            ]
        },
    ),
    (
        "keelson_admission_waiting",
        MetricType::GAUGE,
        "Writes and steps of long reads that are queued.",
        |stats| vec![gauge([class(stats)], stats.waiting)],
    ),
    (
        "keelson_admission_wait_seconds",
        MetricType::HISTOGRAM,
        "Time spent in a queue by the writes and steps of long reads that had to wait.",
        |stats| vec![waits(stats)],
    ),
];

const BY_QUOTA: [Family<QuotaUsage>; 6] = [
    (
        "keelson_quota_used_bytes",
        MetricType::GAUGE,
        "Bytes of the live keys under a quota, with their newest values.",
        |usage| vec![gauge([prefix(usage)], usage.bytes)],
    ),
    ("keelson_quota_used_keys", MetricType::GAUGE, "Live keys under a quota.", |usage| {
        vec![gauge([prefix(usage)], usage.keys)]
    }),
    ("keelson_quota_limit_bytes", MetricType::GAUGE, "A quota's soft or hard limit in bytes.", |usage| {
        limits(usage, usage.quota.soft_bytes, usage.quota.hard_bytes)
    }),
    ("keelson_quota_limit_keys", MetricType::GAUGE, "A quota's soft or hard limit in keys.", |usage| {
        limits(usage, usage.quota.soft_keys, usage.quota.hard_keys)
    }),
    (
        "keelson_quota_soft_exceeded",
        MetricType::GAUGE,
        "1 while a quota's usage is above a soft limit.",
        |usage| vec![gauge([prefix(usage)], usage.exceeds_soft().into())],
    ),
    (
        "keelson_quota_counting",
        MetricType::GAUGE,
        "1 while the member recounts the keys under a quota; its usage then reads too low.",
        |usage| vec![gauge([prefix(usage)], (!usage.is_exact).into())],
    ),
];

/// Collects the admission control metrics from the store on every scrape.
pub(super) fn collector(store: Store) -> OnScrape {
    OnScrape::new([described(&BY_CLASS), described(&BY_QUOTA)].concat(), move || {
        [filled(&BY_CLASS, &store.class_stats()), filled(&BY_QUOTA, &store.quota_usage())].concat()
    })
}

fn class(stats: &ClassStats) -> (&'static str, String) {
    ("class", stats.class.name().to_owned())
}

/// The prefix label of a quota. The text format would pass control characters through, so they are escaped.
fn prefix(usage: &QuotaUsage) -> (&'static str, String) {
    ("prefix", usage.quota.prefix.escape_debug().to_string())
}

fn limits(usage: &QuotaUsage, soft: Option<u64>, hard: Option<u64>) -> Vec<Metric> {
    let limit =
        |kind: &str, value: Option<u64>| Some(gauge([("kind", kind.to_owned()), prefix(usage)], value?));
    limit("soft", soft).into_iter().chain(limit("hard", hard)).collect()
}

fn waits(stats: &ClassStats) -> Metric {
    let seconds = |microseconds: u64| microseconds as f64 / 1e6;
    histogram(
        [class(stats)],
        WAIT_BUCKETS_US.into_iter().map(seconds),
        &stats.waits,
        seconds(stats.waited_us),
    )
}
