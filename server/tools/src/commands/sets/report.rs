//! Prints the replica sets and the moves of ranges between them for `keelson sets`, as a table or as JSON.
//! Keys and names are escaped.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::commands::bytes;
use crate::commands::table::table;
use crate::protocol::pb::etcdserverpb::Member;
use crate::protocol::pb::keelsonpb::{RangeMove, ReplicaSet, SetFigures, SetListResponse};
use crate::protocol::space::readable;

/// Formats the replica sets. `has_figures` says that statistics were requested, so a set without them is
/// shown as unavailable.
pub(super) fn sets(status: &SetListResponse, has_figures: bool, as_json: bool) -> String {
    if as_json {
        return status.sets.iter().map(|set| format!("{}\n", set_fields(set, has_figures))).collect();
    }
    let row = |set: &ReplicaSet| {
        let figure = |text: fn(SetFigures) -> String| set.figures.map_or_else(|| "-".to_owned(), text);
        let groups: Vec<String> = set.groups.iter().map(u32::to_string).collect();
        [
            set.id.to_string(),
            set.members.iter().map(label).collect::<Vec<_>>().join(","),
            if groups.is_empty() { "-".to_owned() } else { groups.join(",") },
            set.ranges.to_string(),
            figure(|figures| figures.keys.to_string()),
            figure(|figures| bytes(figures.live_bytes)),
            figure(space),
            state(set, has_figures).to_owned(),
        ]
    };
    let head = ["SET", "MEMBERS", "GROUPS", "RANGES", "KEYS", "LIVE", "STORED", "STATE"];
    let notes = status.sets.iter().filter_map(|set| next_step(set, has_figures));
    let moves = (!status.moves.is_empty()).then(|| progress(status));
    let notes: String = notes.chain(moves).map(|note| note + "\n").collect();
    table(head, status.sets.iter().map(row)) + &notes
}

pub(super) fn moves(status: &SetListResponse, as_json: bool) -> String {
    if as_json {
        let fields = json!({
            "paused": status.moves_paused, "bytes_per_second": status.move_bytes_per_second,
            "waits_for_compaction": status.moves_wait_for_compaction,
            "moves": status.moves.iter().map(move_fields).collect::<Vec<_>>(),
        });
        return format!("{fields}\n");
    }
    let pace = format!("{}.\n", pace(status));
    if status.moves.is_empty() {
        return format!("No moves. {pace}");
    }
    let row = |moving: &RangeMove| {
        [
            bound(&moving.key, "the beginning"),
            bound(&moving.range_end, "the end"),
            moving.from_set.to_string(),
            moving.to_set.to_string(),
            moving.to_group.to_string(),
            moving.moved_keys.to_string(),
            bytes(moving.moved_bytes),
            bound(&moving.next_key, "the beginning"),
        ]
    };
    let head = ["FROM", "TO", "SOURCE SET", "TARGET SET", "GROUP", "KEYS MOVED", "MOVED", "NEXT KEY"];
    table(head, status.moves.iter().map(row)) + &pace
}

/// Formats a one-line summary of the current move between replica sets.
pub(super) fn progress(status: &SetListResponse) -> String {
    let Some(moving) = status.moves.first() else {
        return "No move is queued yet; `keelson ranges plan` shows what is due, or why not.".to_owned();
    };
    let RangeMove { from_set, to_set, moved_keys, .. } = moving;
    format!(
        "Moving the range from {} of set {from_set} to set {to_set}: {moved_keys} keys and {} so far, {} more queued. {}.",
        bound(&moving.key, "the beginning"),
        bytes(moving.moved_bytes),
        status.moves.len() - 1,
        pace(status),
    )
}

fn pace(status: &SetListResponse) -> String {
    let rate = bytes(status.move_bytes_per_second);
    if status.moves_paused {
        format!("Moves are paused until `keelson sets resume`; their limit is {rate}/s")
    } else if status.moves_wait_for_compaction {
        "Moves wait for a compaction: run `etcdctl compact` with the current revision".to_owned()
    } else {
        format!("Moves are limited to {rate}/s")
    }
}

fn state(set: &ReplicaSet, has_figures: bool) -> &'static str {
    match set {
        ReplicaSet { draining: true, ranges: 0, history_until: None, .. } => "removable",
        ReplicaSet { draining: true, ranges: 0, .. } => "drained",
        // Set 0 starts with the home group alone.
        ReplicaSet { id: 1.., .. } if set.groups.is_empty() => "joining",
        ReplicaSet { figures: None, .. } if has_figures => "unavailable",
        ReplicaSet { figures: Some(SetFigures { lacks_leader: true, .. }), .. } => "leaderless",
        ReplicaSet { draining: true, .. } => "draining",
        _ => "active",
    }
}

/// Describes the condition that a joining or drained set is waiting for, if any.
fn next_step(set: &ReplicaSet, has_figures: bool) -> Option<String> {
    let id = set.id;
    match (state(set, has_figures), set.history_until) {
        ("joining", _) => Some(format!("Set {id} gets its first group once all its members have started.")),
        ("drained", Some(revision)) => {
            Some(format!("Set {id} can be removed after a compaction at revision {} or above.", revision + 1))
        }
        _ => None,
    }
}

fn space(SetFigures { db_bytes, quota_bytes, .. }: SetFigures) -> String {
    if quota_bytes == 0 {
        return bytes(db_bytes);
    }
    let percent = db_bytes as f64 * 100.0 / quota_bytes as f64;
    format!("{} of {} ({percent:.0} %)", bytes(db_bytes), bytes(quota_bytes))
}

/// The member's name, or its ID if it has not started and so has no name.
fn name(member: &Member) -> String {
    if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.escape_debug().to_string() }
}

fn label(member: &Member) -> String {
    name(member) + if raft::is_standby(member.id, member.is_learner) { "(standby)" } else { "" }
}

fn set_fields(set: &ReplicaSet, has_figures: bool) -> Value {
    let member = |member: &Member| {
        json!({
            "id": format!("{:x}", member.id), "name": member.name, "learner": member.is_learner,
            "standby": raft::is_standby(member.id, member.is_learner),
        })
    };
    let figure = |field: fn(SetFigures) -> u64| set.figures.map(field);
    json!({
        "set": set.id, "members": set.members.iter().map(member).collect::<Vec<_>>(), "groups": set.groups,
        "ranges": set.ranges, "state": state(set, has_figures), "history_until": set.history_until,
        "keys": figure(|figures| figures.keys), "live_bytes": figure(|figures| figures.live_bytes),
        "writes_per_second": figure(|figures| figures.writes_per_second),
        "db_bytes": figure(|figures| figures.db_bytes), "quota_bytes": figure(|figures| figures.quota_bytes),
    })
}

fn move_fields(moving: &RangeMove) -> Value {
    let RangeMove { key, range_end, next_key, from_set, to_set, to_group, moved_keys, moved_bytes } = moving;
    let [key, range_end, next_key] = [key, range_end, next_key].map(|key| key.escape_ascii().to_string());
    json!({
        "key": key, "range_end": range_end, "next_key": next_key,
        "from_set": from_set, "to_set": to_set, "to_group": to_group, "moved_keys": moved_keys, "moved_bytes": moved_bytes,
    })
}

fn bound(key: &Bytes, empty: &str) -> String {
    if key.is_empty() { empty.to_owned() } else { readable(key.escape_ascii()) }
}
