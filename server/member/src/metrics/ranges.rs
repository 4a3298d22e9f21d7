//! Exports metrics of the size and load of raft groups and key ranges, and of the range reconciler's actions.
//! A member exports those of its own replica set.
//!
//! Metrics are served without authentication, and a range's first key may be a user's key. So single ranges
//! are exported only with `--metrics=extensive`, and only the [`TOP`] largest and the [`TOP`] busiest.

use std::cmp::Reverse;

use prometheus::proto::{Metric, MetricType};
use raft::Store;
use raft::ranges::{ActionCounts, RangeStats};
use sorted::{DynSort as _, VecMap, VecSet};

use super::family::{Family, OnScrape, counter, described, filled, gauge};
use crate::config::MetricsDetail;

/// The number of largest ranges, and of busiest ranges, that get their own series.
const TOP: usize = 32;
/// Maximum bytes of a key in a label.
const LABEL_BYTES_MAX: usize = 128;

const G: MetricType = MetricType::GAUGE;

const BY_GROUP: [Family<Owner>; 3] = [
    ("keelson_group_ranges", G, "Ranges that a raft group owns.", |owner| owner.series(owner.ranges)),
    (
        "keelson_group_bytes",
        G,
        "Estimated bytes of a raft group's live keys and their newest values.",
        |owner| owner.series(owner.bytes),
    ),
    (
        "keelson_group_writes_per_second",
        G,
        "Keys put or deleted in a raft group's ranges, from samples.",
        |owner| owner.series(owner.writes_per_second),
    ),
];

const BY_RANGE: [Family<RangeStats>; 2] = [
    (
        "keelson_range_bytes",
        G,
        "Estimated bytes of a range's live keys and their newest values. Only the 32 largest and the 32 busiest ranges.",
        |range| series(range, range.bytes),
    ),
    (
        "keelson_range_writes_per_second",
        G,
        "Keys put or deleted in a range, from samples. Only the 32 largest and the 32 busiest ranges.",
        |range| series(range, range.writes_per_second),
    ),
];

const BY_KIND: [Family<ActionCounts>; 1] = [(
    "keelson_range_actions_total",
    MetricType::COUNTER,
    "Splits, merges, moves and leader changes that this member's reconciler attempted: committed (done), outdated by another \
     change (stale), or failed.",
    |counts| {
        let labels = |outcome: &str| [("kind", counts.kind.to_owned()), ("outcome", outcome.to_owned())];
        [("done", counts.done), ("stale", counts.stale), ("failed", counts.failed)]
            .map(|(outcome, count)| counter(labels(outcome), count))
            .into()
    },
)];

/// Collects the range metrics from the store's last measurement on every scrape.
pub(super) fn collector(store: Store, detail: MetricsDetail) -> OnScrape {
    OnScrape::new([described(&BY_GROUP), described(&BY_RANGE), described(&BY_KIND)].concat(), move || {
        let ranges = store.last_range_stats();
        let mut all = filled(&BY_KIND, &store.range_action_counts());
        all.extend(filled(&BY_GROUP, &owners(&ranges)));
        if detail == MetricsDetail::Extensive {
            all.extend(filled(&BY_RANGE, &top(&ranges)));
        }
        all
    })
}

/// The number, total size and write rate of the ranges that one raft group owns.
#[derive(Default)]
struct Owner {
    group: u32,
    ranges: u64,
    bytes: u64,
    writes_per_second: u64,
}

impl Owner {
    fn series(&self, value: u64) -> Vec<Metric> {
        vec![gauge([("group", self.group.to_string())], value)]
    }
}

fn owners(ranges: &[RangeStats]) -> Vec<Owner> {
    let mut owners = VecMap::new();
    for range in ranges {
        let owner = owners.entry(range.group).or_insert(Owner { group: range.group, ..Owner::default() });
        owner.ranges += 1;
        owner.bytes += range.bytes;
        owner.writes_per_second += range.writes_per_second;
    }
    owners.into_values().collect()
}

/// The largest and the busiest ranges, in the order of keys.
fn top(ranges: &[RangeStats]) -> Vec<RangeStats> {
    let highest = |figure: fn(&RangeStats) -> u64| {
        let mut order: Vec<usize> = (0..ranges.len()).collect();
        order.dyn_sort_by_key(|&index| Reverse((figure(&ranges[index]), ranges[index].bytes)));
        order.into_iter().take(TOP)
    };
    let chosen: VecSet<usize> =
        highest(|range| range.bytes).chain(highest(|range| range.writes_per_second)).collect();
    chosen.into_iter().map(|index| ranges[index].clone()).collect()
}

fn series(range: &RangeStats, value: u64) -> Vec<Metric> {
    vec![gauge([("group", range.group.to_string()), ("start", label(&range.start))], value)]
}

/// An escaped key. A long one is cut, and ends with its checksum so that labels stay distinct.
fn label(key: &[u8]) -> String {
    if key.len() <= LABEL_BYTES_MAX {
        return key.escape_ascii().to_string();
    }
    format!("{}...{:08x}", key[..LABEL_BYTES_MAX].escape_ascii(), crc32fast::hash(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_and_the_busiest_ranges_get_short_distinct_labels() {
        let range = |number: u64| RangeStats {
            start: format!("\n{}{number:03}", "k".repeat(1000)).into(),
            bytes: number,
            writes_per_second: 1000 - number,
            ..Default::default()
        };
        let chosen = top(&(0..1000).map(range).collect::<Vec<_>>());
        assert!(chosen.iter().map(|range| range.bytes).eq((0..32).chain(968..1000)));
        let labels: VecSet<String> = chosen.iter().map(|range| label(&range.start)).collect();
        assert_eq!(labels.len(), 2 * TOP);
        assert!(labels.iter().all(|label| label.len() < 150 && label.starts_with("\\nkk")), "{labels:?}");
    }
}
