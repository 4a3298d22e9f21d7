//! Schedules the engine's background maintenance (flushes, table merges and space reclamation), one bounded
//! step at a time.
//!
//! READING ORDER: `dictionaries`, `flush`, `merge` (which also moves values out of files to be emptied),
//! `staging`, `reclaim`, `erase`.
//!
//! A step does the first of these tasks that is due:
//! 1. Release unused log segments and runs (value files): remove them from the manifest, then release their
//!    files.
//! 2. Save new dictionaries, and flush the frozen memtables: write their table, then record the table, the
//!    last flushed log indexes and the list of live segments in one manifest edit.
//! 3. Merge the tables that [`crate::table::choice`] selects, and replace them in one edit.
//! 4. Garbage-collect the value files that [`crate::space`] selects: move their live values to new runs,
//!    rewrite the tables that point to them, and record both in one edit.
//! 5. Maintain the log's files: remove surplus ones, seal full ones, and preallocate the next.
//!
//! Under load a merge is always due, and would starve the tasks after it. So task 1 comes first, and task 5
//! also runs after each step of tasks 2 to 4. After the disk was full, task 5 loses that priority until task
//! 1 has freed some space.
//!
//! On a full disk a step of tasks 2 to 4 fails: its output files are removed, and the space reserved for this
//! case is released. Until space is free again, the engine reports the shortage, reclaims all dead space, and
//! preallocates only the next segments. A corrupt table or value file is skipped from then on, while other
//! work continues. After any other error a later step retries.

mod dictionaries;
mod erase;
mod flush;
mod merge;
mod reclaim;
mod staging;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Engine, Work};
use crate::bulk::Windows;
use crate::error::{Error, Result};
use crate::manifest::{Edit, Manifest};
use crate::merge::moving::WindowStart;
use crate::merge::{Merge, Output};
use crate::mvcc::view::View;
use crate::run::{Run, RunRecord};
use crate::table::choice::NEWEST_CROWDED;
use crate::table::levels::Levels;
use crate::table::memtable::Memtable;
use crate::table::reader::Table;
use crate::table::writer::TableRecord;
use crate::types::FileId;
pub(super) use erase::Progress as ErasureProgress;
pub use erase::{Erasure, Holder};
pub(super) use flush::Frozen;
use merge::TableMerge;
use reclaim::Marks;
use staging::VictimStaging;

/// The state of the maintenance thread.
#[derive(Debug)]
pub(super) struct Maintenance {
    pub(super) manifest: Manifest,
    /// The uid for the next table or run. All existing tables and runs have lower uids.
    next_uid: u64,
    flush: Option<Merge>,
    merge: Option<TableMerge>,
    /// The segments and runs that are being reclaimed: merges move their live values to new runs.
    victims: Arc<BTreeSet<FileId>>,
    /// Set while the values of `victims` are being staged. No merge starts meanwhile.
    staging: Option<VictimStaging>,
    /// The staged values of the tables that no merge has taken yet.
    staged: Option<Windows<WindowStart>>,
    /// Set while an erasure trims a dictionary.
    trimming: Option<dictionaries::Trimming>,
    /// Tables that are no longer in the current view. Their files are removed once no reader holds them and no manifest write has an
    /// unknown outcome.
    retired: Vec<Arc<Table>>,
    /// Old handles of tables that moved to another level, kept while readers hold them. They also delay the removal of the table's file.
    descended: Vec<Arc<Table>>,
    /// Runs that no table points to any more. Their files are removed once no reader holds them and no manifest write has an unknown
    /// outcome.
    retired_runs: Vec<Arc<Run>>,
    /// Flushed memtables, until no reader holds them. Freeing one takes tens of milliseconds, which a serving thread must not spend.
    retired_memtables: Vec<Arc<Memtable>>,
    /// Names of unused tables and runs that a manifest write with an unknown outcome may list. They are removed once the manifest on disk
    /// is known again.
    doubtful: Vec<String>,
    /// Whether the next step maintains the log's files before the tables.
    is_turn_of_log: bool,
    /// Whether the disk was full and no file has been released since. Preallocation would then take the space that reclamation needs.
    is_full: bool,
    /// The reclamation inputs when maintenance last found no merge or value garbage collection due.
    contented: Option<Marks>,
    /// The reclamation inputs when maintenance last found no file to release.
    reclaimed: Option<Marks>,
    /// Tables that could not be read.
    damaged_tables: BTreeSet<u64>,
    /// Files with values that could not be read.
    damaged_files: BTreeSet<FileId>,
}

impl Maintenance {
    pub(super) fn new(manifest: Manifest) -> Self {
        let next_uid = manifest.state().next_uid;
        Maintenance {
            manifest,
            next_uid,
            flush: None,
            merge: None,
            victims: Arc::default(),
            staging: None,
            staged: None,
            trimming: None,
            retired: Vec::new(),
            descended: Vec::new(),
            retired_runs: Vec::new(),
            retired_memtables: Vec::new(),
            doubtful: Vec::new(),
            is_turn_of_log: false,
            is_full: false,
            contented: None,
            reclaimed: None,
            damaged_tables: BTreeSet::new(),
            damaged_files: BTreeSet::new(),
        }
    }

