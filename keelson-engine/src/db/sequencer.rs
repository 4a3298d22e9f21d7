//! From what a program wants to change to what readers see: evaluate, append, write, apply.
//!
//! 1. [`Sequencer::submit`] looks up what the index knows of the keys, with no lock held, since that may read the disk. Then,
//!    under the lock of the order, it adds what was changed since, and gives the transaction its revision and its place in the
//!    log.
//! 2. Whoever has the turn writes and syncs a frame with all that was appended, and gives it to the index.
//! 3. Whoever waits for one of those transactions goes on.
//!
//! INVARIANTS
//! * Readers see only what is durable.
//! * The compaction revision, like all the rest, is what the log says: a restart finds it again.
//!
//! LOCKS, in the order in which they nest: `submitting`, the turn, `order`, the log's.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::DbOptions;
use super::compression::Dictionaries;
use super::effects::{self, GROUP, Latest, TERM, Writes};
use super::order::{Order, Step};
use super::reads::Reads;
use super::turn::{Turn, Turns};
use crate::compression::CompressionOptions;
use crate::disk::Disk;
use crate::engine::{Engine, Opened, Work};
use crate::error::{Error, Result};
use crate::log::{Entry, Ticket};
use crate::table::Applied;
use crate::types::Space;

/// The state in the manifest of a store that this writes: nobody else is to take it for its own.
const MARK: &[u8] = b"keelson library 1";
/// Bytes of entries read at once when a store is opened.
const REPLAY_BYTES: usize = 4 << 20;
/// Bytes that wait to be written, at most; who submits more waits.
const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// Full memtables that there are at most, about; who writes more does upkeep first.
const MEMTABLES_MAX: u64 = 3;
/// Revisions that upkeep gives up at once, at least.
const GIVE_UP_MIN: i64 = 1000;
/// Bytes that a step of upkeep moves, about.
pub(super) const STEP_BYTES: u64 = 4 << 20;

/// See the module's text.
#[derive(Debug)]
pub(super) struct Sequencer {
    pub(super) engine: Engine,
    pub(super) turns: Turns,
    /// Shared by those who submit, except in [`Sequencer::submit_exclusively`].
    submitting: RwLock<()>,
    order: Mutex<Order>,
    dictionaries: Dictionaries,
    memtable_bytes_max: u64,
    /// See [`DbOptions::keep_revisions`].
    keep_revisions: Option<u64>,
    /// Why upkeep failed last, until somebody asks.
    trouble: Mutex<Option<Error>>,
}

/// What a transaction relies on.
#[derive(Debug)]
pub(super) struct Basis {
    /// The revision that it has read: nobody is to have changed the same keys since.
    pub(super) revision: i64,
    /// What nobody is to have changed either.
    pub(super) reads: Reads,
}

/// A transaction that has its revision, and is not durable yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Submitted {
    pub(super) revision: i64,
    pub(super) ticket: Ticket,
}

