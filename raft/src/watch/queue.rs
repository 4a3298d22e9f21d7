//! Holds the state of one watch stream: its watchers, and the queue of events that its client has not read
//! yet.
//!
//! A stream uses little memory, however slow its client is. Events for live watchers are shared with all
//! streams, and released once they leave the member's buffer of recent changes. For a lagging watcher, only
//! about one response is copied from the log at a time.
//!
//! INVARIANTS
//! * A watcher's queued events, followed by the log from its cursor on, are exactly the events that it has
//!   yet to receive, without gaps or duplicates.
//! * The header revision of a progress notification or of a complete event response never passes an event
//!   that the watcher has yet to receive.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use engine::KeyRange;
use tokio::sync::{Notify, OwnedSemaphorePermit};

use super::lag::Owner;
use super::lagging::Lagging;
use super::large::Large;
use super::merged::MergedStream;
use super::messages::WatchAnswer;
use crate::replica::Batch;
use crate::state::{KeyChange, LargeChange};
use crate::types::{Budget, Held};

/// Maximum bytes of changes queued for a stream, unless they came in a burst. A watcher that would exceed it
/// lags instead. The changes are shared, so this bounds the memory of the queue's items.
const QUEUE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum number of a stream's `ended_ids`. It keeps the lowest, which would be assigned first.
const ENDED_IDS_MAX: usize = 1024;

/// The queue limit for a burst, and for a merged stream, which receives its changes a round at a time. The
/// writes that three API servers have in flight exceed [`QUEUE_BYTES_MAX`], and a lagging watcher's shard would
/// decompress them all once more.
pub(super) const BURST_QUEUE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A queue with fewer items holds a burst. So few take less memory than one chunk of a response.
const BURST_ITEMS_MAX: usize = 128;

/// The age stamp of a shared batch: the revision and the shard's `offered_bytes` when it was queued. A batch
/// that is too old by either measure is released, which bounds shared memory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stamp {
    pub(super) revision: i64,
    /// Total bytes offered by the rounds of the shard's cohorts.
    pub(super) offered_bytes: u64,
}

impl Stamp {
    /// A stamp for a batch from the in-memory tail. Such batches age only by revision, not by offered bytes.
    pub(super) fn at(revision: i64) -> Stamp {
        Stamp { revision, offered_bytes: 0 }
    }
}

/// Whether a queued batch is shared with other streams, or is this stream's own copy.
enum Memory {
    Shared(Stamp),
    /// The batch is a copy for this stream alone.
    Own {
        _held: Held,
    },
}

/// A watcher's delivery options.
#[derive(Debug, Clone, Copy)]
pub(super) struct Manner {
    pub(super) prev_kv: bool,
    pub(super) fragment: bool,
    /// The compaction revision when the watcher was created.
    pub(super) compacted: i64,
}

/// The state of one watcher in a stream.
pub(super) struct Watcher {
    pub(super) range: KeyRange,
    /// The watcher's cursor: the first revision that it has yet to receive.
    pub(super) next: i64,
    /// The requested start revision, or 0 for none. No progress notification is sent before it.
    pub(super) start: i64,
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
    pub(super) manner: Manner,
    /// `Some` if the watcher wants periodic progress notifications: whether it was sent a response since the
    /// last check.
    pub(super) told: Option<bool>,
    /// The watcher's slot in its connection's limit on watches.
    pub(super) _permit: OwnedSemaphorePermit,
}

impl Watcher {
    pub(super) fn wants(&self, change: &KeyChange) -> bool {
        let filtered = if change.put.is_some() { self.no_put } else { self.no_delete };
        !filtered && change.revision >= self.next
    }
}

/// An item in a stream's queue.
pub(super) enum Queued {
    Answer(WatchAnswer),
    Changes(Changes),
    Large { watch_id: i64, manner: Manner, range: KeyRange, change: Large },
}

impl Queued {
    /// The watch ID, if this is a cancellation.
    fn end(&self) -> Option<i64> {
        match self {
            Queued::Answer(answer) if answer.canceled => Some(answer.watch_id),
            _ => None,
        }
    }
}

