//! `keelson inspect DIR`: summarizes a data directory, from the parts that a member reads at startup.

use std::fmt::Write as _;
use std::path::Path;

use bytes::Bytes;
use engine::FileId;
use engine::check::{DictionaryContent, Inventory};
use raft::Identity;
use raft::sets::SetId;
use serde_json::{Value, json};

use super::bytes;
use crate::protocol::space::readable;

/// Inspects the directory. Returns the report, and whether everything was readable.
///
/// # Errors
/// [`engine::Error`] if it is not a data directory, is in use, or its manifest is corrupt.
pub(super) fn run(directory: &Path, json: bool) -> engine::Result<(String, bool)> {
    let disk = super::open(directory)?;
    if let Some(report) = super::format1::report(&disk, json)? {
        return Ok(report);
    }
    let inventory = engine::check::inspect(&disk)?;
    let identity = Identity::load(&*disk).map_err(|error| error.to_string());
    let whole = inventory.damages.is_empty() && identity.is_ok();
    let format = if json { as_json } else { for_people };
    let text = format(&inventory, &engine::check::dictionaries(&disk)?, &identity);
    Ok((text, whole))
}

/// A line that names the replica set, if the directory has only that set's keys.
pub(super) fn set_line(set: Option<SetId>) -> String {
    set.map_or_else(String::new, |set| {
        format!("replica set {set}: this directory has only that set's keys\n")
    })
}

fn partial_set(inventory: &Inventory, identity: &Who) -> Option<SetId> {
    raft::partial_set(identity.as_ref().ok()?.as_ref()?, inventory.state.as_deref())
}

type Who = Result<Option<Identity>, String>;

fn for_people(inventory: &Inventory, dictionaries: &[DictionaryContent], identity: &Who) -> String {
    let mut text = String::new();
    // Writing to a String cannot fail; as below.
    let _ = match identity {
        Ok(Some(who)) => {
            let (origin, version) = (&who.origin, who.format_version());
            writeln!(
                text,
                "member {:x} of cluster {:x}, format version {version}",
                origin.member_id, origin.cluster_id
            )
        }
        Ok(None) => writeln!(text, "no IDENTITY file: member and cluster IDs are unknown"),
        Err(reason) => writeln!(text, "corrupt: {reason}"),
    };
    text += &set_line(partial_set(inventory, identity));
    for damage in &inventory.damages {
        let _ = writeln!(text, "corrupt: {damage}");
    }
    let _ = writeln!(
        text,
        "{}: tables hold revision {}, compacted at {}, next table {}",
        inventory.manifest, inventory.applied.revision, inventory.compacted, inventory.next_table
    );
    for (group, bounds) in &inventory.log.groups {
        let applied = inventory.applied.groups.get(group).copied().unwrap_or(0);
        let name = if inventory.log.groups.len() > 1 { format!("group {group}") } else { "raft".to_owned() };
        let _ = writeln!(
            text,
            "{name}: last log index {} (term {}), purged up to {}, flushed up to {applied}",
            bounds.last.1, bounds.last.0, bounds.purged.1
        );
    }
    let _ = writeln!(text, "\ntables, newest level first");
    for table in &inventory.tables {
        let _ = writeln!(
            text,
            "  {} {:>10}  level {}, {} versions of {} keys, revisions {} to {}, {} to {}, values in {} files",
            table.file,
            bytes(table.bytes),
            table.level,
            table.versions,
            table.keys,
            table.revisions.0,
            table.revisions.1,
            key(&table.keys_between.0),
            key(&table.keys_between.1),
            table.files.len()
        );
    }
    let _ = writeln!(text, "\nsegments, oldest first");
    for segment in &inventory.log.segments {
        let _ = writeln!(
            text,
            "  {} {:>10}  uid {}, {} referenced",
            segment.file,
            bytes(segment.used_bytes),
            segment.uid,
            bytes(pointed_to(inventory, FileId::segment(segment.uid)))
        );
    }
    if !inventory.runs.is_empty() {
        let _ = writeln!(text, "\nruns (values moved out of segments, and dictionaries), oldest first");
    }
    for run in &inventory.runs {
        let content = match dictionaries.iter().find(|dictionary| dictionary.run == run.uid) {
            None => format!("{} referenced", bytes(pointed_to(inventory, FileId::run(run.uid)))),
            Some(DictionaryContent { id, prefix, is_retired, .. }) => {
                let prefix = prefix.as_ref().map_or("an unknown prefix (corrupt)".to_owned(), key);
                format!("dictionary {id} for {prefix}{}", if *is_retired { ", retired" } else { "" })
            }
        };
        let _ = writeln!(text, "  {} {:>10}  {content}", run.file, bytes(run.bytes));
    }
    for (file, len) in &inventory.log.free {
        let _ = writeln!(text, "  {file} {:>10}  free", bytes(*len));
    }
    for file in &inventory.others {
        let _ = writeln!(text, "  {file}  unreferenced");
    }
    text
}

/// Total size in bytes of the values in `file` that any table references.
fn pointed_to(inventory: &Inventory, file: FileId) -> u64 {
    let of_table = |table: &engine::check::TableContent| -> u64 {
        table.files.iter().filter(|(of, _)| *of == file).map(|(_, bytes)| bytes).sum()
    };
    inventory.tables.iter().map(of_table).sum()
}

