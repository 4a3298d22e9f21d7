//! The commit pipeline of the embedded store: evaluate, append, sync, apply.
//!
//! 1. [`Sequencer::submit`] looks the keys up in the index without a lock, since that may read the disk.
//!    Under the `order` lock it then accounts for changes since the lookup, assigns the revision, and appends
//!    the transaction to the log.
//! 2. The current log writer (see `turn`) writes and syncs all appended records as one frame, and applies
//!    them to the index.
//! 3. The threads that wait for those transactions are woken.
//!
//! An unsynced commit skips steps 2 and 3. It applies itself and all earlier transactions at once, and its
//! values are read from the log's tail. The next frame, which maintenance requests at the latest, makes it
//! durable.
//!
//! INVARIANTS
//! * Readers see only durable data, and the transactions up to the last unsynced commit.
//! * The compaction revision is logged like any other change, and applied only once it is durable. A flush
//!   also waits for the log. So no file depends on a commit that a crash can lose.
//!
//! LOCKS, in the order in which they nest: `reclaiming`; the right to write the log (see `turn`); `applier`;
//! `order`; and last the lock of the key reservations, of the waiting feeds or of the log.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::DbOptions;
use super::apply::{Applier, compact};
use super::compression::Dictionaries;
use super::effects::{self, GROUP, Latest, Writes};
use super::format::Format;
use super::key_set::KeySet;
use super::order::Order;
use super::reservations::{Reservation, Reservations};
use super::scope::{NAMED, SPACES};
use super::turn::{Turn, Turns};
use crate::batch::Deletions;
use crate::compression::CompressionOptions;
use crate::disk::Disk;
use crate::engine::{Engine, Opened, Work};
use crate::error::{Error, Result};
use crate::log::{BULK_BYTES, Ticket};
use crate::types::Space;

/// Maximum number of entries in a table block: about 4 KiB with short keys. Blocks are small because most
/// gets in a large store read one.
const BLOCK_ENTRIES: usize = 96;
/// A commit that writes more than this many keys per table checks the tables' filters for all its keys in one
/// batch.
const FILTERED_KEYS_MIN: usize = 8;
/// Bytes of unsynced commits at which the log thread starts to write them.
const WRITE_BEHIND_BYTES: u64 = BULK_BYTES;
/// Maximum bytes waiting to be written. Beyond this, submitting blocks.
const IN_FLIGHT_BYTES_MAX: u64 = 64 << 20;
/// Limit on memtable memory, in full memtables. Beyond this, a writer first runs a maintenance step.
const MEMTABLES_MAX: u64 = 3;
/// Approximate I/O budget of one maintenance step, bytes.
pub(super) const STEP_BYTES: u64 = 4 << 20;

#[derive(Debug)]
pub(super) struct Sequencer {
    pub(super) engine: Engine,
    pub(super) turns: Arc<Turns>,
    pub(super) reservations: Reservations,
    pub(super) is_read_only: bool,
    format: Format,
    order: Mutex<Order>,
    applier: Mutex<Applier>,
    /// The log ticket up to which transactions are visible to readers. Written under the `applier` lock.
    published: AtomicU64,
    dictionaries: Dictionaries,
    memtable_bytes_max: u64,
    /// See [`DbOptions::keep_revisions`].
    pub(super) keep_revisions: Option<u64>,
    /// Held during `reclaim_space`, so that the periodic `tick` does not interfere with it.
    pub(super) reclaiming: Mutex<()>,
    /// The last maintenance error, until it is reported.
    trouble: Mutex<Option<Error>>,
}

/// Whether a commit or a maintenance step waits for its sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Durability {
    Synced,
    Unsynced,
}

