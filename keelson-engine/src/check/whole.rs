//! Runs the full offline check of a store: its log, runs, tables and versions. Corruption in one stage is
//! reported, and the later stages still run.

use std::sync::Arc;

use super::sums::SumsWalk;
use super::{Damage, Progress};
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::file_names::is_data_file;
use crate::log::verify::{self, SegmentFiles};
use crate::log::{LogCheckpoint, LogContent};
use crate::manifest::{CURRENT, Manifest, State};
use crate::run::{Run, RunScan, Runs};
use crate::table::levels::Levels;
use crate::table::reader::{Table, new_cache};
use crate::table::verify::Verification;
use crate::table::writer::file_name;
use crate::types::Pointer;

/// Bytes read between two reports of progress.
const STEP_BYTES: u64 = 4 << 20;
/// Number of values per verification batch. Batching lets adjacent values be read in file order.
const VALUES_AT_ONCE: usize = 256 << 10;

/// The result of an offline check.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// All corruption found. The store may still open, and its intact data may still be readable.
    pub damages: Vec<Damage>,
    /// Number of live log segments.
    pub segments: u64,
    /// Number of frames in the live log segments.
    pub frames: u64,
    /// Number of records in the live log segments.
    pub records: u64,
    /// Number of runs: files of values that were moved out of the log.
    pub runs: u64,
    /// Number of tables in the index.
    pub tables: u64,
    /// Number of versions in the tables.
    pub versions: u64,
    /// Number of live user keys in the tables.
    pub keys: u64,
    /// Number of values in the log and in runs that the tables' versions point to.
    pub values: u64,
    /// Revision up to which the tables are complete.
    pub revision: i64,
    /// Compaction revision.
    pub compacted: i64,
    /// Bytes read, excluding values.
    pub bytes: u64,
}