/// Changes queued for one watcher. Responses are built from them one by one, on demand.
pub(super) struct Changes {
    pub(super) watch_id: i64,
    pub(super) manner: Manner,
    /// The batch that holds the changes. Its last revision goes into the header of the last response.
    pub(super) batch: Arc<Batch>,
    /// The positions in `batch` of this watcher's changes. The first `told` of them were already sent.
    pub(super) picks: Vec<u32>,
    pub(super) told: usize,
    /// Bytes of the unsent changes; charged to the budget if the batch is a copy for this stream alone.
    pub(super) bytes: usize,
    memory: Memory,
}

impl Changes {
    pub(super) fn to_tell(&self) -> impl Iterator<Item = &KeyChange> {
        self.picks[self.told..].iter().map(|place| &self.batch.changes[*place as usize])
    }

    fn last_told(&self) -> Option<&KeyChange> {
        let place = self.picks[..self.told].last()?;
        Some(&self.batch.changes[*place as usize])
    }

    /// Copies the unsent changes of as many complete revisions as fit into `bytes`. Returns the copy, and the
    /// first revision that is not in it. The remainder of a partly sent revision is always copied.
    fn begin(&self, bytes: usize, budget: &Arc<Budget>) -> (Option<Changes>, Option<i64>) {
        let (mut begun, mut size) = (Vec::<&KeyChange>::new(), 0);
        let mut later = None;
        for change in self.to_tell() {
            let before = begun.last().copied().or(self.last_told());
            let is_next = before.is_none_or(|before| before.revision < change.revision);
            if is_next && size + change.size() > bytes {
                later = Some(change.revision);
                break;
            }
            size += change.size();
            begun.push(change);
        }
        let last = later.map_or(self.batch.last, |later| later - 1);
        let copy = (!begun.is_empty()).then(|| Changes {
            watch_id: self.watch_id,
            manner: self.manner,
            picks: (0..begun.len() as u32).collect(),
            batch: Arc::new(Batch { last, ..Batch::of_copies(&begun) }),
            told: 0,
            bytes: size,
            memory: Memory::Own { _held: budget.hold(size) },
        });
        (copy, later)
    }
}

/// The state of a watch stream that is stored in its hub.
pub(super) struct StreamState {
    pub(super) owner: Arc<Owner>,
    pub(super) watchers: BTreeMap<i64, Watcher>,
    /// The watchers that are behind, and catch up from the log.
    pub(super) lagging: Lagging,
    /// Start revision and id of the watchers whose start was in the future when they were created.
    pub(super) future_starts: BTreeSet<(i64, i64)>,
    pub(super) changed: Arc<Notify>,
    queue: VecDeque<Queued>,
    pub(super) queued_bytes: usize,
    next_id: i64,
    /// IDs that the client chose for watches which have ended without its cancel request. That may be on its way,
    /// and would end another watch that was assigned the ID.
    pub(super) ended_ids: BTreeSet<i64>,
    /// A progress notification is due once all events up to this revision are queued.
    pub(super) progress_at: Option<i64>,
    /// The highest revision in the header of a response that was queued, cancellations aside.
    pub(super) highest: i64,
    /// The highest revision that the stream's watchers have read from the log. It may be ahead of the hub's
    /// position.
    pub(super) read_upto: i64,
    /// The state for watches over several replica sets; set if the stream's watchers are in cohorts.
    pub(super) merged: Option<Box<MergedStream>>,
}

impl StreamState {
    pub(super) fn new(changed: Arc<Notify>) -> Self {
        StreamState {
            owner: Arc::default(),
            watchers: BTreeMap::new(),
            lagging: Lagging::default(),
            future_starts: BTreeSet::new(),
            changed,
            queue: VecDeque::new(),
            queued_bytes: 0,
            next_id: 0,
            ended_ids: BTreeSet::new(),
            progress_at: None,
            highest: 0,
            read_upto: 0,
            merged: None,
        }
    }

