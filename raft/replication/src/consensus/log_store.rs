//! Stores every group's raft log in the member's one shared log.
//!
//! An append only buffers in memory. [`Committer::step`] writes and syncs one frame with all waiting records, and then
//! notifies openraft of those that are durable. Votes take the same path, so votes and entries keep their order.
//!
//! Entries that are no longer in memory are read by [`LogReads`], on a thread that may block on the disk. So the home
//! shard keeps serving clients while a lagging member catches up.
//!
//! A failed read would end raft. Once the groups have started it is retried instead, while the repair runs.
//!
//! INVARIANT: completions are called in the order of their tickets.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use engine::log::{Entry, GroupId, Kind, Log, Record, Ticket};
use futures_util::{Stream, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::clock::while_saving_vote;
use super::formats;
use super::records::{abstention, vote_term};
use super::types::{TypeConfig, entry_of, founding, log_id, placeholder, position, record_of};
use crate::replica::{Availability, GroupProgress, Lifecycle, OtherGroups};
use crate::types::{HOME, Result};

/// Maximum bytes of entry bodies in one read of the log.
const READ_BYTES_MAX: usize = 1024 * 1024;

/// Pause before a failed read of the log is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Wakes the thread or task that calls [`Committer::step`].
pub(crate) type Wake = Arc<dyn Fn() + Send + Sync>;

/// A waiter for records to become durable.
enum Waiter {
    /// openraft's callback for an append, with the group and raft index of the first entry, if there is one.
    Append(IOFlushed<TypeConfig>, Option<(GroupId, u64)>),
    Task(oneshot::Sender<io::Result<()>>),
}

impl Waiter {
    fn complete(self, result: io::Result<()>) {
        match self {
            Waiter::Append(flushed, _) => flushed.io_completed(result),
            // A task that no longer waits is shutting down.
            Waiter::Task(sender) => drop(sender.send(result)),
        }
    }
}

/// Makes appended log records durable. Its owner must call [`Committer::step`] whenever the wake callback, passed when the store was
/// opened, fires.
pub struct Committer {
    log: Arc<Log>,
    waiters: Mutex<VecDeque<(Ticket, Waiter)>>,
    wake: Wake,
    availability: Arc<Availability>,
}

impl Committer {
    pub(super) fn new(log: Arc<Log>, wake: Wake, availability: Arc<Availability>) -> Arc<Self> {
        Arc::new(Committer { log, waiters: Mutex::new(VecDeque::new()), wake, availability })
    }

    /// Writes and syncs one frame, and notifies its waiters. Returns `false` if there was nothing to write.
    ///
    /// # Errors
    /// The log's error. If [the log is poisoned](Committer::is_poisoned), the process should exit. Otherwise a later step retries.
    pub fn step(&self) -> engine::Result<bool> {
        match self.log.commit_step() {
            Ok(None) => Ok(false),
            Ok(Some(durable)) => {
                for waiter in self.take(|ticket| ticket <= durable) {
                    waiter.complete(Ok(()));
                }
                Ok(true)
            }
            Err(error) if !self.is_poisoned() => Err(error),
            Err(error) => {
                for waiter in self.take(|_| true) {
                    waiter.complete(Err(io::Error::other(error.to_string())));
                }
                Err(error)
            }
        }
    }

    /// Whether a write or sync has failed, so that the log accepts nothing more.
    #[must_use]
    pub fn is_poisoned(&self) -> bool {
        self.log.poisoned().is_some()
    }

    /// Records the end of the log. Call it at a clean shutdown, when no append is pending.
    ///
    /// # Errors
    /// The log's error.
    pub fn end(&self) -> engine::Result<()> {
        self.log.close()
    }

    /// The outcome of the sync that makes a group's log durable up to raft index `index`; `None` if it is durable already.
    pub(super) fn pending_sync(
        &self,
        group: GroupId,
        index: u64,
    ) -> Option<oneshot::Receiver<io::Result<()>>> {
        let mut waiters = self.waiters.lock();
        let covers = |(_, waiter): &(Ticket, Waiter)| matches!(waiter, Waiter::Append(_, Some((of, first))) if *of == group && *first <= index);
        let at = waiters.iter().rposition(covers)?;
        let (ticket, (sender, synced)) = (waiters[at].0, oneshot::channel());
        waiters.insert(at + 1, (ticket, Waiter::Task(sender)));
        Some(synced)
    }

    /// Starts a sync of the log, unless one is pending. It stores the vote of `group` once more, which changes nothing.
    pub(super) fn start_sync(&self, group: GroupId) {
        // Raft's votes are appended under this lock too, so this one cannot follow a newer one.
        let waiters = self.waiters.lock();
        let vote = self.log.vote(group).filter(|_| waiters.is_empty());
        let Some((term, body)) = vote.and_then(|body| Some((vote_term(&body)?, body))) else { return };
        let record = Record { group, kind: Kind::Vote, term, index: 0, body };
        // The log thread reports a poisoned log.
        let _ = self.append_locked(waiters, [record], Waiter::Task(oneshot::channel().0));
    }

    /// Removes and returns the waiters of the sync that has just completed, and records the sync's duration.
    fn take(&self, done: impl Fn(Ticket) -> bool) -> Vec<Waiter> {
        let mut waiters = self.waiters.lock();
        let n = waiters.iter().take_while(|(ticket, _)| done(*ticket)).count();
        let (mut syncs, now) = (self.availability.syncs.lock(), Instant::now());
        syncs.finish(now);
        if n < waiters.len() {
            syncs.start(now);
        }
        waiters.drain(..n).map(|(_, waiter)| waiter).collect()
    }

    fn append(&self, records: impl IntoIterator<Item = Record>, waiter: Waiter) -> io::Result<()> {
        self.append_locked(self.waiters.lock(), records, waiter)
    }

    /// Appends under the lock of `waiters`, so that they are queued in ticket order.
    fn append_locked(
        &self,
        mut waiters: MutexGuard<'_, VecDeque<(Ticket, Waiter)>>,
        records: impl IntoIterator<Item = Record>,
        waiter: Waiter,
    ) -> io::Result<()> {
        let ticket = self.log.append(records).map_err(into_io)?;
        if waiters.is_empty() {
            self.availability.syncs.lock().start(Instant::now());
        }
        waiters.push_back((ticket, waiter));
        drop(waiters);
        (self.wake)();
        Ok(())
    }
}

/// The queue of log reads that block on the disk. Its owner calls [`LogRead::run`] on each, on a thread that may block.
pub struct LogReads(mpsc::UnboundedReceiver<LogRead>);

impl LogReads {
    /// Waits for the next read; `None` once the store has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<LogRead> {
        self.0.recv().await
    }
}