impl Sequencer {
    /// Opens the store in `disk`, or makes a new one.
    ///
    /// # Errors
    /// As [`Engine::open`]; [`Error::Refused`] too if something else wrote the store.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        options: DbOptions,
        compression: CompressionOptions,
    ) -> Result<Self> {
        let memtable_bytes_max = options.engine.memtable_bytes_max;
        let Opened { engine, state, applied } = Engine::open(disk, options.engine)?;
        match state {
            Some(state) if state == MARK => {}
            None if engine.log().groups().is_empty() => claim(&engine)?,
            _ => {
                return Err(Error::Refused(
                    "the store in this directory was not created by the embedded library".to_owned(),
                ));
            }
        }
        let flushed = applied.groups.get(&GROUP).copied().unwrap_or(0);
        replay(&engine, flushed)?;
        compact(&engine, effects::compacted(engine.log())?);
        let order = Order::new(engine.revision(), engine.compacted(), options.recent_changes_max);
        Ok(Sequencer {
            dictionaries: Dictionaries::open(&engine, compression),
            engine,
            turns: Turns::default(),
            submitting: RwLock::default(),
            order: Mutex::new(order),
            memtable_bytes_max,
            keep_revisions: options.keep_revisions,
            trouble: Mutex::default(),
        })
    }

    /// Gives a transaction its place in the order. It is written by whoever next has the turn.
    ///
    /// # Errors
    /// [`Error::Conflict`] if somebody changed what `basis` relies on; [`Error::TooLarge`]; [`Error::Full`] if the disk has no
    /// room left for more than deletions; [`Error::Corrupt`] and [`Error::Io`] if the index cannot be read; what poisoned the
    /// log, if it is.
    pub(super) fn submit(&self, writes: &Writes, basis: Option<&Basis>) -> Result<Submitted> {
        self.make_room(writes)?;
        let submitted = loop {
            let _shared = self.submitting.read();
            if let Some(submitted) = self.try_submit(writes, basis)? {
                break submitted;
            }
        };
        if self.order.lock().in_flight_bytes > IN_FLIGHT_BYTES_MAX {
            self.settle(submitted.ticket)?;
        }
        Ok(submitted)
    }

    /// Submits what `evaluate` returns. It can read all earlier transactions, and later ones wait, so it never has to retry.
    ///
    /// # Errors
    /// Those of `evaluate`, and of [`Sequencer::submit`] except [`Error::Conflict`].
    pub(super) fn submit_exclusively(&self, evaluate: impl FnOnce() -> Result<Writes>) -> Result<Submitted> {
        let _exclusive = self.submitting.write();
        self.sync()?;
        let writes = evaluate()?;
        self.make_room(&writes)?;
        Ok(self.try_submit(&writes, None)?.expect("nothing was submitted meanwhile"))
    }

    /// `None` if so much was changed meanwhile that the recent changes do not reach back to what was looked up.
    fn try_submit(&self, writes: &Writes, basis: Option<&Basis>) -> Result<Option<Submitted>> {
        let at = self.engine.revision();
        let mut latest = self.look_up(writes)?;
        let Dictionaries { compressor, changes, .. } = &self.dictionaries;
        let changes_before = changes.load(Ordering::Acquire);
        let mut body = effects::encode(writes, &latest, compressor)?;
        let checked = basis.map_or(Ok(at), |basis| self.check_index(basis, at))?;
        let mut order = self.order.lock();
        if order.recent.since() > checked {
            return Ok(None);
        }
        let is_outdated = order.recent.update(checked, writes, &mut latest);
        if let Some(Basis { revision, reads }) = basis
            && (latest.iter().any(|latest| latest.modified > *revision)
                || !reads.is_empty() && order.recent.has_changed(checked, |key| reads.contains(key)))
        {
            return Err(Error::Conflict);
        }
        if is_outdated || changes.load(Ordering::Acquire) != changes_before {
            body = effects::encode(writes, &latest, compressor)?;
        }
        if let Some(body) = body {
            order.append(self.engine.log(), body, writes, &latest)?;
            order.recent.forget(self.engine.revision());
        }
        Ok(Some(Submitted { revision: order.revision, ticket: order.ticket }))
    }

    /// What the index knows of the keys.
    fn look_up(&self, writes: &Writes) -> Result<Vec<Latest>> {
        let view = self.engine.view();
        let newest = |key: &Bytes| {
            let newest = self.engine.noted(view.newest_version(Space::Kv, key, i64::MAX))?;
            Ok(newest.map_or(Latest::default(), |meta| Latest {
                modified: meta.modified().main,
                alive: meta.value.is_some().then_some((meta.create, meta.version)),
            }))
        };
        writes.keys().map(newest).collect()
    }

    /// Looks in the index for changes of what `basis` relies on, if it is so old that the recent ones do not tell. Returns the
    /// revision up to which there were none; `at` is in the index.
    fn check_index(&self, basis: &Basis, at: i64) -> Result<i64> {
        if self.order.lock().recent.since() <= basis.revision {
            return Ok(basis.revision);
        }
        let view = self.engine.view();
        // Taken after the view. What was deleted may have left no trace in it.
        let mut is_void = self.engine.compacted() > basis.revision;
        for range in basis.reads.ranges() {
            is_void = is_void || self.engine.noted(view.has_changed(Space::Kv, &range, basis.revision))?;
        }
        if is_void { Err(Error::Conflict) } else { Ok(at) }
    }

    /// Sees to it that what is written now has room, in memory and on the disk.
    fn make_room(&self, writes: &Writes) -> Result<()> {
        let memtable_bytes: u64 = self.engine.view().memtables().map(|memtable| memtable.bytes()).sum();
        if memtable_bytes > MEMTABLES_MAX * self.memtable_bytes_max {
            self.upkeep_step(STEP_BYTES)?;
        }
        if self.engine.is_short_of_space() && writes.values().any(Option::is_some) {
            return Err(Error::Full(
                "only deletes and compaction are accepted until space is freed".to_owned(),
            ));
        }
        Ok(())
    }

    /// Waits until everything up to `ticket` is durable and can be read; writes it if nobody else does.
    ///
    /// # Errors
    /// What poisoned the log: whether the transaction will be there when the store is opened again is then unknown.
    pub(super) fn settle(&self, ticket: Ticket) -> Result<()> {
        let failed = || self.engine.log().poisoned().map_or(Ok(()), Err);
        while let Some(turn) = self.turns.wait(ticket, failed)? {
            assert!(self.write_frame(&turn)?, "{ticket:?} is neither written nor waits to be");
        }
        Ok(())
    }

    /// Gives up revisions below `revision`; durable on return.
    ///
    /// # Errors
    /// [`Error::Future`]; as [`Sequencer::settle`].
    pub(super) fn compact(&self, revision: i64) -> Result<()> {
        let latest = self.engine.revision();
        if revision > latest {
            return Err(Error::Future { asked: revision, latest });
        }
        let ticket = {
            let mut order = self.order.lock();
            order.compact(self.engine.log(), revision)?;
            order.ticket
        };
        self.settle(ticket)
    }

    /// Makes a store in the new directory `path` that is this one as it is now.
    ///
    /// # Errors
    /// As [`Engine::checkpoint`].
    pub(super) fn checkpoint(&self, path: &Path) -> Result<()> {
        let ticket = {
            let mut order = self.order.lock();
            order.end_segment(self.engine.log())?;
            order.ticket
        };
        self.settle(ticket)?;
        self.engine.checkpoint(path).map(drop)
    }

    /// Gives up what need not be kept, once there is enough of it: each time costs a flush.
    fn compact_if_due(&self) -> Result<()> {
        let Some(kept) = self.keep_revisions else { return Ok(()) };
        let kept = i64::try_from(kept).unwrap_or(i64::MAX);
        let oldest = self.engine.revision().saturating_sub(kept);
        if oldest - self.engine.compacted() >= GIVE_UP_MIN.max(kept / 4) {
            self.compact(oldest)
        } else {
            Ok(())
        }
    }

    /// Trains, replaces and retires dictionaries, unless another thread is doing so.
    fn change_dictionaries_if_due(&self) -> Result<()> {
        let dictionaries = &self.dictionaries;
        let Some(mut upkeep) = dictionaries.upkeep.try_lock() else { return Ok(()) };
        let Some(current) = dictionaries.next(&self.engine, &mut upkeep)? else { return Ok(()) };
        {
            let _order = self.order.lock();
            dictionaries.compressor.set_dictionaries(current);
            dictionaries.changes.fetch_add(1, Ordering::AcqRel);
        }
        self.sync()?;
        dictionaries.retire_others(&self.engine);
        Ok(())
    }

    /// Waits until everything that was submitted is durable and can be read; gives the revision after it.
    ///
    /// # Errors
    /// As [`Sequencer::settle`].
    pub(super) fn sync(&self) -> Result<i64> {
        let (revision, ticket) = {
            let order = self.order.lock();
            (order.revision, order.ticket)
        };
        self.settle(ticket)?;
        Ok(revision)
    }

    /// The revision of the last transaction that was submitted.
    pub(super) fn submitted(&self) -> i64 {
        self.order.lock().revision
    }

    /// Writes and syncs one frame, and shows readers what is in it; `false` if nothing waits.
    ///
    /// # Errors
    /// [`Error::Io`] and [`Error::Full`]: the log is poisoned.
    pub(super) fn write_frame(&self, turn: &Turn<'_>) -> Result<bool> {
        let Some(durable) = self.engine.log().commit_step()? else { return Ok(false) };
        let steps = self.order.lock().take_durable(durable);
        let (mut entries, mut compacted) = (Vec::with_capacity(steps.len()), None);
        for step in steps {
            match step {
                Step::Entry(entry) => entries.push(entry),
                Step::Compact(revision) => compacted = Some(revision),
            }
        }
        apply(&self.engine, &entries).expect("what was encoded here decodes");
        if let Some(revision) = compacted {
            compact(&self.engine, revision);
        }
        self.freeze_if_due(turn);
        turn.done(durable);
        Ok(true)
    }

    /// Ends the memtable if it is to be flushed. Only between two frames: its end is an exact revision.
    fn freeze_if_due(&self, _turn: &Turn<'_>) {
        if self.engine.wants_flush() {
            self.engine.freeze(boundary(self.engine.revision()), Bytes::from_static(MARK));
        }
    }

    /// Does one bounded step of the engine's upkeep.
    ///
    /// # Errors
    /// As [`Engine::maintain_step`].
    pub(super) fn upkeep_step(&self, budget_bytes: u64) -> Result<Work> {
        self.compact_if_due()?;
        self.change_dictionaries_if_due()?;
        // Whoever has the turn now looks itself whether a flush is due.
        if let Some(turn) = self.turns.take() {
            self.freeze_if_due(&turn);
        }
        self.engine.maintain_step(budget_bytes)
    }

    /// Remembers why upkeep failed; it is tried again.
    pub(super) fn note_trouble(&self, error: Error) {
        *self.trouble.lock() = Some(error);
    }

    /// What went wrong in the background since this was last asked.
    pub(super) fn take_troubles(&self) -> Vec<Error> {
        let mut troubles = self.engine.take_damages();
        troubles.extend(self.trouble.lock().take());
        troubles
    }

    /// Ends the store cleanly, as far as it can: writes what waits, and how far the log reaches.
    ///
    /// # Errors
    /// As [`Sequencer::settle`], and [`Error::Io`].
    pub(super) fn end(&self) -> Result<()> {
        self.sync()?;
        self.engine.note_end()
    }
}

