//! Builds the status page's JSON from this member's view of the cluster: members, alarms, request classes,
//! quotas, groups, ranges and replica sets.
//!
//! IDs are hexadecimal strings, since JavaScript's numbers have only 53 bits.

use std::cmp::Reverse;

use axum::Json;
use axum::extract::State;
use raft::Store;
use raft::policy::QuotaUsage;
use raft::sets::SetStatus;
use serde_json::{Value, json};
use sorted::DynSort as _;

use super::{Context, Failure};
use crate::protocol::space::{printable, readable};
use crate::util::clock;

/// Maximum number of rows in each list of the status page. The fullest quotas, the largest ranges and the
/// next moves are shown.
const ROWS_MAX: usize = 50;
/// Maximum bytes of a key or name that are shown.
const TEXT_BYTES_MAX: usize = 256;

pub(super) async fn members_and_admission(State(Context { store, .. }): State<Context>) -> Json<Value> {
    let members = members(&store).await;
    let status = store.status();
    let alarms =
        status.alarms.iter().map(|alarm| json!({ "kind": alarm.kind.name(), "member": id(alarm.member) }));
    let classes = store.class_stats().into_iter().map(|stats| {
        json!({
            "name": stats.class.name(),
            "served": stats.served,
            "waiting": stats.waiting,
            "shed": stats.shed + stats.memory_limited,
            "rate_limited": stats.rate_limited,
        })
    });
    let mut quotas = store.quota_usage();
    quotas.dyn_sort_by(|a, b| fullness(b).total_cmp(&fullness(a)));
    Json(json!({
        "cluster_id": id(store.cluster_id()),
        "cluster_version": store.cluster_version().number(),
        "member": id(store.member_id()),
        "leader": store.reported_leader().map(id),
        "time_seconds": clock::since_epoch().as_secs(),
        "term": status.raft_term,
        "revision": status.revision,
        "compact_revision": status.compacted,
        "alarms": Value::from_iter(alarms),
        "members": members,
        "classes": Value::from_iter(classes),
        "quota_count": quotas.len(),
        "quotas": Value::from_iter(quotas.iter().take(ROWS_MAX).map(quota)),
    }))
}

pub(super) async fn groups_and_ranges(
    State(Context { store, .. }): State<Context>,
) -> Result<Json<Value>, Failure> {
    let groups = store.all_groups().await?.into_iter().map(|group| {
        json!({
            "group": group.group,
            "leader": (group.leader != 0).then(|| id(group.leader)),
            "term": group.term,
            "voters": group.voters.len(),
            "ranges": group.ranges,
            "keys": group.keys,
        })
    });
    let mut ranges = store.range_stats().await?;
    ranges.dyn_sort_by_key(|range| Reverse(range.bytes));
    let rows = ranges.iter().take(ROWS_MAX).map(|range| {
        json!({
            "start": text(&range.start),
            "end": range.end.as_deref().map(text),
            "group": range.group,
            "keys": range.keys,
            "bytes": range.bytes,
            "writes_per_second": range.writes_per_second,
        })
    });
    Ok(Json(json!({
        "groups": Value::from_iter(groups),
        "range_count": ranges.len(),
        "ranges": Value::from_iter(rows),
    })))
}

pub(super) async fn sets_and_moves(
    State(Context { store, .. }): State<Context>,
) -> Result<Json<Value>, Failure> {
    let status = store.sets().await?.answer;
    let sets = status.sets.iter().map(|set| {
        let figures = json!({
            "keys": set.keys,
            "live_bytes": set.live_bytes,
            "db_bytes": set.db_bytes,
            "quota_bytes": (set.quota_bytes != 0).then_some(set.quota_bytes),
        });
        json!({
            "set": set.id,
            "state": set_state(set),
            "members": Value::from_iter(set.members.iter().chain(&set.standbys).copied().map(id)),
            "groups": set.groups,
            "ranges": set.ranges,
            "figures": set.responded.then_some(figures),
        })
    });
    let moves = status.moves.iter().take(ROWS_MAX).map(|moving| {
        json!({
            "start": text(&moving.start),
            "end": moving.end.as_deref().map(text),
            "from_set": moving.from_set,
            "to_set": moving.to_set,
            "moved_keys": moving.moved_keys,
            "moved_bytes": moving.moved_bytes,
        })
    });
    Ok(Json(json!({
        "sets": Value::from_iter(sets),
        "move_count": status.moves.len(),
        "moves": Value::from_iter(moves),
        "paused": status.pace.paused,
        "bytes_per_second": status.pace.bytes_per_second,
        "waits_for_compaction": status.waits_for_compaction,
    })))
}