    pub(super) fn retry_tables(&mut self) {
        self.damaged_tables.clear();
        self.contented = None;
    }

    fn output<'a>(&'a mut self, engine: &'a Engine) -> Output<'a> {
        Output { disk: &*engine.disk, next_uid: &mut self.next_uid }
    }
}

/// Does one bounded step of background work; implements [`Engine::maintain_step`].
pub(super) fn step(engine: &Engine, budget: u64) -> Result<Work> {
    let mut guard = engine.maintenance.lock();
    let maintenance = &mut *guard;
    maintenance.retired_memtables.retain(|memtable| Arc::strong_count(memtable) > 1);
    watch_space(engine)?;
    if engine.is_short_of_space() {
        (maintenance.staging, maintenance.staged) = (None, None);
    }
    // This comes first, because all other tasks consume space before they free any.
    if engine.is_short_of_space() && engine.log.give_up_file()? {
        return Ok(Work::More);
    }
    match work(engine, maintenance, budget) {
        Err(Error::Full(file)) => {
            engine.is_short.store(true, Ordering::Release);
            maintenance.is_full = true;
            engine.log.stop_filling();
            // With the reserve released, the same step may succeed.
            if engine.log.release_reserve() { Ok(Work::More) } else { Err(Error::Full(file)) }
        }
        // Flushes and merges also read older tables that are not their inputs.
        Err(error) if names_live_table(engine, &error) => engine.damages.noted(Err(error)),
        done => done,
    }
}

impl Engine {
    /// Aborts the flush and the merge in progress, and removes all tables and runs that the manifest no longer needs.
    pub(crate) fn stop_maintenance(&self) -> Result<()> {
        let maintenance = &mut *self.maintenance.lock();
        (maintenance.staging, maintenance.staged, maintenance.trimming) = (None, None, None);
        let merge = maintenance.merge.take().map(|it| it.merge);
        maintenance.flush.take().into_iter().chain(merge).for_each(|merge| merge.abort(&*self.disk));
        if maintenance.manifest.is_settled() { remove_files(self, maintenance) } else { Ok(()) }
    }
}

fn names_live_table(engine: &Engine, error: &Error) -> bool {
    let (Error::Corrupt { file, .. } | Error::Io { file, .. }) = error else { return false };
    engine.view().tables.iter().any(|table| crate::table::writer::file_name(table.record().uid) == *file)
}

/// Updates the low-space flag, so that it is set before the disk is full.
fn watch_space(engine: &Engine) -> Result<()> {
    let free = engine.disk.free_bytes().map_err(|source| Error::io("data directory", &source))?;
    let low = engine.options.log.low_bytes();
    let was_short = engine.is_short.load(Ordering::Acquire);
    let is_short = if was_short {
        // Hysteresis: leaving the low-space state takes more free space than entering it.
        free < 2 * low || !engine.log.is_prepared()
    } else {
        free < low || !engine.log.can_prepare(free)
    };
    if is_short != was_short {
        engine.is_short.store(is_short, Ordering::Release);
    }
    Ok(())
}

fn work(engine: &Engine, maintenance: &mut Maintenance, budget: u64) -> Result<Work> {
    if !maintenance.manifest.is_settled() {
        maintenance.manifest.settle()?;
    }
    let compacted = engine.compacted();
    let removed = remove_files(engine, maintenance);
    engine.log.note_step()?;
    for file in std::mem::take(&mut *engine.mended.lock()) {
        maintenance.damaged_files.remove(&file);
        maintenance.contented = None;
    }
    if reclaim::step(engine, maintenance)? {
        maintenance.is_full = false;
        return Ok(Work::More);
    }
    let is_turn_of_log = std::mem::take(&mut maintenance.is_turn_of_log) && !maintenance.is_full;
    if is_turn_of_log && engine.log.prepare_step(budget)? {
        return Ok(Work::More);
    }
    if let Some(work) = tables_step(engine, maintenance, budget).transpose() {
        maintenance.is_turn_of_log = true;
        return work;
    }
    if engine.scan_readers_step()? || engine.log.prepare_step(budget)? {
        return Ok(Work::More);
    }
    if erase::trim_step(engine, maintenance) {
        return Ok(Work::More);
    }
    if engine.frozen.lock().is_none() {
        engine.reclaimed_upto.store(compacted, Ordering::Relaxed);
    }
    // Reported last, so that a file that cannot be removed blocks no other task.
    removed?;
    erase::report(engine, maintenance)?;
    Ok(Work::Idle)
}

