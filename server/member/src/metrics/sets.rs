//! Exports metrics of replica sets (members that store the same key ranges), and of ranges that move between
//! sets.
//!
//! Most values come from the replicated state, and are the same on all members. The exceptions describe the
//! exporting member's own set, and the sets that have stopped responding to that member.

use prometheus::proto::{Metric, MetricType};
use raft::Store;
use raft::sets::{SetId, SetStatus, SetsStatus};

use super::family::{Family, OnScrape, counter, described, filled, gauge};

const G: MetricType = MetricType::GAUGE;

const BY_SET: [Family<SetStatus>; 4] = [
    ("keelson_set_members", G, "Members of a replica set, without its standbys.", |set| {
        series(set, set.members.len() as u64)
    }),
    (
        "keelson_set_groups",
        G,
        "Raft groups of a replica set, without the home group. A new set has none until all its members have started.",
        |set| series(set, set.groups.len() as u64),
    ),
    ("keelson_set_ranges", G, "Ranges that a replica set holds.", |set| series(set, set.ranges)),
    ("keelson_set_draining", G, "Whether a replica set is draining.", |set| {
        series(set, set.is_draining.into())
    }),
];

const OUTAGES: [Family<(SetId, bool)>; 1] = [(
    "keelson_set_unavailable",
    G,
    "Whether a replica set has stopped responding to this member. The home log is retained for it without limit.",
    |(set, is_unavailable)| vec![gauge([("set", set.to_string())], (*is_unavailable).into())],
)];

const CLUSTER: [Family<SetsStatus>; 7] = [
    ("keelson_set_id", G, "The replica set of this member.", |status| vec![gauge([], status.own_set.into())]),
    (
        "keelson_set_has_leaders",
        G,
        "Whether every raft group of this member's replica set has a leader. Always 1 with one set.",
        |status| vec![gauge([], status.own_set_has_leaders.into())],
    ),
    ("keelson_set_moves", G, "Moves of ranges between replica sets, in progress or queued.", |status| {
        vec![gauge([], status.moves.len() as u64)]
    }),
    ("keelson_set_moves_paused", G, "Whether moves between replica sets are paused.", |status| {
        vec![gauge([], status.pace.paused.into())]
    }),
    (
        "keelson_set_moves_wait_for_compaction",
        G,
        "Whether so many slices have moved since the last compaction that the next one waits for another.",
        |status| vec![gauge([], status.waits_for_compaction.into())],
    ),
    (
        "keelson_set_move_limit_bytes_per_second",
        G,
        "The rate limit of moves between replica sets, in bytes of keys and values.",
        |status| vec![gauge([], status.pace.bytes_per_second)],
    ),
    (
        "keelson_set_moved_slices_total",
        MetricType::COUNTER,
        "Slices of ranges that have moved between replica sets since the cluster was created.",
        |status| vec![counter([], status.slices_moved)],
    ),
];

/// Collects the replica set metrics from the store on every scrape.
pub(super) fn collector(store: Store) -> OnScrape {
    OnScrape::new([described(&BY_SET), described(&OUTAGES), described(&CLUSTER)].concat(), move || {
        let status = store.sets_without_figures().answer;
        let mut all = filled(&BY_SET, &status.sets);
        let unavailable = store.unavailable_sets();
        let outages: Vec<_> = status.sets.iter().map(|set| (set.id, unavailable.contains(&set.id))).collect();
        all.extend(filled(&OUTAGES, &outages));
        all.extend(filled(&CLUSTER, &[status]));
        all
    })
}

fn series(set: &SetStatus, value: u64) -> Vec<Metric> {
    vec![gauge([("set", set.id.to_string())], value)]
}