/// The set's state, as `keelson sets` names it.
fn set_state(set: &SetStatus) -> &'static str {
    match set {
        SetStatus { is_draining: true, ranges: 0, history_until: None, .. } => "removable",
        SetStatus { is_draining: true, ranges: 0, .. } => "drained",
        SetStatus { id: 1.., .. } if set.groups.is_empty() => "joining",
        SetStatus { responded: false, .. } => "unavailable",
        SetStatus { lacks_leader: true, .. } => "leaderless",
        SetStatus { is_draining: true, .. } => "draining",
        _ => "active",
    }
}

/// All members as JSON, sorted by name. A member that does not respond has `missing` instead of `state`.
async fn members(store: &Store) -> Value {
    let states = store.member_states().await;
    let newest = states.values().flatten().map(|state| state.revision).max().unwrap_or_default();
    let (versions, leader) = (store.member_versions(), store.reported_leader());
    let (mut members, lags) = (store.members(), store.standby_lags());
    members.dyn_sort_by(|a, b| a.name.cmp(&b.name));
    let row = |member: &raft::request::Member| {
        // Skip a member that was added while the others were queried.
        let state = states.get(&member.id)?;
        let build = versions.iter().find(|version| version.id == member.id)?.build.as_ref();
        let role = match leader {
            _ if member.is_standby() => "standby",
            _ if member.is_learner => "learner",
            Some(leader) if leader == member.id => "leader",
            _ => "follower",
        };
        Some(json!({
            "id": id(member.id),
            "name": text(member.name.as_bytes()),
            "role": role,
            "version": build.map(|build| text(build.release().as_bytes())),
            "state": state.ok(),
            "dates": state.ok().and_then(|state| state.dates),
            "lag_revisions": state.ok().map(|state| newest - state.revision),
            "lag_seconds": lags.get(&member.id).map(std::time::Duration::as_secs_f64),
            "missing": state.err().map(|error| error.to_string()),
        }))
    };
    members.iter().filter_map(row).collect()
}

fn quota(usage: &QuotaUsage) -> Value {
    let quota = &usage.quota;
    json!({
        "prefix": text(quota.prefix.as_bytes()),
        "bytes": usage.bytes,
        "keys": usage.keys,
        "exact": usage.is_exact,
        "soft_bytes": quota.soft_bytes,
        "hard_bytes": quota.hard_bytes,
        "soft_keys": quota.soft_keys,
        "hard_keys": quota.hard_keys,
    })
}

/// A quota's highest ratio of usage to limit, over all its limits; 0 if it has no limits.
fn fullness(QuotaUsage { quota, bytes, keys, .. }: &QuotaUsage) -> f64 {
    [(bytes, quota.soft_bytes), (bytes, quota.hard_bytes), (keys, quota.soft_keys), (keys, quota.hard_keys)]
        .into_iter()
        .filter_map(|(used, limit)| Some(*used as f64 / limit?.max(1) as f64))
        .fold(0.0, f64::max)
}

fn id(id: u64) -> String {
    format!("{id:x}")
}

/// Truncates `bytes` and escapes them, so that no control or direction character gets into the page.
fn text(bytes: &[u8]) -> String {
    match bytes.split_at_checked(TEXT_BYTES_MAX) {
        Some((start, [_, ..])) => readable(printable(start)) + "...",
        _ => readable(printable(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_printable_and_bounded() {
        assert_eq!(text("a\x1b[2J\u{202e}".as_bytes()), r"a\x1b[2J\xe2\x80\xae");
        assert_eq!(text(&[b'k'; TEXT_BYTES_MAX]), "k".repeat(TEXT_BYTES_MAX));
        assert_eq!(text(&[b'k'; TEXT_BYTES_MAX + 1]), "k".repeat(TEXT_BYTES_MAX) + "...");
    }
}