/// Work that a task waits for: reading up to a MiB of entries, encoding the state for a raft snapshot, or recording a format version.
pub struct LogRead(Box<dyn FnOnce() + Send + Sync>);

impl LogRead {
    /// Performs the blocking work, and sends the result to the waiting task.
    pub fn run(self) {
        self.0();
    }
}

/// openraft's log storage for one group, on the member's shared log.
#[derive(Clone)]
pub(super) struct LogStore {
    log: Arc<Log>,
    group: GroupId,
    /// The progress trackers to notify when this group's log changes; `None` for the home group.
    progress: Option<(Arc<GroupProgress>, Arc<OtherGroups>)>,
    committer: Arc<Committer>,
    reads: mpsc::UnboundedSender<LogRead>,
    reading: Arc<AtomicUsize>,
    /// The store's lifecycle, set once the groups have started.
    running: Arc<OnceLock<Arc<Lifecycle>>>,
}

impl LogStore {
    /// Creates the home group's log store.
    pub(super) fn new(log: Arc<Log>, committer: Arc<Committer>) -> (Self, LogReads) {
        let (reads, asked) = mpsc::unbounded_channel();
        let store = LogStore {
            log,
            group: HOME,
            progress: None,
            committer,
            reads,
            running: Arc::default(),
            reading: Arc::default(),
        };
        (store, LogReads(asked))
    }

    /// The log store of another group.
    pub(super) fn of(&self, group: GroupId, progress: Arc<GroupProgress>, all: Arc<OtherGroups>) -> Self {
        LogStore { group, progress: Some((progress, all)), ..self.clone() }
    }

    fn note_change(&self) {
        if let Some((progress, all)) = &self.progress {
            progress.appended.notify_one();
            if progress.reported.take_ahead() {
                all.commits.notify_one();
            }
        }
    }

    /// Truncates the log after `(term, index)`, and appends a membership with `member` as the only voter. Call it
    /// before raft starts, so that the entry is durable before the first vote is.
    pub(super) fn leave_to(&self, member: u64, (term, index): (u64, u64)) -> Result<()> {
        let index = index + 1;
        let (body, _) = founding(&[member], (term, index))?;
        self.log.append([Record { group: self.group, kind: Kind::Entry, term, index, body }])?;
        Ok(())
    }