    /// The ID for a watch whose client has chosen none.
    pub(super) fn assign_id(&mut self) -> i64 {
        while self.ended_ids.remove(&self.next_id) || self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Removes a watcher. Its ID is not assigned until the client cancels it.
    pub(super) fn remove(&mut self, watch_id: i64) -> Option<Watcher> {
        let watcher = self.watchers.remove(&watch_id)?;
        if watch_id >= self.next_id && self.ended_ids.insert(watch_id) && self.ended_ids.len() > ENDED_IDS_MAX
        {
            self.ended_ids.pop_last();
        }
        Some(watcher)
    }

    /// Moves a watcher's cursor past `revision`.
    pub(super) fn pass(&mut self, watch_id: i64, revision: i64) {
        let watcher = self.watchers.get_mut(&watch_id).expect("a watcher of the stream");
        watcher.next = watcher.next.max(revision + 1);
        if self.lagging.contains(&watch_id) {
            self.lagging.insert(watch_id, watcher.next);
        }
    }

    /// Whether more history may be queued: true while the queue holds less than half of `bytes`, or of a
    /// merged stream's window if that is larger.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.queued_bytes < bytes.max(self.merged.as_ref().map_or(0, |merged| merged.window_bytes)) / 2
    }

    pub(super) fn answer(&mut self, answer: WatchAnswer) {
        if !answer.canceled {
            self.highest = self.highest.max(answer.revision);
        }
        self.queue.push_back(Queued::Answer(answer));
        self.changed.notify_one();
    }

    /// Queues changes for a live watcher; `false` if there is no room.
    pub(super) fn queue(&mut self, watch_id: i64, batch: &Arc<Batch>, picks: Vec<u32>, now: Stamp) -> bool {
        let bytes: usize = picks.iter().map(|pick| batch.changes[*pick as usize].size()).sum();
        let is_burst = self.merged.is_some() || self.queue.len() < BURST_ITEMS_MAX;
        let bytes_max = if is_burst { BURST_QUEUE_BYTES_MAX } else { QUEUE_BYTES_MAX };
        if self.queued_bytes > 0 && self.queued_bytes + bytes > bytes_max {
            return false;
        }
        self.push_changes(watch_id, Arc::clone(batch), picks, bytes, Memory::Shared(now));
        true
    }

    /// Queues copies of changes for a watcher that reads the log.
    pub(super) fn queue_copies(&mut self, watch_id: i64, batch: Batch, budget: &Arc<Budget>) {
        let bytes = batch.changes.iter().map(KeyChange::size).sum();
        let picks = (0..batch.changes.len() as u32).collect();
        self.push_changes(watch_id, Arc::new(batch), picks, bytes, Memory::Own { _held: budget.hold(bytes) });
    }

    /// Queues a large deletion if it may affect the watcher. The queue limit does not apply, since only its
    /// log location is queued.
    pub(super) fn queue_large(&mut self, watch_id: i64, change: &LargeChange) {
        let watcher = &self.watchers[&watch_id];
        if !watcher.no_delete && change.revision >= watcher.next && change.may_concern(&watcher.range) {
            self.push_large(watch_id, Large::Logged(change.clone()));
        }
    }

    /// Queues a revision that is read from its sources in pages. `keys` are its lowest and its highest key.
    pub(super) fn queue_pages(&mut self, watch_id: i64, revision: i64, keys: &(Bytes, Bytes)) {
        let Watcher { ref range, next, no_put, no_delete, .. } = self.watchers[&watch_id];
        if revision >= next && range.start <= keys.1 && range.end.as_ref().is_none_or(|end| keys.0 < *end) {
            self.push_large(watch_id, Large::Paged { revision, no_put, no_delete });
        }
    }

    fn push_large(&mut self, watch_id: i64, change: Large) {
        let watcher = self.watchers.get_mut(&watch_id).expect("a watcher of the stream");
        if let Some(told) = &mut watcher.told {
            *told = true;
        }
        self.highest = self.highest.max(change.revision());
        let (manner, range) = (watcher.manner, watcher.range.clone());
        self.queue.push_back(Queued::Large { watch_id, manner, range, change });
        self.changed.notify_one();
    }