/// Reads and verifies the entire store in `disk`. Writes nothing. Memory use is bounded, except for the
/// tables' indexes.
///
/// # Errors
/// [`Error::Refused`] if there is no store, or one of another format; [`Error::Io`] if the directory or the
/// manifest cannot be read. Corruption and other failed reads are in the report.
pub fn check(disk: &Arc<dyn Disk>, progress: &mut dyn FnMut(Progress<'_>)) -> Result<Report> {
    let names = disk.list().map_err(|source| Error::io("data directory", &source))?;
    let mut report = Report::default();
    let manifest = match Manifest::open(Arc::clone(disk), &names) {
        Ok(Some(manifest)) => Some(manifest),
        Ok(None) if names.iter().any(|name| is_data_file(name)) => {
            let reason = "file is missing, but tables or segments exist".to_owned();
            report.damages.push(Damage::new(CURRENT, 0, reason));
            None
        }
        Ok(None) => return Err(Error::refused("no store in this directory: CURRENT is missing".to_owned())),
        Err(error @ (Error::Refused(_) | Error::Io { .. })) => return Err(error),
        Err(error) => {
            report.damages.push(error.into());
            None
        }
    };
    let state = manifest.as_ref().map(|manifest| manifest.state().clone());
    let checkpoint = state.as_ref().and_then(|state| state.log.as_ref()).and_then(|bytes| {
        let decoded = LogCheckpoint::decode(bytes);
        if decoded.is_none() {
            let reason = "failed to decode log checkpoint".to_owned();
            let file = manifest.as_ref().map(Manifest::name).unwrap_or_default();
            report.damages.push(Damage::new(file, 0, reason));
        }
        decoded
    });
    let (log, files) = check_log(&**disk, checkpoint.as_ref(), &mut report, progress)?;
    // A corrupt log has no known end to compare with.
    if let Some(manifest) = manifest.as_ref().filter(|_| report.damages.is_empty()) {
        let checked = crate::mixture::check(&**disk, &names, manifest, checkpoint.as_ref());
        report.damages.extend(checked.err().map(Damage::from));
    }
    if let Some(state) = &state {
        check_boundary(state, &log, &mut report);
        let runs = check_runs(&**disk, state, &mut report, progress)?;
        // A run that cannot be opened is reported already.
        let readable = state.dictionaries.iter().filter(|record| runs.get(record.run).is_ok());
        for damage in readable.filter_map(|record| record.load(&runs).err()).map(Damage::from) {
            // The scan of its run has found the same block.
            report.damages.retain(|found| (&found.file, found.offset) != (&damage.file, damage.offset));
            report.damages.push(damage);
        }
        check_tables(&**disk, state, &(files, runs), &mut report, progress)?;
    }
    Ok(report)
}

fn check_log(
    disk: &dyn Disk,
    checkpoint: Option<&LogCheckpoint>,
    report: &mut Report,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<(LogContent, SegmentFiles)> {
    let mut found = Vec::new();
    let mut tell = |done, total, file: &str| progress(Progress { stage: "log", file, done, total });
    let (log, files) = verify::verify(disk, checkpoint, &mut tell, &mut found)?;
    report.damages.extend(found.into_iter().map(Damage::from));
    report.segments = log.segments.len() as u64;
    report.frames = log.segments.iter().map(|segment| segment.frames).sum();
    report.records = log.segments.iter().map(|segment| segment.records).sum();
    report.bytes = log.segments.iter().map(|segment| segment.used_bytes).sum();
    Ok((log, files))
}

/// Checks that the log reaches the tables' applied position, from which startup replays it.
fn check_boundary(state: &State, log: &LogContent, report: &mut Report) {
    report.revision = state.applied.revision;
    report.compacted = state.compacted;
    for (group, bounds) in &log.groups {
        let applied = state.applied.groups.get(group).copied().unwrap_or(0);
        if bounds.last.1 < applied {
            report.damages.push(Damage::new(
                log.segments.last().map(|segment| segment.file.clone()).unwrap_or_default(),
                log.segments.last().map_or(0, |segment| segment.used_bytes),
                format!(
                    "the log of group {group} ends at entry {}, but the tables cover entries up to \
                     {applied}",
                    bounds.last.1
                ),
            ));
        }
    }
}

/// Verifies all runs, and returns those that can be opened.
fn check_runs(
    disk: &dyn Disk,
    state: &State,
    report: &mut Report,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<Runs> {
    let runs = Runs::default();
    let total = state.runs.iter().map(|run| run.len).sum();
    report.runs = state.runs.len() as u64;
    let mut done = 0;
    for record in &state.runs {
        let file = crate::run::file_name(record.uid);
        progress(Progress { stage: "runs", file: &file, done, total });
        let opened =
            Run::open(disk, *record).and_then(|run| Ok((run, RunScan::new(Run::open(disk, *record)?)?)));
        match opened {
            Err(error @ Error::Refused(_)) => return Err(error),
            Err(error) => report.damages.push(error.into()),
            Ok((run, mut scan)) => {
                let mut found = Vec::new();
                while !scan.step(STEP_BYTES, &mut found) {
                    progress(Progress { stage: "runs", file: &file, done: done + scan.position(), total });
                }
                report.damages.extend(found.into_iter().map(Damage::from));
                runs.add([run]);
            }
        }
        done += record.len;
    }
    report.bytes += done;
    Ok(runs)
}

fn check_tables(
    disk: &dyn Disk,
    state: &State,
    files: &(SegmentFiles, Runs),
    report: &mut Report,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<()> {
    let total = state.tables.iter().map(|table| table.len).sum();
    let (mut done, mut whole) = (0, Vec::new());
    report.tables = state.tables.len() as u64;
    for record in &state.tables {
        let name = file_name(record.uid);
        let before = report.damages.len();
        progress(Progress { stage: "tables", file: &name, done, total });
        match Table::open(disk, *record, new_cache(0)) {
            Err(error @ Error::Refused(_)) => return Err(error),
            Err(error) => report.damages.push(error.into()),
            Ok(table) => {
                let table = Arc::new(table);
                let is_missing =
                    |id: &&u32| **id != 0 && state.dictionaries.iter().all(|kept| kept.id != **id);
                for id in table.footer().dictionaries.iter().filter(is_missing) {
                    let reason = format!("referenced dictionary {id} is missing");
                    report.damages.push(Damage::new(name.clone(), 0, reason));
                }
                check_blocks(&table, report, &mut |position| {
                    progress(Progress { stage: "tables", file: &name, done: done + position, total });
                });
                if report.damages.len() == before {
                    whole.push(table);
                }
            }
        }
        done += record.len;
    }
    report.bytes += done;
    let complete = whole.len() == state.tables.len();
    check_versions(whole, complete, state.compacted, files, report, progress)
}

fn check_blocks(table: &Arc<Table>, report: &mut Report, tell: &mut dyn FnMut(u64)) {
    let mut verification = Verification::new(Arc::clone(table));
    loop {
        let mut found = Vec::new();
        let step = verification.step(STEP_BYTES, &mut found);
        report.damages.extend(found.into_iter().map(Damage::from));
        match step {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => report.damages.push(error.into()),
        }
        tell(verification.position());
    }
}

/// Verifies weights and values. Weights are checked only if the tables are `complete`, since their sums are
/// wrong otherwise.
fn check_versions(
    tables: Vec<Arc<Table>>,
    complete: bool,
    compacted: i64,
    files: &(SegmentFiles, Runs),
    report: &mut Report,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<()> {
    let total: u64 = tables.iter().map(|table| table.footer().sums.versions).sum();
    let levels = match Levels::new(tables) {
        Ok(levels) => levels,
        Err(table) => {
            let file = file_name(table.record().uid);
            let reason = "key range overlaps another table of its level".to_owned();
            report.damages.push(Damage::new(file, 0, reason));
            return Ok(());
        }
    };
    let mut walk = SumsWalk::new(levels, compacted)?;
    let mut pointers = Vec::new();
    loop {
        let mut found = Vec::new();
        let step = walk.step(STEP_BYTES, &mut found, |pointer| pointers.push(pointer));
        if complete {
            report.damages.extend(found);
        }
        let ended = step.unwrap_or_else(|error| {
            report.damages.push(error.into());
            true
        });
        if ended || pointers.len() >= VALUES_AT_ONCE {
            let mut found = Vec::new();
            report.values += pointers.len() as u64;
            let (mut in_log, in_runs): (Vec<_>, Vec<_>) =
                pointers.drain(..).partition(|pointer: &Pointer| pointer.file.as_run().is_none());
            files.0.verify_values(&mut in_log, &mut found);
            // A run that cannot be read is reported already.
            let is_unreadable = |uid| {
                report.damages.iter().any(|it| it.is_io_error() && it.file == crate::run::file_name(uid))
            };
            let in_runs = in_runs.iter().filter(|pointer| !pointer.file.as_run().is_some_and(is_unreadable));
            found.extend(in_runs.filter_map(|pointer| files.1.value(pointer).err()));
            report.damages.extend(found.into_iter().map(Damage::from));
        }
        let done = walk.versions_seen;
        progress(Progress { stage: "versions", file: "all tables", done, total });
        if ended {
            (report.versions, report.keys) = (walk.versions_seen, walk.keys);
            return Ok(());
        }
    }
}