/// The exact boundary of a store at `revision`.
fn boundary(revision: i64) -> Applied {
    Applied { revision, groups: [(GROUP, revision.cast_unsigned())].into() }
}

/// Writes into a new store whose it is.
fn claim(engine: &Engine) -> Result<()> {
    assert!(engine.freeze(boundary(0), Bytes::from_static(MARK)), "nothing else is being flushed");
    while !matches!(engine.maintain_step(STEP_BYTES)?, Work::Flushed(_)) {}
    Ok(())
}

/// Gives the index what the log has behind the last flush.
fn replay(engine: &Engine, flushed: u64) -> Result<()> {
    let log = engine.log();
    let last = log.bounds(GROUP).map_or(0, |bounds| bounds.last.1);
    let mut next = flushed + 1;
    while next <= last {
        let entries = log.entries(GROUP, next, u64::MAX, REPLAY_BYTES)?;
        if entries.is_empty() {
            let (file, reason) = (format!("log entry {next}"), "entry is missing, but later entries exist");
            return Err(Error::Corrupt { file, offset: 0, reason });
        }
        apply(engine, &entries)?;
        next += entries.len() as u64;
    }
    Ok(())
}

/// Gives up revisions below `revision`: they cannot be read any more, and upkeep takes their space back.
fn compact(engine: &Engine, revision: i64) {
    if revision > 0 {
        engine.compact(revision);
        let index = revision.cast_unsigned();
        engine.log().purge(GROUP, TERM, index);
        engine.set_history_floor(GROUP, index + 1);
    }
}

fn apply(engine: &Engine, entries: &[Entry]) -> Result<()> {
    let Some(last) = entries.last() else { return Ok(()) };
    let mut writes = Vec::new();
    for entry in entries {
        effects::add_writes(entry, &mut writes)?;
    }
    engine.apply(&writes, effects::revision(last));
    Ok(())
}