/// The snapshot and read set for a commit's conflict check. The caller must call [`Engine::hold_tombstones`]
/// before taking the snapshot.
#[derive(Debug)]
pub(super) struct Basis<'a> {
    /// The snapshot's revision. A later change to a written key is a conflict.
    pub(super) revision: i64,
    /// The read set. A later change to one of these keys is also a conflict.
    pub(super) reads: Option<&'a KeySet>,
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
        is_read_only: bool,
    ) -> Result<Self> {
        let memtable_bytes_max = options.engine.memtable_bytes_max;
        let Opened { mut engine, state, applied } = Engine::open(disk, options.engine)?;
        engine.keeps_last_tombstones = false;
        engine.block_entries = BLOCK_ENTRIES;
        engine.enable_value_cache();
        engine.enable_memtable_filters();
        let format = Format::of(&engine, state.as_deref())?;
        if state.is_none() && !is_read_only {
            claim(&engine, &format)?;
        }
        let flushed = applied.groups.get(&GROUP).copied().unwrap_or(0);
        let mut applier = Applier::default();
        applier.replay(&engine, flushed)?;
        compact(&engine, effects::compacted(engine.log())?);
        if engine.compacted() > applied.revision {
            // The last run ended before the flush that its compaction needs.
            engine.request_flush();
        }
        engine.pause_preallocation();
        let order = Order::new(engine.revision(), engine.compacted(), options.recent_changes_max);
        Ok(Sequencer {
            dictionaries: Dictionaries::open(&engine, compression),
            engine,
            turns: Arc::default(),
            reservations: Reservations::default(),
            is_read_only,
            format,
            order: Mutex::new(order),
            applier: Mutex::new(applier),
            published: AtomicU64::new(0),
            memtable_bytes_max,
            keep_revisions: options.keep_revisions,
            reclaiming: Mutex::default(),
            trouble: Mutex::default(),
        })
    }

    /// Gives a transaction its revision and appends it to the log, without writing it. Waits while its keys
    /// are reserved.
    ///
    /// # Errors
    /// [`Error::Conflict`], once a new snapshot would show the conflicting commit; [`Error::TooLarge`];
    /// [`Error::Full`] if the disk has room only for deletions; [`Error::Corrupt`] and [`Error::Io`] from the
    /// index; the error that poisoned or stalls the log.
    pub(super) fn submit(
        &self,
        writes: &Writes,
        basis: Option<&Basis<'_>>,
        durability: Durability,
    ) -> Result<Submitted> {
        self.check_writable()?;
        self.retry_stalled()?;
        self.make_room(|| writes.values().any(Option::is_some))?;
        if writes[NAMED].values().any(Option::is_some) {
            self.format.allow_keyspaces(&self.engine)?;
        }
        let keys = || {
            let mut keys = KeySet::default();
            keys.add_writes(writes);
            Arc::new(keys)
        };
        self.submit_in_turn(|| self.try_submit(writes, basis), keys, durability)
    }

    /// As [`Sequencer::submit`], for the `deletions` of all keys that `range` had at `revision`. The caller must
    /// hold tombstones as for a [`Basis`].
    pub(super) fn submit_deletions(
        &self,
        deletions: Option<(Space, Deletions)>,
        (range, revision): (&Arc<KeySet>, i64),
        durability: Durability,
    ) -> Result<Submitted> {
        self.retry_stalled()?;
        self.make_room(|| false)?;
        let basis = Basis { revision, reads: Some(range) };
        let attempt = || {
            let checked = self.pin_recent(Some(&basis));
            let in_index = self.check_index(Some(&basis), checked);
            let mut order = self.order.lock();
            order.recent.unpin(checked);
            in_index?;
            if order.recent.has_changed(checked, range) {
                return Err(Error::Conflict);
            }
            if self.reservations.blocks(|reserved| reserved.overlaps(range)) {
                return Ok(None);
            }
            if let Some((space, deletions)) = &deletions {
                order.append_deletions(self.engine.log(), *space, deletions)?;
            }
            Ok(Some(Submitted { revision: order.revision, ticket: order.ticket }))
        };
        self.submit_in_turn(attempt, || Arc::clone(range), durability)
    }

    /// Frees the memory of the applied changes that no conflict check needs.
    pub(super) fn forget_applied(&self) {
        self.order.lock().recent.forget(self.engine.revision());
    }

    /// Repeats `attempt` while it returns `None`, each time after queueing for a reservation of `keys`.
    fn submit_in_turn(
        &self,
        attempt: impl Fn() -> Result<Option<Submitted>>,
        keys: impl Fn() -> Arc<KeySet>,
        durability: Durability,
    ) -> Result<Submitted> {
        let mut reservation = None;
        let submitted = loop {
            if let Some(submitted) = attempt().transpose() {
                break submitted;
            }
            reservation = Some(self.reservations.reserve(&keys()));
        };
        drop(reservation);
        if matches!(submitted, Err(Error::Conflict)) {
            self.complete_all(durability)?;
        }
        submitted
    }

    /// Requests a background write of the log up to `ticket`. Waits for it only if too many bytes are in
    /// flight.
    ///
    /// # Errors
    /// As [`Sequencer::settle`].
    pub(super) fn settle_later(&self, ticket: Ticket) -> Result<()> {
        if self.engine.log().pending_bytes() > IN_FLIGHT_BYTES_MAX {
            return self.settle(ticket);
        }
        self.turns.ring(ticket);
        Ok(())
    }

    /// Makes the transactions up to `ticket` readable, and as durable as requested.
    ///
    /// # Errors
    /// As [`Sequencer::settle`].
    pub(super) fn complete(&self, ticket: Ticket, durability: Durability) -> Result<()> {
        if durability == Durability::Synced {
            return self.settle(ticket);
        }
        match self.engine.log().pending_bytes() {
            ..WRITE_BEHIND_BYTES => {}
            WRITE_BEHIND_BYTES..=IN_FLIGHT_BYTES_MAX => self.turns.ring_if_idle(ticket),
            _ => return self.settle(ticket),
        }
        // The failed frame may hold earlier commits, whose callers got an error.
        self.engine.log().poisoned().map_or(Ok(()), Err)?;
        self.publish(ticket);
        self.turns.wake_waiters();
        Ok(())
    }

    /// Makes all submitted transactions readable, and as durable as requested.
    fn complete_all(&self, durability: Durability) -> Result<()> {
        let ticket = self.order.lock().ticket;
        self.complete(ticket, durability)
    }

    /// Reserves `keys`, and waits until all earlier commits can be read.
    ///
    /// # Errors
    /// As [`Sequencer::settle`].
    pub(super) fn reserve(&self, keys: &Arc<KeySet>, durability: Durability) -> Result<Reservation<'_>> {
        let reservation = self.reservations.reserve(keys);
        self.complete_all(durability)?;
        Ok(reservation)
    }

    /// Rejects a change to a read-only store.
    pub(super) fn check_writable(&self) -> Result<()> {
        if self.is_read_only {
            let text = "the store was opened read-only; reopen it for writing";
            return Err(Error::refused_as(std::io::ErrorKind::ReadOnlyFilesystem, text));
        }
        Ok(())
    }

    /// Fails all later writes and all waiting feeds if the store's files were deleted.
    fn check_not_deleted(&self) -> Result<()> {
        self.engine.log().check_not_deleted().inspect_err(|_| self.wake_if_poisoned())
    }

    /// Lets all threads that wait for a revision return the error that has poisoned the log, if there is one.
    fn wake_if_poisoned(&self) {
        if self.engine.log().poisoned().is_some() {
            self.turns.wake_waiters();
            self.turns.feeds.stop();
        }
    }

    /// Writes the commits that a shortage of descriptors has held up, if there are any.
    fn retry_stalled(&self) -> Result<()> {
        if self.turns.is_stalled() { self.sync().map(drop) } else { Ok(()) }
    }

    /// A ticket that covers all visible commits; `None` if they are all durable.
    pub(super) fn unsynced_ticket(&self) -> Option<Ticket> {
        Some(Ticket(self.published.load(Ordering::Acquire)))
            .filter(|ticket| *ticket > self.engine.log().durable())
    }

    /// One attempt to submit a transaction; `None` if another thread has reserved one of its keys.
    fn try_submit(&self, writes: &Writes, basis: Option<&Basis<'_>>) -> Result<Option<Submitted>> {
        let checked = self.pin_recent(basis);
        let Dictionaries { compressor, changes, .. } = &self.dictionaries;
        let changes_before = changes.load(Ordering::Acquire);
        let evaluated = self.check_index(basis, checked).and_then(|()| {
            let latest = self.look_up(writes)?;
            Ok((effects::encode(writes, &latest, compressor)?, latest))
        });
        let mut order = self.order.lock();
        order.recent.unpin(checked);
        let (mut body, mut latest) = evaluated?;
        let is_outdated = order.recent.update(checked, writes, &mut latest);
        if let Some(Basis { revision, reads }) = basis
            && (latest.iter().any(|latest| latest.modified > *revision)
                || reads.is_some_and(|reads| order.recent.has_changed(checked, reads)))
        {
            return Err(Error::Conflict);
        }
        // Under the lock, so that `reserve` waits for every commit that passes.
        if self
            .reservations
            .blocks(|reserved| writes.keys().any(|(space, key)| reserved[space].contains(key)))
        {
            return Ok(None);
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

    /// Pins and returns the revision up to which a commit looks changes up in the index. It finds later ones
    /// among the recent changes.
    fn pin_recent(&self, basis: Option<&Basis<'_>>) -> i64 {
        let recent = &mut self.order.lock().recent;
        let revision = basis.map(|basis| basis.revision).filter(|revision| recent.since() <= *revision);
        let checked = revision.unwrap_or_else(|| self.engine.revision());
        recent.pin(checked);
        checked
    }

    /// Looks up the latest state of each written key in the index, in the order of `writes`.
    fn look_up(&self, writes: &Writes) -> Result<Vec<Latest>> {
        let (view, mut latest) = (self.engine.view(), Vec::with_capacity(writes.len()));
        let is_large = writes.len() > FILTERED_KEYS_MIN * view.tables.len().max(1);
        let in_tables = is_large.then(|| view.tables.may_contain(&writes.keys().collect::<Vec<_>>()));
        for (at, (space, key)) in writes.keys().enumerate() {
            let newest = if in_tables.as_ref().is_none_or(|in_tables| in_tables[at]) {
                self.engine.noted(view.newest_version(space, key, i64::MAX))?
            } else {
                view.newest_in_memtables(space, key, i64::MAX)
            };
            latest.push(newest.map_or(Latest::default(), |newest| Latest {
                modified: newest.main,
                create: newest.create,
                version: newest.version,
            }));
        }
        Ok(latest)
    }

    /// Checks the read set against the index, if the transaction's snapshot is older than revision `checked`.
    /// Fails on a conflict.
    fn check_index(&self, basis: Option<&Basis<'_>>, checked: i64) -> Result<()> {
        let Some(&Basis { revision, reads: Some(reads) }) = basis.filter(|basis| basis.revision < checked)
        else {
            return Ok(());
        };
        let view = self.engine.view();
        for space in SPACES {
            for range in reads[space].ranges() {
                if self.engine.noted(view.has_changed(space, &range, (revision + 1, i64::MAX)))? {
                    return Err(Error::Conflict);
                }
            }
        }
        Ok(())
    }

    /// Applies backpressure: runs a maintenance step if the memtables are too large, and rejects puts if disk
    /// space is low.
    fn make_room(&self, has_puts: impl Fn() -> bool) -> Result<()> {
        if self.engine.memtable_bytes() > MEMTABLES_MAX * self.memtable_bytes_max {
            self.upkeep_step(STEP_BYTES)?;
        }
        if self.engine.is_short_of_space() && has_puts() {
            return Err(Error::Full(
                "only deletes and compaction are accepted until space is freed".to_owned(),
            ));
        }
        Ok(())
    }

    /// Waits until all records up to `ticket` are durable and readable. Writes them unless another thread is
    /// writing the log.
    ///
    /// # Errors
    /// The error that poisoned the log, in which case the transaction may or may not survive. A shortage of
    /// descriptors, in which case the transaction stays queued.
    pub(super) fn settle(&self, ticket: Ticket) -> Result<()> {
        let failed = || self.engine.log().poisoned().map_or(Ok(()), Err);
        while let Some(turn) = self.turns.wait(ticket, failed)? {
            assert!(self.write_frame(&turn)?, "{ticket:?} is neither written nor waits to be");
        }
        Ok(())
    }

    /// Compacts the revisions below `revision`; durable on return.
    ///
    /// # Errors
    /// [`Error::Future`]; as [`Sequencer::settle`].
    pub(super) fn compact(&self, revision: i64) -> Result<()> {
        self.check_writable()?;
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

    /// Starts an automatic compaction below `revision`, unless the previous one is not durable yet.
    pub(super) fn start_compaction(&self, revision: i64, durability: Durability) -> Result<()> {
        let ticket = {
            let mut order = self.order.lock();
            if !order.is_compacting() {
                order.compact(self.engine.log(), revision)?;
            }
            order.ticket
        };
        self.write_log(ticket, durability)
    }

    /// Writes the log up to `ticket` and waits for the sync. With `Durability::Unsynced`, only wakes the log
    /// thread to do so.
    fn write_log(&self, ticket: Ticket, durability: Durability) -> Result<()> {
        if durability == Durability::Synced {
            return self.settle(ticket);
        }
        self.turns.ring(ticket);
        self.engine.log().poisoned().map_or(Ok(()), Err)
    }

    /// Makes a copy of the store in the new directory `path`.
    ///
    /// # Errors
    /// As [`Engine::checkpoint`].
    pub(super) fn checkpoint(&self, path: &Path) -> Result<()> {
        self.check_writable()?;
        self.check_not_deleted()?;
        // Sealing only avoids a copy of the newest segment, which is not worth the reserve that deletes need.
        if self.engine.log().has_room_for_segment()? {
            self.end_segment()?;
        } else {
            self.sync()?;
        }
        self.engine.checkpoint(path).map(drop)
    }

    /// Seals the newest segment, and makes the start of the next one durable.
    pub(super) fn end_segment(&self) -> Result<()> {
        let ticket = {
            let mut order = self.order.lock();
            order.end_segment(self.engine.log())?;
            order.ticket
        };
        self.settle(ticket)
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

    /// Waits until all submitted transactions are durable and readable, and returns the last one's revision.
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

    /// Writes and syncs one frame, and applies it to the index. Returns `false` if no records are pending.
    ///
    /// # Errors
    /// [`Error::Io`] and [`Error::Full`]: the log is poisoned, or stalled for lack of descriptors.
    pub(super) fn write_frame(&self, turn: &Turn<'_>) -> Result<bool> {
        let committed = self.engine.log().commit_step().inspect_err(|_| self.wake_if_poisoned());
        turn.set_stalled(committed.is_err() && self.engine.log().poisoned().is_none());
        let Some(durable) = committed? else { return Ok(false) };
        self.publish(durable);
        turn.done(durable);
        Ok(true)
    }

    /// Applies the transactions up to `ticket` to the index, and the compactions that are durable too. Then
    /// freezes the memtable if a flush is due, so that it ends at an exact revision.
    fn publish(&self, ticket: Ticket) {
        let mut applier = self.applier.lock();
        let _guard = self.turns.guard();
        let compacted = {
            let mut order = self.order.lock();
            order.take_entries(ticket, &mut applier.entries);
            order.take_compaction(ticket.min(self.engine.log().durable()))
        };
        self.published.store(ticket.0.max(self.published.load(Ordering::Relaxed)), Ordering::Release);
        let applied = applier.apply(&self.engine, |entries| self.turns.feeds.notify(entries));
        applied.expect("what was encoded here decodes");
        if let Some(revision) = compacted {
            compact(&self.engine, revision);
        }
        if self.engine.wants_flush() {
            self.format.freeze(&self.engine);
        }
    }

    /// Syncs the unsynced commits, does one bounded step of maintenance, and records corruption for
    /// [`Sequencer::take_troubles`].
    ///
    /// # Errors
    /// As [`Engine::maintain_step`].
    pub(super) fn upkeep_step(&self, budget_bytes: u64) -> Result<Work> {
        self.step(budget_bytes, Durability::Synced)
    }

    /// As [`Sequencer::upkeep_step`], but leaves the sync to the log thread. Otherwise a writer that outruns
    /// the disk would hold maintenance to one step per [`IN_FLIGHT_BYTES_MAX`].
    pub(super) fn background_step(&self) -> Result<Work> {
        self.step(STEP_BYTES, Durability::Unsynced)
    }

    fn step(&self, budget_bytes: u64, durability: Durability) -> Result<Work> {
        if self.is_read_only {
            return Ok(Work::Idle);
        }
        self.check_not_deleted()?;
        // Maintenance goes on while the log is stalled: a merge that ends frees descriptors.
        let retried = self.retry_stalled().and_then(|()| {
            self.unsynced_ticket().map_or(Ok(()), |ticket| self.write_log(ticket, durability))
        });
        if retried.is_ok() {
            self.compact_if_due(durability)?;
            self.change_dictionaries_if_due()?;
        }
        // A thread that is applying a commit checks for a flush itself.
        if !self.applier.is_locked() {
            self.publish(Ticket::default());
        }
        let work = self.engine.maintain_step(budget_bytes).inspect_err(|_| self.wake_if_poisoned())?;
        if let Work::Damaged(error) = &work {
            let _ = self.engine.noted::<()>(Err(error.clone()));
        }
        retried.map(|()| work)
    }

    /// Records a maintenance error. Maintenance is retried later.
    pub(super) fn note_trouble(&self, error: Error) {
        *self.trouble.lock() = Some(error);
    }

    /// Returns and clears the background errors.
    pub(super) fn take_troubles(&self) -> Vec<Error> {
        let mut troubles = self.engine.take_damages();
        troubles.extend(self.trouble.lock().take());
        troubles
    }

    /// Shuts the store down: syncs the pending commits, flushes, reclaims space, and records the end of the log.
    ///
    /// # Errors
    /// [`Error::Io`], and the error that poisoned the log.
    pub(super) fn end(&self) -> Result<()> {
        self.sync()?;
        self.maintain_before_close();
        self.check_not_deleted()?;
        let released = self.seal_before_close().and_then(|()| self.release_preallocated());
        self.engine.note_end()?;
        self.engine.log().poisoned().map_or(released, Err)
    }
}

/// Writes the format marker that identifies a new store as an embedded one.
fn claim(engine: &Engine, format: &Format) -> Result<()> {
    assert!(format.freeze(engine), "nothing else is being flushed");
    while !matches!(engine.maintain_step(STEP_BYTES)?, Work::Flushed(_)) {}
    Ok(())
}
