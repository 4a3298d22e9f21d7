//! The scrub: reads every file that startup needs, in bounded steps, so that corruption is found while peers
//! can still repair it.
//!
//! One pass (a ROUND) reads `CURRENT`, the manifest and `LOG-END`; then the segments' durable frames; then
//! runs and tables, block by block. It opens each file by name and bypasses the page cache, so it sees the
//! same bytes as a restart would. Last it checks the weights (+1 per creation, −1 per deletion) of all
//! versions in the tables. Files that appear during a stage are left to the next round. Only the current file
//! is held between steps.
//!
//! A wrong sum of weights would make key counts wrong. Once one is found, counts are computed by scanning the
//! keys instead.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Engine;
use crate::check::Damage;
use crate::check::sums::SumsWalk;
use crate::disk::File;
use crate::disk::ahead::ReadAhead;
use crate::error::{Error, Result};
use crate::log::verify::LiveScan;
use crate::run::{Run, RunRecord, RunScan};
use crate::table::reader::{Table, new_cache};
use crate::table::verify::Verification;
use crate::table::writer::TableRecord;
use crate::types::Space;

/// The result of one scrub step.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScrubStep {
    /// The corruption that the step found.
    pub damages: Vec<Damage>,
    /// Approximate number of bytes that the step read.
    pub bytes: u64,
    /// Whether the step completed a pass over all files. The next step starts another.
    pub round_ended: bool,
}

/// The position within a scrub round.
#[derive(Debug, Default)]
pub(super) enum Scrub {
    /// The next step begins a round.
    #[default]
    Idle,
    /// Scanning segments: the remaining ones, and the current scan.
    Segments(Vec<u32>, Option<Box<LiveScan>>),
    /// Scanning runs: the remaining ones, and the current scan.
    Runs(Vec<RunRecord>, Option<RunScan>),
    /// Scanning tables: the remaining ones, and the current scan.
    Tables(Vec<TableRecord>, Option<Verification>),
    /// Checking weights: the key at which to resume.
    Sums(Space, Vec<u8>),
}

/// A scrub pass that verifies a repair by reading it back from disk, independent of [`Engine::scrub_step`].
#[derive(Debug, Default)]
pub struct ReadBack {
    scrub: Scrub,
    /// The only file to verify; `None` for all files.
    only: Option<String>,
}

impl ReadBack {
    /// A scrub of the file `name` alone. A file that the store does not need passes.
    #[must_use]
    pub fn of_file(name: &str) -> Self {
        ReadBack { scrub: Scrub::Idle, only: Some(name.to_owned()) }
    }

    /// Verifies about the next `budget_bytes` of the pass.
    ///
    /// # Errors
    /// [`Error::Io`] if a read failed for a reason other than corruption. The pass is then inconclusive.
    pub fn step(&mut self, engine: &Engine, budget_bytes: u64) -> Result<ScrubStep> {
        let step = advance(engine, &mut self.scrub, self.only.as_deref(), budget_bytes)?;
        step.damages.iter().find_map(Damage::failed_call).map_or(Ok(step), Err)
    }
}

/// Does one bounded step of the scrub; implements [`Engine::scrub_step`].
pub(super) fn step(engine: &Engine, budget: u64) -> Result<ScrubStep> {
    advance(engine, &mut engine.scrub.lock(), None, budget)
}

fn advance(engine: &Engine, scrub: &mut Scrub, only: Option<&str>, budget: u64) -> Result<ScrubStep> {
    let mut done = ScrubStep::default();
    *scrub = match std::mem::take(scrub) {
        Scrub::Idle => {
            let manifest = engine.maintenance.lock().manifest.verify();
            done.damages.extend(manifest.into_iter().chain(engine.log.verify_end()).map(Damage::from));
            Scrub::Segments(engine.log.durable_segments(), None)
        }
        Scrub::Segments(uids, scan) => segments_step(engine, uids, scan, budget, &mut done),
        Scrub::Runs(records, scan) => runs_step(engine, records, scan, budget, &mut done)?,
        Scrub::Tables(records, verification) => {
            tables_step(engine, records, verification, budget, &mut done)?
        }
        Scrub::Sums(space, key) => sums_step(engine, (space, key), budget, &mut done)?,
    };
    if let Some(name) = only {
        done.damages.retain(|damage| damage.file == name);
        match scrub {
            Scrub::Segments(uids, _) => {
                let wanted = engine.log.segment_in(name).map(|(uid, _)| uid);
                uids.retain(|uid| Some(*uid) == wanted);
            }
            Scrub::Runs(records, _) => records.retain(|it| crate::run::file_name(it.uid) == name),
            Scrub::Tables(records, _) => records.retain(|it| crate::table::writer::file_name(it.uid) == name),
            Scrub::Idle | Scrub::Sums(..) => *scrub = Scrub::Idle,
        }
    }
    done.round_ended = matches!(scrub, Scrub::Idle);
    Ok(done)
}