/// A key for display: escaped, and truncated if it is long.
fn key(key: &Bytes) -> String {
    let shown = &key[..key.len().min(48)];
    let dots = if shown.len() < key.len() { "..." } else { "" };
    format!("\"{}{dots}\"", readable(shown.escape_ascii()))
}

fn as_json(inventory: &Inventory, dictionaries: &[DictionaryContent], identity: &Who) -> String {
    let who = match identity {
        Ok(Some(who)) => {
            json!({"cluster_id": who.origin.cluster_id, "member_id": who.origin.member_id, "format_version": who.format_version().number()})
        }
        Ok(None) => Value::Null,
        Err(reason) => json!({"damaged": reason}),
    };
    let state = inventory
        .state
        .as_ref()
        .map(|state| serde_json::from_slice(state).unwrap_or_else(|_| json!({"bytes": state.len()})));
    let damages: Vec<_> = inventory
        .damages
        .iter()
        .map(|damage| json!({"file": damage.file, "offset": damage.offset, "reason": damage.reason}))
        .collect();
    let mut value = json!({
        "identity": who,
        "manifest": inventory.manifest,
        "next_table": inventory.next_table,
        "compacted": inventory.compacted,
        "revision": inventory.applied.revision,
        "applied": inventory.applied.groups,
        "state": state,
        "tables": tables(inventory),
        "segments": segments(inventory),
        "runs": inventory.runs.iter().map(|run| json!({
            "file": run.file,
            "uid": run.uid,
            "bytes": run.bytes,
            "live": pointed_to(inventory, FileId::run(run.uid)),
        })).collect::<Vec<_>>(),
        "dictionaries": dictionaries.iter().map(|dictionary| json!({
            "id": dictionary.id,
            "run": dictionary.run,
            "prefix": dictionary.prefix.as_ref().map(|prefix| prefix.escape_ascii().to_string()),
            "retired": dictionary.is_retired,
        })).collect::<Vec<_>>(),
        "free": inventory.log.free.iter().map(|(file, len)| json!({"file": file, "bytes": len})).collect::<Vec<_>>(),
        "groups": groups(inventory),
        "noted_frame": inventory.log.noted_seq,
        "left_over": inventory.others,
        "damages": damages,
    });
    if let Some(set) = partial_set(inventory, identity) {
        value["replica_set"] = set.into();
    }
    format!("{value:#}\n")
}

fn tables(inventory: &Inventory) -> Vec<Value> {
    let one = |table: &engine::check::TableContent| {
        json!({
            "file": table.file,
            "uid": table.uid,
            "bytes": table.bytes,
            "keys": table.keys,
            "versions": table.versions,
            "weight": table.weight,
            "value_bytes": table.value_bytes,
            "revision_min": table.revisions.0,
            "revision_max": table.revisions.1,
            "compacted": table.compacted,
            "first_key": table.keys_between.0.escape_ascii().to_string(),
            "last_key": table.keys_between.1.escape_ascii().to_string(),
            "level": table.level,
            "files": table.files.iter().map(|(file, bytes)| match file.as_run() {
                Some(uid) => json!({"run": uid, "bytes": bytes}),
                None => json!({"segment": file.as_segment(), "bytes": bytes}),
            }).collect::<Vec<_>>(),
            "applied": table.applied.groups,
        })
    };
    inventory.tables.iter().map(one).collect()
}

fn segments(inventory: &Inventory) -> Vec<Value> {
    let one = |segment: &engine::log::SegmentContent| {
        json!({
            "file": segment.file,
            "uid": segment.uid,
            "bytes": segment.file_bytes,
            "used_bytes": segment.used_bytes,
            "pointed_to_bytes": pointed_to(inventory, FileId::segment(segment.uid)),
        })
    };
    inventory.log.segments.iter().map(one).collect()
}

fn groups(inventory: &Inventory) -> Vec<Value> {
    let one = |(group, bounds): &(u32, engine::log::Bounds)| json!({"group": group, "term": bounds.last.0, "last": bounds.last.1, "purged": bounds.purged.1});
    inventory.log.groups.iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_shown_escaped_and_cut() {
        for (given, want) in [
            (Bytes::from_static(b"/a\0"), "\"/a\\x00\"".to_owned()),
            (Bytes::from(vec![b'x'; 60]), format!("\"{}...\"", "x".repeat(48))),
        ] {
            assert_eq!(key(&given), want);
        }
    }

    #[test]
    fn both_forms_tell_the_same_store() {
        let mut inventory = Inventory { manifest: "MANIFEST-00000003".to_owned(), ..Inventory::default() };
        inventory.applied.revision = 41;
        let who = Ok(Some(Identity::new(
            raft::Origin::alone(1, raft::request::Member { id: 0xab, ..Default::default() }),
            5,
        )));
        let text = for_people(&inventory, &[], &who);
        assert!(
            text.starts_with(
                "member ab of cluster 1, format version 10\nMANIFEST-00000003: tables hold revision 41"
            ),
            "{text}"
        );
        let value: Value = serde_json::from_str(&as_json(&inventory, &[], &who)).unwrap();
        assert_eq!((&value["revision"], &value["identity"]["member_id"]), (&json!(41), &json!(0xab)));
    }
}
