//! Prints the key ranges and the range reconciler's planned actions for `keelson ranges`, as a table or as
//! JSON. Keys are escaped.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::commands::bytes;
use crate::commands::table::table;
use crate::protocol::pb::keelsonpb::{MeasuredRange, OwnedRange, RangePlanResponse, RangeStatsResponse};
use crate::protocol::space::readable;

/// Formats the ranges with the groups that own them.
pub(super) fn owners(ranges: &[OwnedRange], as_json: bool) -> String {
    if as_json {
        return ranges.iter().map(|range| format!("{}\n", fields(range))).collect();
    }
    table(["FROM", "TO", "GROUP", "KEYS"], ranges.iter().map(columns))
}

/// Formats the ranges with their size and load.
pub(super) fn stats(stats: &RangeStatsResponse, as_json: bool) -> String {
    let rate = |rate: u64| stats.load_measured.then_some(rate);
    let owned = |measured: &MeasuredRange| measured.range.clone().unwrap_or_default();
    if as_json {
        let line = |measured: &MeasuredRange| {
            let mut line = fields(&owned(measured));
            line["bytes"] = measured.bytes.into();
            line["writes_per_second"] = rate(measured.writes_per_second).into();
            line["write_bytes_per_second"] = rate(measured.write_bytes_per_second).into();
            line["automatic"] = measured.automatic.into();
            line["pinned_to"] = measured.pinned_to.into();
            format!("{line}\n")
        };
        return stats.ranges.iter().map(line).collect();
    }
    let row = |measured: &MeasuredRange| {
        let [from, to, group, keys] = columns(&owned(measured));
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        [
            from,
            to,
            group,
            keys,
            bytes(measured.bytes),
            or_dash(rate(measured.writes_per_second).map(|writes| writes.to_string())),
            or_dash(rate(measured.write_bytes_per_second).map(bytes)),
            if measured.automatic { "automatic" } else { "fixed" }.to_owned(),
            or_dash(measured.pinned_to.map(|group| group.to_string())),
        ]
    };
    let head = ["FROM", "TO", "GROUP", "KEYS", "SIZE", "WRITES/S", "WRITTEN/S", "BOUNDARY", "PIN"];
    table(head, stats.ranges.iter().map(row))
}

pub(super) fn plan(plan: &RangePlanResponse, as_json: bool) -> String {
    let inactive = Some(&plan.inactive).filter(|reason| !reason.is_empty());
    if as_json {
        let actions = plan.actions.iter().map(|planned| {
            json!({"kind": planned.kind, "description": planned.description, "reason": planned.reason})
        });
        let actions: Vec<Value> = actions.collect();
        return format!("{}\n", json!({"inactive": inactive, "actions": actions, "notes": plan.notes}));
    }
    let mut lines = Vec::from_iter(inactive.map(|reason| format!("Inactive: {reason}")));
    lines.extend(plan.actions.iter().map(|planned| format!("{}\n  {}", planned.description, planned.reason)));
    if plan.actions.is_empty() {
        lines.push("No actions.".to_owned());
    }
    lines.extend(plan.notes.iter().map(|note| format!("Note: {note}")));
    lines.join("\n") + "\n"
}

fn columns(range: &OwnedRange) -> [String; 4] {
    let key =
        |key: &Bytes, empty: &str| if key.is_empty() { empty.to_owned() } else { readable(escaped(key)) };
    let (from, to) = (key(&range.key, "the beginning"), key(&range.range_end, "the end"));
    [from, to, range.group.to_string(), range.keys.to_string()]
}

fn fields(OwnedRange { key, range_end, group, keys }: &OwnedRange) -> Value {
    json!({"key": escaped(key), "range_end": escaped(range_end), "group": group, "keys": keys})
}

fn escaped(key: &Bytes) -> String {
    key.escape_ascii().to_string()
}
