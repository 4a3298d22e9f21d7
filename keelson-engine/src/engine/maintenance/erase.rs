//! Erases all compacted values from the store's files, however little space that frees.
//!
//! 1. The log switches to a new segment. Segment files that were ever used are deleted instead of reused.
//! 2. Once the compaction revision is flushed, every table with a version at or below that revision is merged
//!    into the lowest level. That drops the compacted values that are stored inline in tables, and all
//!    pointers to the other compacted values.
//! 3. The live values are moved out of every older segment, and out of every run (value file) that contains
//!    any dead data.
//! 4. Each retired dictionary that may quote values is trimmed to what the remaining values need.
//!
//! An erasure finishes under any write load, because it only covers data up to a fixed revision, segment and
//! run. Files are deleted, never overwritten, since a checkpoint may have a hard link to them. A segment
//! whose log entries are still needed is kept, and the reason is reported as a [`Holder`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::super::Engine;
use super::Maintenance;
use super::dictionaries::Trimming;
use super::reclaim::Marks;
use crate::compression::{Dictionary, DictionaryId};
use crate::error::{Error, Result};
use crate::space::Occupied;
use crate::table::choice::{Job, exhaustive};
use crate::types::FileId;

/// A guard for a running erasure: maintenance erases compacted values until it is dropped.
#[derive(Debug)]
pub struct Erasure<'a>(&'a Engine);

/// A reason why compacted values may remain in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Holder {
    /// No record has been appended since the erasure began, so the newest segment cannot be released.
    NewestSegment,
    /// A segment also has entries that watches still need, or that are not flushed.
    History,
    /// A segment has entries that are not purged, or that an [`crate::Image`] needs.
    Replica,
    /// An open reader still uses a file that is due for removal.
    Reader,
    /// A file cannot be read, so it cannot be rewritten.
    Corruption,
    /// The disk has no room to rewrite files.
    DiskSpace,
    /// A dictionary that may quote values is not retired yet.
    Dictionary,
}

/// The bounds of an erasure, and its result so far.
#[derive(Debug, Clone)]
pub(in super::super) struct Progress {
    compacted: i64,
    /// The newest segment when the erasure began. Later segments have only later revisions, in files that
    /// were never used before.
    last_segment: u32,
    /// The lowest run uid assigned after the erasure's table merges ended; `None` while they are still
    /// running.
    first_clean_run: Option<u64>,
    /// The dictionaries that it has trimmed or given up on, and whether that succeeded.
    trimmed: BTreeMap<DictionaryId, bool>,
    /// Why compacted values remained on disk when maintenance was last idle.
    pub(in super::super) holders: Option<BTreeSet<Holder>>,
}

impl Engine {
    /// Starts to erase the currently compacted values from disk. The caller must then append a record, flush,
    /// purge the log, and run maintenance until it is idle. This rewrites the index, and possibly all live
    /// values.
    ///
    /// # Errors
    /// [`Error::Full`] if the disk has no room for it, [`Error::Io`] if that is unknown.
    ///
    /// # Panics
    /// If another erasure is running.
    pub fn erase(&self) -> Result<Erasure<'_>> {
        if spare_bytes(self)?.is_none() {
            return Err(Error::Full("data directory".to_owned()));
        }
        let mut progress = self.erasure.lock();
        assert!(progress.is_none(), "two erasures at once");
        let (compacted, last_segment) = (self.compacted(), self.log.stop_reuse());
        let trimmed = BTreeMap::new();
        *progress = Some(Progress { compacted, last_segment, first_clean_run: None, trimmed, holders: None });
        Ok(Erasure(self))
    }
}

impl Erasure<'_> {
    /// The reasons why compacted values remained on disk when maintenance was last idle; `None` while the
    /// erasure still has work to do.
    #[must_use]
    pub fn holders(&self) -> Option<BTreeSet<Holder>> {
        self.0.erasure.lock().as_ref()?.holders.clone()
    }
}

impl Drop for Erasure<'_> {
    fn drop(&mut self) {
        *self.0.erasure.lock() = None;
        self.0.log.resume_reuse();
    }
}

/// The next merge that drops compacted versions from the index, if an erasure is running.
pub(super) fn next_job(
    engine: &Engine,
    maintenance: &Maintenance,
    is_usable: &dyn Fn(&Job) -> bool,
) -> Option<Job> {
    let mut progress = engine.erasure.lock();
    let progress = progress.as_mut().filter(|progress| progress.first_clean_run.is_none())?;
    if maintenance.manifest.state().applied.revision < progress.compacted || engine.is_short_of_space() {
        return None;
    }
    let job = exhaustive(&engine.view().tables, progress.compacted, engine.options.table_bytes, is_usable);
    if job.is_none() {
        progress.first_clean_run = Some(maintenance.next_uid);
    }
    job
}