    fn push_changes(
        &mut self,
        watch_id: i64,
        batch: Arc<Batch>,
        picks: Vec<u32>,
        bytes: usize,
        memory: Memory,
    ) {
        let watcher = self.watchers.get_mut(&watch_id).expect("it wants these changes");
        if let Some(told) = &mut watcher.told {
            *told = true;
        }
        let manner = watcher.manner;
        self.highest = self.highest.max(batch.last);
        let changes = Changes { watch_id, manner, batch, picks, told: 0, bytes, memory };
        self.queued_bytes += bytes;
        self.queue.push_back(Queued::Changes(changes));
        self.changed.notify_one();
    }

    /// Whether the queue holds a shared batch that dates from `gone` or earlier, by revision or by offered
    /// bytes. If so, the client is slow.
    pub(super) fn has_old(&self, gone: Stamp) -> bool {
        self.changes().any(|changes| {
            matches!(changes.memory, Memory::Shared(at) if at.revision <= gone.revision || at.offered_bytes < gone.offered_bytes)
        })
    }

    /// Releases all shared batches in the queue. Keeps private copies of about the first `bytes` bytes of
    /// changes, and drops later changes, which are read from the log again. Returns the watchers that lag as
    /// a result.
    pub(super) fn let_go(&mut self, bytes: usize, budget: &Arc<Budget>) -> Vec<i64> {
        // Cancelled watchers still receive all events before their cancellation.
        let ended: BTreeSet<i64> = self.queue.iter().filter_map(Queued::end).collect();
        // For each watcher, the first revision that is dropped from the queue.
        let mut missed: BTreeMap<i64, i64> = BTreeMap::new();
        self.queued_bytes = 0;
        for queued in std::mem::take(&mut self.queue) {
            let kept = match queued {
                Queued::Answer(answer) if answer.is_progress() => {
                    if answer.watch_id == -1 && !missed.is_empty() {
                        self.progress_at = self.progress_at.max(Some(answer.revision));
                        continue;
                    }
                    if missed.contains_key(&answer.watch_id) {
                        continue;
                    }
                    Queued::Answer(answer)
                }
                Queued::Large { watch_id, .. } | Queued::Changes(Changes { watch_id, .. })
                    if missed.contains_key(&watch_id) =>
                {
                    continue;
                }
                Queued::Changes(changes) if matches!(changes.memory, Memory::Shared(_)) => {
                    let has_ended = ended.contains(&changes.watch_id);
                    let room = if has_ended { usize::MAX } else { bytes.saturating_sub(self.queued_bytes) };
                    let (begun, later) = changes.begin(room, budget);
                    missed.extend(later.map(|revision| (changes.watch_id, revision)));
                    let Some(begun) = begun else { continue };
                    Queued::Changes(begun)
                }
                other => other,
            };
            if let Queued::Changes(changes) = &kept {
                self.queued_bytes += changes.bytes;
            }
            self.queue.push_back(kept);
        }
        let mut lag = Vec::new();
        for (watch_id, revision) in missed {
            let Some(watcher) = self.watchers.get_mut(&watch_id) else { continue };
            watcher.next =
                if self.lagging.contains(&watch_id) { watcher.next.min(revision) } else { revision };
            if self.lagging.insert(watch_id, watcher.next) {
                lag.push(watch_id);
            }
        }
        lag
    }

    /// Queues a response ahead of all others.
    pub(super) fn answer_first(&mut self, answer: WatchAnswer) {
        self.queue.push_front(Queued::Answer(answer));
        self.changed.notify_one();
    }

    pub(super) fn pop(&mut self) -> Option<Queued> {
        let queued = self.queue.pop_front()?;
        if let Queued::Changes(changes) = &queued {
            self.queued_bytes -= changes.bytes;
        }
        Some(queued)
    }

