//! Formats the report of `keelson salvage` as text or as JSON. Keys are escaped in both.

use std::path::Path;

use bytes::Bytes;
use engine::KeyRange;
use raft::Salvaged;
use serde_json::json;

use crate::protocol::space::readable;

/// Formats the salvage report. The long lists come first, so that the causes and the summary stay on the
/// screen.
pub(super) fn text(report: &Salvaged, directory: &Path) -> String {
    let escape = |key: &Bytes| readable(escape(key));
    let range = |keys: &KeyRange| match &keys.end {
        Some(end) => format!("[\"{}\", \"{}\")", escape(&keys.start), escape(end)),
        None => format!("[\"{}\", end)", escape(&keys.start)),
    };
    let mut lines = Vec::new();
    lines.extend(report.possibly_stale.iter().map(|key| format!("possibly stale: {}", escape(key))));
    lines.extend(report.lost_values.iter().map(|key| format!("lost value, key left out: {}", escape(key))));
    for id in &report.lost_leases {
        lines.push(format!("lost lease: {id:016x}, granted again for {} s", Salvaged::LOST_LEASE_SECONDS));
    }
    for (table, keys) in &report.lost_index {
        let table = table.as_deref().unwrap_or("the manifest's list of tables");
        lines.push(format!("lost index: {table}; keys in {} may be missing", range(keys)));
    }
    for (group, lost) in &report.lost_entries {
        let (first, last) = (lost.start(), lost.end());
        let of = if *group == 0 { String::new() } else { format!(" of group {group}") };
        lines.push(format!("lost log entries: {first} to {last}{of}; their writes are missing"));
    }
    if report.is_log_end_unknown {
        lines.push("unknown end of the log: any number of later writes may be missing".to_owned());
    }
    if let Some(set) = report.set {
        lines.push(format!(
            "this member stored only the keys of replica set {set}; salvage the other sets separately"
        ));
    }
    lines.extend(report.other_sets.iter().map(|keys| format!("in another replica set: {}", range(keys))));
    if report.is_state_incomplete {
        let loss = if report.is_state_lost { "may be lost" } else { "may lack later changes" };
        let state = if report.is_auth_enabled { "enabled" } else { "DISABLED" };
        lines.push(format!(
            "WARNING: the authentication state {loss}. Authentication is {state} in the new directory; check users, roles, \
             passwords and policies before clients connect"
        ));
    }
    let Salvaged { keys, leases, users, roles, revision, .. } = report;
    lines.push(format!(
        "salvaged {keys} keys, {leases} leases, {users} users and {roles} roles at revision {revision} into {}",
        directory.display()
    ));
    lines.push(if report.is_complete() {
        "none of this member's data is missing".to_owned()
    } else {
        let (lost, stale) = (report.lost_values.len(), report.possibly_stale.len());
        format!("the result is incomplete, as listed above; {lost} values are lost, and {stale} keys are possibly stale")
    });
    lines.join("\n") + "\n"
}

pub(super) fn json(report: &Salvaged) -> String {
    let range = |keys: &KeyRange| json!({"start": escape(&keys.start), "end": keys.end.as_ref().map(escape)});
    let index = report.lost_index.iter().map(|(table, keys)| json!({"table": table, "keys": range(keys)}));
    let entries = report.lost_entries.iter();
    let entries =
        entries.map(|(group, lost)| json!({"group": group, "first": lost.start(), "last": lost.end()}));
    let auth = match (report.is_state_lost, report.is_state_incomplete) {
        (true, _) => "lost",
        (false, true) => "possibly_stale",
        (false, false) => "intact",
    };
    let report = json!({
        "complete": report.is_complete(),
        "revision": report.revision,
        "keys": report.keys,
        "leases": report.leases,
        "auth": {"state": auth, "enabled": report.is_auth_enabled, "users": report.users, "roles": report.roles},
        "lost_values": Vec::from_iter(report.lost_values.iter().map(escape)),
        "possibly_stale": Vec::from_iter(report.possibly_stale.iter().map(escape)),
        "lost_index": Vec::from_iter(index),
        "lost_entries": Vec::from_iter(entries),
        "log_end_unknown": report.is_log_end_unknown,
        "lost_leases": Vec::from_iter(report.lost_leases.iter().map(|id| format!("{id:016x}"))),
        "replica_set": report.set,
        "other_sets": Vec::from_iter(report.other_sets.iter().map(range)),
    });
    format!("{report:#}\n")
}

fn escape(key: &Bytes) -> String {
    key.escape_ascii().to_string()
}