    /// Reads a prefix of the entries `from..to`, in openraft's indexes. Empty if entry `from` is missing.
    pub(super) async fn entries(&self, from: u64, to: u64) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        let (from, to) = (from.saturating_add(1), to.saturating_add(1));
        let stored = self.view().entries(from, to).await?;
        stored.into_iter().map(entry_of).collect()
    }

    pub(super) fn committer(&self) -> Arc<Committer> {
        Arc::clone(&self.committer)
    }

    /// A read-only view, usable as long as raft runs.
    pub(super) fn view(&self) -> LogView {
        LogView {
            log: Arc::clone(&self.log),
            group: self.group,
            reads: self.reads.downgrade(),
            reading: Arc::clone(&self.reading),
            running: Arc::clone(&self.running),
        }
    }
}

/// A read-only view of a group's log. It does not keep the read queue open.
#[derive(Clone)]
pub(super) struct LogView {
    log: Arc<Log>,
    group: GroupId,
    reads: mpsc::WeakUnboundedSender<LogRead>,
    /// Number of reads of any group's log that are queued for the disk, or running.
    reading: Arc<AtomicUsize>,
    running: Arc<OnceLock<Arc<Lifecycle>>>,
}

impl LogView {
    /// The view of another group's log.
    pub(super) fn of(&self, group: GroupId) -> LogView {
        LogView { group, ..self.clone() }
    }

    pub(super) fn group(&self) -> GroupId {
        self.group
    }

    /// The error for a committed entry that the log does not have.
    pub(super) fn missing(&self, index: u64) -> io::Error {
        io::Error::other(format!("committed entry {index} of group {} is missing from the log", self.group))
    }

    /// From now until the store stops, failed reads of every group's log are retried.
    pub(super) fn retry_reads(&self, lifecycle: Arc<Lifecycle>) {
        self.running.get_or_init(|| lifecycle);
    }

    /// Reads a prefix of the entries with `from <= raft index < to`. Empty if entry `from` is missing.
    pub(super) async fn entries(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        loop {
            if let Some(entries) = self.try_entries(from, to).await? {
                return Ok(entries);
            }
            Box::pin(tokio::time::sleep(RETRY_PAUSE)).await;
        }
    }

    /// One attempt of [`LogView::entries`]. Returns `None` if the caller should retry.
    async fn try_entries(&self, from: u64, to: u64) -> io::Result<Option<Vec<Entry>>> {
        match self.read(from, to).await? {
            Err(error) if self.running.get().is_some_and(|lifecycle| !lifecycle.is_stopping()) => {
                // The repair reports corruption.
                if !error.is_corruption() {
                    tracing::warn!(%error, "failed to read the log; retrying");
                }
                Ok(None)
            }
            read => read.map(Some).map_err(into_io),
        }
    }

    /// Reads a prefix of the entries `from..to` in a single attempt. The outer error means that the store has stopped.
    pub(super) async fn read(&self, from: u64, to: u64) -> io::Result<engine::Result<Vec<Entry>>> {
        if let Some(recent) = self.log.recent_entries(self.group, from, to, READ_BYTES_MAX) {
            return Ok(Ok(recent));
        }
        let (log, group, reading) = (Arc::clone(&self.log), self.group, Arc::clone(&self.reading));
        reading.fetch_add(1, Ordering::Relaxed);
        let read = move || {
            let entries = log.entries(group, from, to, READ_BYTES_MAX);
            reading.fetch_sub(1, Ordering::Relaxed);
            entries
        };
        self.on_read_thread(read).await
    }

    pub(super) fn is_reading(&self) -> bool {
        self.reading.load(Ordering::Relaxed) > 0
    }

    pub(super) async fn on_read_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + Sync + 'static,
    ) -> io::Result<T> {
        let closed = || io::Error::other("log reader has stopped");
        let (sender, result) = oneshot::channel();
        // The task may have ended.
        let read = LogRead(Box::new(move || drop(sender.send(work()))));
        self.reads.upgrade().ok_or_else(closed)?.send(read).map_err(|_| closed())?;
        result.await.map_err(|_| closed())
    }
}