    /// Returns unsent changes to the front of the queue.
    pub(super) fn put_back(&mut self, changes: Changes) {
        self.queued_bytes += changes.bytes;
        self.queue.push_front(Queued::Changes(changes));
    }

    /// Drops the queued changes and progress notifications of a watcher that cannot receive all its changes.
    /// Its cancellation must come next, since a notification for the whole stream would pass the dropped
    /// events. Moves a queued cancellation to the front, and returns `true` if there is none yet.
    pub(super) fn forget(&mut self, watch_id: i64) -> bool {
        let ends = |queued: &Queued| matches!(queued, Queued::Answer(answer) if answer.watch_id == watch_id && answer.canceled);
        // After its cancellation, the queue may have items of a new watcher with the same ID.
        let end = self.queue.iter().position(ends);
        let cancellation = end.and_then(|end| self.queue.remove(end));
        let mut place = 0;
        self.retain(|queued| {
            let is_before = end.is_none_or(|end| place < end);
            place += 1;
            let of = match queued {
                Queued::Answer(answer) => answer.is_progress().then_some(answer.watch_id),
                Queued::Changes(Changes { watch_id, .. }) | Queued::Large { watch_id, .. } => Some(*watch_id),
            };
            !(is_before && of == Some(watch_id))
        });
        if let Some(cancellation) = cancellation {
            self.queue.push_front(cancellation);
        }
        end.is_none()
    }

    /// Drops the queued items that `keep` rejects.
    pub(super) fn retain(&mut self, keep: impl FnMut(&Queued) -> bool) {
        self.queue.retain(keep);
        self.queued_bytes = self.changes().map(|changes| changes.bytes).sum();
    }

    /// The queued changes, in order.
    pub(super) fn changes(&self) -> impl Iterator<Item = &Changes> {
        self.queue
            .iter()
            .filter_map(|queued| if let Queued::Changes(changes) = queued { Some(changes) } else { None })
    }

    /// Watch id, first revision and bytes of the changes in the queue, in order.
    pub(super) fn backlog(&self) -> impl Iterator<Item = (i64, i64, usize)> {
        self.queue.iter().filter_map(|queued| match queued {
            Queued::Answer(_) => None,
            Queued::Changes(changes) => {
                Some((changes.watch_id, changes.to_tell().next()?.revision, changes.bytes))
            }
            Queued::Large { watch_id, change, .. } => Some((*watch_id, change.revision(), 0)),
        })
    }

    /// Whether a progress request is pending.
    pub(super) fn wants_progress(&self) -> bool {
        self.progress_at.is_some()
    }