fn tables_step(engine: &Engine, maintenance: &mut Maintenance, budget: u64) -> Result<Option<Work>> {
    let frozen = engine.frozen.lock().clone().filter(|frozen| engine.log.durable() >= frozen.ticket);
    // After reading `frozen`, so that all dictionaries that those memtables use are saved before their flush.
    if let Some(work) = dictionaries::save(engine, maintenance)? {
        return Ok(Some(work));
    }
    let Some(frozen) = frozen else { return merge::step(engine, maintenance, budget) };
    // If level 0 has too many overlapping tables, the flush waits for a merge, provided that one is possible.
    let is_crowded = engine.view().tables.level(0).len() >= NEWEST_CROWDED;
    if maintenance.flush.is_none()
        && is_crowded
        && let Some(work) = merge::step(engine, maintenance, budget)?
    {
        return Ok(Some(work));
    }
    flush::step(engine, maintenance, &frozen, budget)
}

/// Makes `edit` durable and publishes it to readers. Its tables replace the memtables in `flushed`.
fn commit(
    engine: &Engine,
    maintenance: &mut Maintenance,
    edit: &Edit,
    flushed: &[Arc<Memtable>],
) -> Result<()> {
    let before = engine.view().tables.clone();
    let is_new = |record: &&TableRecord| !before.iter().any(|table| table.record().uid == record.uid);
    let new_tables =
        edit.added.iter().filter(is_new).map(|record| crate::table::writer::file_name(record.uid));
    let new_runs = edit.added_runs.iter().map(|record| crate::run::file_name(record.uid));
    let names: Vec<String> = new_tables.chain(new_runs).collect();
    let committed = prepare(engine, edit).and_then(|opened| {
        maintenance.manifest.commit(edit)?;
        Ok(opened)
    });
    let (opened, runs) = committed.inspect_err(|_| maintenance.doubtful.extend(names))?;
    // Register the runs before any reader can see a pointer into them.
    engine.values.runs.add(runs);
    let records = &maintenance.manifest.state().tables;
    let tables = records.iter().map(|record| {
        let shown = opened.iter().chain(before.iter()).find(|table| table.record() == *record);
        Arc::clone(shown.expect("a table of the manifest was there or was opened"))
    });
    let levels = Levels::new(tables).unwrap_or_else(|table| panic!("{table:?} meets another one of its row"));
    let is_gone = |table: &&Arc<Table>| !records.iter().any(|record| record.uid == table.record().uid);
    maintenance.retired.extend(before.iter().filter(is_gone).cloned());
    let is_reopened = |table: &&Arc<Table>| opened.iter().any(|new| new.record().uid == table.record().uid);
    maintenance.descended.extend(before.iter().filter(is_reopened).cloned());
    engine.pointed_to.store(levels.pointed_to(), Ordering::Relaxed);
    reclaim::note_dead(engine, maintenance, &levels);
    reclaim::note_held(engine, &Marks::now(engine, maintenance), &levels);
    let mut view = engine.view.write();
    let is_flushed = |memtable: &&Arc<Memtable>| flushed.iter().any(|one| Arc::ptr_eq(one, memtable));
    let waiting = view.waiting.iter().filter(|memtable| !is_flushed(memtable)).cloned().collect();
    *view = Arc::new(View { active: Arc::clone(&view.active), waiting, tables: levels });
    drop(view);
    engine.divide_cache();
    Ok(())
}

/// Syncs the directory, and opens the tables and runs that an edit adds.
fn prepare(engine: &Engine, edit: &Edit) -> Result<(Vec<Arc<Table>>, Vec<Run>)> {
    if !edit.added.is_empty() || !edit.added_runs.is_empty() {
        engine.disk.sync_dir().map_err(|source| Error::io("data directory", &source))?;
    }
    let table =
        |record: &TableRecord| Ok(Arc::new(Table::open(&*engine.disk, *record, Arc::clone(&engine.cache))?));
    let run = |record: &RunRecord| Run::open(&*engine.disk, *record);
    Ok((
        edit.added.iter().map(table).collect::<Result<_>>()?,
        edit.added_runs.iter().map(run).collect::<Result<_>>()?,
    ))
}

/// Removes the table and run files that no reader holds and the manifest does not list. No manifest write may have an unknown outcome. A
/// failed removal is retried later.
///
/// # Errors
/// [`Error::Io`] if a removal failed.
fn remove_files(engine: &Engine, maintenance: &mut Maintenance) -> Result<()> {
    maintenance.descended.retain(|table| Arc::strong_count(table) > 1);
    let held: BTreeSet<u64> = maintenance.descended.iter().map(|table| table.record().uid).collect();
    let is_free =
        |table: &mut Arc<Table>| Arc::strong_count(table) == 1 && !held.contains(&table.record().uid);
    // The handles are dropped first: each removed file that has one would take a descriptor.
    let names = &mut maintenance.doubtful;
    for table in maintenance.retired.extract_if(.., is_free) {
        table.evict();
        names.push(crate::table::writer::file_name(table.record().uid));
    }
    let runs = maintenance.retired_runs.extract_if(.., |run| Arc::strong_count(run) == 1);
    names.extend(runs.map(|run| run.name().to_owned()));
    let mut removed = Ok(());
    names.retain(|name| match engine.disk.remove(name) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            removed = Err(Error::io(name, &source));
            true
        }
        _ => false,
    });
    removed
}
