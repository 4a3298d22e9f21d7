//! `keelson check DIR`: verifies a whole data directory, and reports corruption by file and offset. It also
//! lists keys whose lease does not exist.

use std::fmt::Write as _;
use std::io::{IsTerminal as _, Write as _};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use engine::check::{Damage, Progress, Report};
use engine::disk::{Disk, ShadowDisk};
use raft::Identity;
use raft::sets::SetId;
use serde_json::json;

use crate::protocol::space::{printable, readable};

/// Checks the directory. Returns the report, and whether the directory is intact.
///
/// # Errors
/// [`engine::Error`] if it is not a data directory, is in use, or cannot be read.
pub(super) fn run(directory: &Path, json: bool) -> engine::Result<(String, bool)> {
    let disk = super::open(directory)?;
    if let Some(report) = super::format1::report(&disk, json)? {
        return Ok(report);
    }
    let mut teller = Teller { terminal: std::io::stderr().is_terminal(), told: None };
    let mut report = engine::check::check(&disk, &mut |progress| teller.tell(&progress))?;
    teller.end();
    let mut set = None;
    match Identity::load(&*disk) {
        Ok(Some(identity)) => {
            // The report already names what keeps the state from being read.
            let state = engine::check::inspect(&disk).ok().and_then(|inventory| inventory.state);
            set = raft::partial_set(&identity, state.as_deref());
        }
        Ok(None) => report
            .damages
            .push(identity("the file is missing; it holds the member and cluster IDs".to_owned())),
        Err(error) => {
            report.damages.push(match disk.open("IDENTITY").and_then(|file| file.read_at(0, &mut [0])) {
                Err(cause) if cause.kind() != std::io::ErrorKind::UnexpectedEof => {
                    engine::Error::io("IDENTITY", &cause).into()
                }
                _ => identity(error.to_string()),
            })
        }
    }
    report.damages.extend(raft::check_member_files(&*disk).into_iter().map(Damage::from));
    let whole = report.damages.is_empty();
    let orphans = if whole { keys_without_lease(&disk)? } else { Vec::new() };
    let text = if json {
        as_json(&report, set, &orphans)
    } else {
        super::inspect::set_line(set) + &orphan_lines(&orphans) + &for_people(&report)
    };
    Ok((text, whole))
}

/// The keys whose lease does not exist, each with the lease ID. Writes made while opening the store stay in
/// memory, so the directory is not modified.
fn keys_without_lease(disk: &Arc<dyn Disk>) -> engine::Result<Vec<(Bytes, i64)>> {
    let failed = |error| engine::Error::io("data directory", &error);
    let names = disk.list().map_err(failed)?.into_iter().filter(|name| engine::is_store_file(name));
    let files = names.map(|name| disk.open(&name).map(|file| (name, file)));
    let shadow = files.collect::<std::io::Result<Vec<_>>>().and_then(ShadowDisk::new).map_err(failed)?;
    let options = crate::recover::offline_options(&engine::Options::default());
    raft::Archive::keys_without_lease(Arc::new(shadow), options)
        .map_err(|error| engine::Error::refused(format!("failed to read the leases: {error}")))
}

fn orphan_lines(orphans: &[(Bytes, i64)]) -> String {
    let mut text = String::new();
    for (key, lease) in orphans {
        let _ = writeln!(text, "key without a lease: {} (lease {lease:016x})", readable(printable(key)));
    }
    if !orphans.is_empty() {
        text += "warning: these keys never expire, because their lease does not exist; delete them with `etcdctl del`\n";
    }
    text
}

fn identity(reason: String) -> Damage {
    Damage::new("IDENTITY", 0, reason)
}

/// Prints the progress of a check to stderr: in place on a terminal, otherwise a line for every 10%.
struct Teller {
    terminal: bool,
    /// The last reported stage and progress: in percent on a terminal, otherwise in tenths.
    told: Option<(&'static str, u64)>,
}

impl Teller {
    fn tell(&mut self, progress: &Progress<'_>) {
        let share = progress.done * 100 / progress.total.max(1);
        let step = if self.terminal { share } else { share / 10 };
        if self.told == Some((progress.stage, step)) {
            return;
        }
        self.told = Some((progress.stage, step));
        let text = format!("checking {}: {share} % ({})", progress.stage, progress.file);
        // Progress is dropped if stderr is closed.
        let _ = if self.terminal {
            write!(std::io::stderr(), "\r\x1b[K{text}")
        } else {
            writeln!(std::io::stderr(), "{text}")
        };
    }

    fn end(&self) {
        if self.terminal && self.told.is_some() {
            let _ = write!(std::io::stderr(), "\r\x1b[K");
        }
    }
}

fn for_people(report: &Report) -> String {
    let mut text = String::new();
    for damage in &report.damages {
        // Writing to a String cannot fail; as below.
        let _ = writeln!(text, "{}: {damage}", if damage.is_io_error() { "unreadable" } else { "corrupt" });
    }
    let Report { segments, frames, records, tables, versions, keys, values, revision, compacted, .. } =
        report;
    let _ = writeln!(
        text,
        "log: {segments} segments, {frames} frames, {records} records\n\
         index: {tables} tables, {versions} versions, {keys} keys, {values} values in the log\n\
         tables hold revision {revision}, compacted at {compacted}; {} read",
        super::bytes(report.bytes)
    );
    let _ = match report.damages.iter().filter(|damage| !damage.is_io_error()).count() {
        0 if !report.damages.is_empty() => {
            writeln!(text, "the check is incomplete: some files could not be read")
        }
        0 => writeln!(text, "no corruption found"),
        1 => writeln!(text, "corruption found in 1 location"),
        count => writeln!(text, "corruption found in {count} locations"),
    };
    text
}

fn as_json(report: &Report, set: Option<SetId>, orphans: &[(Bytes, i64)]) -> String {
    let damages: Vec<_> = report
        .damages
        .iter()
        .map(|damage| json!({"file": damage.file, "offset": damage.offset, "reason": damage.reason, "io_error": damage.is_io_error()}))
        .collect();
    let mut value = json!({
        "whole": damages.is_empty(),
        "damages": damages,
        "segments": report.segments,
        "frames": report.frames,
        "records": report.records,
        "tables": report.tables,
        "versions": report.versions,
        "keys": report.keys,
        "values": report.values,
        "revision": report.revision,
        "compacted": report.compacted,
        "bytes": report.bytes,
        "keys_without_lease": Vec::from_iter(orphans.iter().map(|(key, lease)| json!({"key": printable(key), "lease": format!("{lease:016x}")}))),
    });
    if let Some(set) = set {
        value["replica_set"] = set.into();
    }
    format!("{value:#}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_names_what_is_damaged() {
        let mut report = Report { segments: 2, bytes: 4096, ..Report::default() };
        assert!(for_people(&report).ends_with("4.0 KiB read\nno corruption found\n"));
        report
            .damages
            .push(engine::Error::io("00000002.tab", &std::io::ErrorKind::PermissionDenied.into()).into());
        assert!(
            for_people(&report).starts_with("unreadable: 00000002.tab")
                && !for_people(&report).contains("corrupt")
        );
        report.damages.clear();
        report.damages.push(Damage::new("00000001.seg", 77, "frame"));
        let text = for_people(&report);
        assert!(text.starts_with("corrupt: 00000001.seg at offset 77: frame\nlog: 2 segments"), "{text}");
        let value: serde_json::Value = serde_json::from_str(&as_json(&report, None, &[])).unwrap();
        assert_eq!((&value["whole"], &value["damages"][0]["offset"]), (&json!(false), &json!(77)));
    }
}