/// Converts `range` to a half-open pair: its first index, and its last index plus one.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last + 1,
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        let ((from, to), mut entries) = (bounds(&range), Vec::new());
        let Some(stored) = self.log.bounds(self.group) else { return Ok(entries) };
        // The range may exceed the log at both ends, but nothing between them may be left out.
        let (mut next, to) = (from.max(stored.purged.1), to.min(stored.last.1));
        while next < to {
            let chunk = self.entries(next, to).await?;
            if chunk.is_empty() {
                return Err(self.view().missing(next + 1));
            }
            next += chunk.len() as u64;
            entries.extend(chunk);
        }
        Ok(entries)
    }

    /// Returns placeholders. openraft calls this only for entries that it passes to the state machine, which
    /// reads them itself (see `machine::loading`).
    async fn entries_stream<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = io::Result<EntryOf<TypeConfig>>> + Send {
        let (from, to) = bounds(&range);
        stream::iter((from + 1..=to).map(move |index| {
            let term = self.log.term_at(self.group, index).ok_or_else(|| self.view().missing(index))?;
            Ok(placeholder(term, index))
        }))
    }

    /// Reads entries to replicate, or returns a placeholder if the first is unreadable or was truncated. The
    /// network rejects that, and openraft starts the stream again. It allows nothing else: an error ends raft, an
    /// empty result breaks its contract, and waiting for the repair would block every purge.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        let (from, to) = (start.saturating_add(1), end.saturating_add(1));
        let stored = self.view().try_entries(from, to).await?.unwrap_or_default();
        if stored.is_empty() && from < to {
            Box::pin(tokio::time::sleep(RETRY_PAUSE)).await;
            let last_term = || self.log.bounds(self.group).map_or(0, |bounds| bounds.last.0);
            return Ok(vec![placeholder(self.log.term_at(self.group, from).unwrap_or_else(last_term), from)]);
        }
        stored.into_iter().map(entry_of).collect()
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<TypeConfig>>> {
        let stored: Option<VoteOf<TypeConfig>> =
            self.log.vote(self.group).map(|bytes| formats::from_json(&bytes)).transpose()?;
        // A restored or imported log has entries, but no vote. A leader's term must exceed theirs.
        let term = self.log.bounds(self.group).map_or(0, |bounds| bounds.last.0);
        let is_behind = stored.map_or(0, |vote| vote.leader_id.term) < term;
        Ok(if is_behind { Some(formats::from_json(&abstention(term))?) } else { stored })
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let Some(bounds) = self.log.bounds(self.group) else { return Ok(LogState::default()) };
        let id = |(term, index): (u64, u64)| (index > 0).then(|| log_id(term, index));
        Ok(LogState { last_purged_log_id: id(bounds.purged), last_log_id: id(bounds.last) })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<TypeConfig>) -> io::Result<()> {
        let body = formats::to_json(vote).into();
        let record =
            Record { group: self.group, kind: Kind::Vote, term: vote.leader_id.term, index: 0, body };
        let (sender, durable) = oneshot::channel();
        self.committer.append([record], Waiter::Task(sender))?;
        while_saving_vote(durable).await.map_err(|_| io::Error::other("log is closed"))?
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<TypeConfig>> + Send,
        I::IntoIter: Send,
    {
        let record = |entry| record_of(self.group, entry);
        let records = entries.into_iter().map(record).collect::<io::Result<Vec<_>>>()?;
        let first = records.first().map(|record| (record.group, record.index));
        self.committer.append(records, Waiter::Append(callback, first))?;
        self.note_change();
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<TypeConfig>>) -> io::Result<()> {
        let index = last.map_or(1, |last| position(&last).1 + 1);
        let body = Bytes::new();
        let record = Record { group: self.group, kind: Kind::Truncate, term: 0, index, body };
        self.log.append([record]).map_err(into_io)?;
        self.note_change();
        Ok(())
    }

    async fn purge(&mut self, upto: LogIdOf<TypeConfig>) -> io::Result<()> {
        let (term, index) = position(&upto);
        self.log.purge(self.group, term, index);
        Ok(())
    }
}

fn into_io(error: engine::Error) -> io::Error {
    io::Error::other(error.to_string())
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;
    use engine::{Engine, Options};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reads_beyond_the_log_keep_openrafts_contract() {
        let engine = Engine::open(Arc::new(MemoryDisk::new()), Options::default()).expect("opens").engine;
        let log = Arc::clone(engine.log());
        // As after a raft snapshot, the log starts in the middle.
        let body = founding(&[1], (1, 1)).expect("encoded").0;
        let entry = |index| Record { group: HOME, kind: Kind::Entry, term: 1, index, body: body.clone() };
        log.append((5..=8).map(entry)).expect("appended");
        log.purge(HOME, 1, 5);
        let committer = Committer::new(Arc::clone(&log), Arc::new(|| ()), Arc::default());
        let (mut store, mut reads) = LogStore::new(log, committer);
        tokio::spawn(async move {
            while let Some(read) = reads.next().await {
                read.run();
            }
        });
        let all = store.try_get_log_entries(..).await.expect("read");
        assert_eq!(Vec::from_iter(all.iter().map(|entry| position(&entry.log_id).1)), [6, 7, 8]);
        let truncated = store.limited_get_log_entries(8, 10).await.expect("an error would end raft");
        assert_eq!(truncated, [placeholder(1, 9)]);
        assert!(record_of(HOME, placeholder(1, 9)).is_err(), "it is never sent");
    }
}