/// Chooses the next value files for the erasure to garbage-collect. Their live bytes total at most
/// `moved_max`, unless the first file alone exceeds that.
pub(super) fn victims(engine: &Engine, files: &[Occupied], moved_max: u64) -> Result<BTreeSet<FileId>> {
    let progress = engine.erasure.lock().clone().filter(|progress| progress.first_clean_run.is_some());
    let Some(progress) = progress else { return Ok(BTreeSet::new()) };
    let Some(spare) = spare_bytes(engine)? else { return Ok(BTreeSet::new()) };
    let mut moved = 0;
    let fits = |file: &&Occupied| {
        moved += file.live;
        moved == file.live || moved <= moved_max.min(spare)
    };
    Ok(files.iter().filter(|file| progress.must_empty(file)).take_while(fits).map(|file| file.file).collect())
}

/// Does a step of trimming a dictionary, once the erasure's merges have ended; `false` if none is due.
pub(super) fn trim_step(engine: &Engine, maintenance: &mut Maintenance) -> bool {
    let trimming = maintenance.trimming.take();
    let Some(progress) = engine.erasure.lock().clone().filter(|it| it.first_clean_run.is_some()) else {
        return false;
    };
    let records = &maintenance.manifest.state().dictionaries;
    let is_retired = |id| records.iter().any(|record| record.id == id && record.is_retired);
    let Some(dictionary) = progress.untrimmed(engine).find(|it| is_retired(it.id())) else { return false };
    let id = dictionary.id();
    let trimming = trimming.filter(|it| it.id() == id).or_else(|| Trimming::start(engine, dictionary));
    match trimming.and_then(|mut it| Some((it.step(engine)?, it))) {
        Some((false, trimming)) => maintenance.trimming = Some(trimming),
        ended => {
            if let Some(progress) = &mut *engine.erasure.lock() {
                progress.trimmed.insert(id, ended.is_some());
            }
        }
    }
    true
}

/// Makes the file deletions durable, and records why compacted values remain. Called when maintenance is
/// idle.
pub(super) fn report(engine: &Engine, maintenance: &Maintenance) -> Result<()> {
    let Some(progress) = engine.erasure.lock().clone() else { return Ok(()) };
    engine.disk.sync_dir().map_err(|source| Error::io("data directory", &source))?;
    let (marks, mut segments) = (Marks::now(engine, maintenance), engine.log.sealed());
    segments.retain(|segment| segment.uid <= progress.last_segment);
    let is_corrupt = !maintenance.damaged_tables.is_empty() || !maintenance.damaged_files.is_empty();
    let is_read = !maintenance.retired.is_empty() || !maintenance.retired_runs.is_empty();
    let files = super::reclaim::occupied(engine, maintenance, &engine.view().tables);
    let is_unfinished =
        progress.first_clean_run.is_none() || files.iter().any(|file| progress.must_empty(file));
    let lacks_space = is_unfinished && spare_bytes(engine)?.is_none();
    let found = [
        (Holder::NewestSegment, !engine.log.has_segment_after(progress.last_segment)),
        (Holder::History, segments.iter().any(|segment| marks.need_here(segment))),
        (Holder::Replica, segments.iter().any(|segment| marks.may_be_lacked(segment))),
        (Holder::Reader, is_read || engine.log.has_released_files()),
        (Holder::Corruption, is_corrupt || progress.trimmed.values().any(|is_trimmed| !is_trimmed)),
        (Holder::DiskSpace, lacks_space),
        (Holder::Dictionary, !is_unfinished && progress.untrimmed(engine).next().is_some()),
    ];
    let holders = found.into_iter().filter_map(|(holder, holds)| holds.then_some(holder)).collect();
    // The flush is still to come, or the log was purged during this step.
    let has_more_work = is_unfinished && !lacks_space && !is_corrupt;
    if let Some(progress) = &mut *engine.erasure.lock() {
        progress.holders = (!has_more_work).then_some(holders);
    }
    Ok(())
}

impl Progress {
    /// The dictionaries that may quote values, and that this erasure has not tried to trim.
    fn untrimmed(&self, engine: &Engine) -> impl Iterator<Item = Arc<Dictionary>> {
        let all = engine.dictionaries().into_iter();
        all.filter(|it| it.may_quote_values() && !self.trimmed.contains_key(&it.id()))
    }

    fn must_empty(&self, file: &Occupied) -> bool {
        match file.file.as_run() {
            Some(uid) => file.live < file.bytes && Some(u64::from(uid)) < self.first_clean_run,
            None => file.file.as_segment() <= Some(self.last_segment),
        }
    }
}

/// Free bytes beyond [`Engine::margin_bytes`]; `None` if space is short.
fn spare_bytes(engine: &Engine) -> Result<Option<u64>> {
    let free = engine.disk.free_bytes().map_err(|source| Error::io("data directory", &source))?;
    Ok(free.checked_sub(engine.margin_bytes()).filter(|_| !engine.is_short_of_space()))
}