fn segments_step(
    engine: &Engine,
    mut uids: Vec<u32>,
    scan: Option<Box<LiveScan>>,
    budget: u64,
    done: &mut ScrubStep,
) -> Scrub {
    let mut scan = match scan {
        Some(scan) => scan,
        None => match uids.pop().map(|uid| engine.log.scan_segment(uid)) {
            Some(Ok(Some(scan))) => Box::new(scan),
            Some(skipped) => {
                done.damages.extend(skipped.err().map(Damage::from));
                return Scrub::Segments(uids, None);
            }
            None => {
                return Scrub::Runs(engine.values.runs.live().iter().map(|run| run.record()).collect(), None);
            }
        },
    };
    let before = scan.position();
    let mut found = Vec::new();
    let ended = scan.step(budget, &mut found).unwrap_or_else(|error| {
        found.push(error);
        true
    });
    done.bytes = scan.position().saturating_sub(before);
    done.damages.extend(found.into_iter().map(Damage::from));
    Scrub::Segments(uids, (!ended).then_some(scan))
}

fn runs_step(
    engine: &Engine,
    mut records: Vec<RunRecord>,
    scan: Option<RunScan>,
    budget: u64,
    done: &mut ScrubStep,
) -> Result<Scrub> {
    let scan = match scan {
        Some(scan) => Some(scan),
        None => match records.pop() {
            None => {
                let tables = engine.view().tables.iter().map(|table| table.record()).collect();
                return Ok(Scrub::Tables(tables, None));
            }
            Some(record) => open_run(engine, record, done)?,
        },
    };
    let Some(mut scan) = scan else { return Ok(Scrub::Runs(records, None)) };
    let before = scan.position();
    let mut found = Vec::new();
    let ended = scan.step(budget, &mut found);
    done.bytes = scan.position() - before;
    done.damages.extend(found.into_iter().map(Damage::from));
    Ok(Scrub::Runs(records, (!ended).then_some(scan)))
}

/// Reopens a run, bypassing the page cache; `None` if it has been removed or is corrupt.
fn open_run(engine: &Engine, record: RunRecord, done: &mut ScrubStep) -> Result<Option<RunScan>> {
    // Holding the run keeps its file from being removed.
    let Ok(_held) = engine.values.runs.get(record.uid) else { return Ok(None) };
    reopen(engine, &crate::run::file_name(record.uid), done, |file| RunScan::new(Run::of(file, record)?))
}

fn tables_step(
    engine: &Engine,
    mut records: Vec<TableRecord>,
    verification: Option<Verification>,
    budget: u64,
    done: &mut ScrubStep,
) -> Result<Scrub> {
    let verification = match verification {
        Some(verification) => Some(verification),
        None => match records.pop() {
            None => return Ok(Scrub::Sums(Space::Kv, Vec::new())),
            Some(record) => open(engine, record, done)?,
        },
    };
    let Some(mut verification) = verification else { return Ok(Scrub::Tables(records, None)) };
    let before = verification.position();
    let mut found = Vec::new();
    let step = verification.step(budget, &mut found);
    let ended = matches!(step, Ok(true));
    // Report an unreadable block; the next step continues after it.
    found.extend(step.err());
    done.damages.extend(found.into_iter().map(Damage::from));
    done.bytes = verification.position() - before;
    Ok(Scrub::Tables(records, (!ended).then_some(verification)))
}

/// Reopens a table, bypassing the page cache; `None` if it has been removed or is corrupt.
fn open(engine: &Engine, record: TableRecord, done: &mut ScrubStep) -> Result<Option<Verification>> {
    let view = engine.view();
    // Holding the view keeps the table's file from being removed.
    if !view.tables.iter().any(|table| table.record().uid == record.uid) {
        return Ok(None);
    }
    let name = crate::table::writer::file_name(record.uid);
    reopen(engine, &name, done, |file| {
        Ok(Verification::new(Arc::new(Table::of(file, record, new_cache(0))?)))
    })
}

/// Opens a file uncached, and passes it to `parse`. Corruption and I/O errors go into `done`, and give `None`.
fn reopen<T>(
    engine: &Engine,
    name: &str,
    done: &mut ScrubStep,
    parse: impl FnOnce(Arc<dyn File>) -> Result<T>,
) -> Result<Option<T>> {
    let opened = engine.disk.open_uncached(name).and_then(ReadAhead::wrap);
    match opened.map_err(|source| Error::io(name, &source)).and_then(parse) {
        Err(error @ (Error::Corrupt { .. } | Error::Io { .. })) => {
            done.damages.push(error.into());
            Ok(None)
        }
        parsed => parsed.map(Some),
    }
}

fn sums_step(engine: &Engine, start: (Space, Vec<u8>), budget: u64, done: &mut ScrubStep) -> Result<Scrub> {
    let view = engine.view();
    // Taken after the view: no merge in it has applied a later one.
    let compacted = engine.compacted();
    let tables = view.tables.clone();
    let mut walk = match SumsWalk::from(tables, compacted, start) {
        Ok(walk) => walk,
        // The table stage has reported this error, or will in the next round. The sums cannot be checked.
        Err(Error::Corrupt { .. } | Error::Io { .. }) => return Ok(Scrub::Idle),
        Err(error) => return Err(error),
    };
    let mut found = Vec::new();
    let ended = walk.step(budget, &mut found, |_| {}).unwrap_or(true);
    if !found.is_empty() {
        engine.sums_wrong.store(true, Ordering::Release);
    }
    done.bytes = walk.done;
    done.damages.extend(found);
    let (space, key) = walk.position();
    Ok(if ended { Scrub::Idle } else { Scrub::Sums(space, key) })
}