    /// Queues the progress notification if it is due at `position`. Returns `true` if no request remains
    /// pending.
    pub(super) fn give_progress(&mut self, position: i64) -> bool {
        let Some(at) = self.progress_at else { return true };
        // A client resumes after this revision, and would get any event above it twice.
        if position < at.max(self.read_upto) || !self.lagging.is_empty() {
            return false;
        }
        self.progress_at = None;
        self.answer(WatchAnswer { watch_id: -1, revision: position, ..WatchAnswer::default() });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::PutChange;

    fn watcher(state: &mut StreamState, id: i64) {
        let manner = Manner { prev_kv: false, fragment: false, compacted: 0 };
        let range = KeyRange::all();
        let _permit = crate::watch::WatchQuota::default().admit(0).expect("no limit");
        let watcher = Watcher {
            range,
            next: 1,
            start: 0,
            no_put: false,
            no_delete: false,
            manner,
            told: None,
            _permit,
        };
        state.watchers.insert(id, watcher);
    }

    /// Two changes of 1,000 bytes, of this revision and the next.
    fn batch(revision: i64) -> Arc<Batch> {
        let change = |revision| {
            let value = Bytes::from(vec![0; 1000]);
            let put = Some(PutChange { create: revision, version: 1, lease: 0, value });
            KeyChange { revision, sub: 0, key: Bytes::from_static(b"k"), put, previous: None }
        };
        let changes = vec![change(revision), change(revision + 1)];
        Arc::new(Batch { after: revision - 1, last: revision + 1, changes, ..Batch::default() })
    }

    fn queued(state: &StreamState) -> Vec<String> {
        let told = |queued: &Queued| match queued {
            Queued::Answer(answer) if answer.canceled => format!("{} ends", answer.watch_id),
            Queued::Answer(answer) => format!("{} is at {}", answer.watch_id, answer.revision),
            Queued::Large { watch_id, .. } => format!("{watch_id}: large"),
            Queued::Changes(changes) => {
                let revisions: Vec<i64> = changes.to_tell().map(|change| change.revision).collect();
                format!("{}: {revisions:?}", changes.watch_id)
            }
        };
        state.queue.iter().map(told).collect()
    }

    #[test]
    fn a_burst_may_fill_more_of_the_queue_than_a_trickle() {
        for (changes, want, why) in
            [(1, QUEUE_BYTES_MAX, "many items"), (200, BURST_QUEUE_BYTES_MAX, "few items")]
        {
            let mut state = StreamState::new(Arc::default());
            watcher(&mut state, 1);
            let batch = batch(2);
            while state.queue(1, &batch, vec![0; changes], Stamp::at(3)) {}
            let item_bytes = changes * batch.changes[0].size();
            assert!(
                (want - item_bytes..=want).contains(&state.queued_bytes),
                "{why}: {}",
                state.queued_bytes
            );
        }
        assert!(BURST_ITEMS_MAX * size_of::<Queued>() < Budget::new(1).piece_bytes());
    }

    #[test]
    fn no_progress_notification_passes_the_dropped_events_of_a_cancelled_watcher() {
        let mut state = StreamState::new(Arc::default());
        watcher(&mut state, 1);
        assert!(state.queue(1, &batch(2), vec![0, 1], Stamp::at(3)));
        for watch_id in [1, -1] {
            state.answer(WatchAnswer { watch_id, revision: 3, ..WatchAnswer::default() });
        }
        state.answer(WatchAnswer { watch_id: 1, canceled: true, ..WatchAnswer::default() });
        // A new watcher has the same ID.
        assert!(state.queue(1, &batch(4), vec![0], Stamp::at(5)));
        assert!(!state.forget(1));
        assert_eq!(queued(&state), ["1 ends", "-1 is at 3", "1: [4]"]);
    }

    #[test]
    fn a_stream_that_nobody_reads_keeps_the_next_answer_alone() {
        let mut state = StreamState::new(Arc::default());
        let budget = Budget::new(1 << 20);
        (1..=3).for_each(|id| watcher(&mut state, id));
        let progress = |watch_id, revision| WatchAnswer { watch_id, revision, ..WatchAnswer::default() };
        let old = [batch(2), batch(4)];
        for batch in &old {
            assert!(state.queue(1, batch, vec![0, 1], Stamp::at(batch.last)));
            assert!(state.queue(2, batch, vec![0], Stamp::at(batch.last)));
            assert!(state.queue(3, batch, vec![1], Stamp::at(batch.last)));
        }
        state.answer(progress(-1, 5));
        state.answer(progress(2, 5));
        state.watchers.remove(&3);
        state.answer(WatchAnswer { watch_id: 3, canceled: true, ..WatchAnswer::default() });
        assert!(!state.has_old(Stamp::at(2)), "the tail still has all of it");
        assert_eq!(queued(&state).len(), 9);
        assert!(state.has_old(Stamp::at(4)));
        assert_eq!(state.let_go(2500, &budget), [1, 2], "these read the log from now on");
        assert_eq!(queued(&state), ["1: [2, 3]", "3: [3]", "3: [5]", "3 ends"]);
        assert_eq!([1, 2].map(|id| state.watchers[&id].next), [4, 2]);
        assert!(state.wants_progress(), "it is told later");
        assert_eq!(old.map(|batch| Arc::strong_count(&batch)), [1, 1], "the batches are free");
    }
}
