//! One gRPC stream's watchers.
//!
//! Requests change the state at once; answers are pulled one by one with [`WatchStream::next`]. What is
//! queued comes in order; lagging watchers of the stream read the log together, in turn with the queue.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use engine::Space;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::events::{Event, Events, SharedEvents, encoded_pair_max};
use super::history;
use super::hub::Hub;
use super::large::EventPieces;
use super::queue::{Changes, Manner, Queued, Watcher};
use super::quota::WatchQuota;
use super::sources::Sources;
use crate::consensus::{Confirmation, Confirmer};
use crate::eval::{EngineView, View, key_range};
use crate::state::{HistoryPoint, KeyChange};
use crate::types::request::KeyValue;
use crate::types::{Counters, Error, Result};

/// Keys and values of an answer, bytes, after which it ends with the revision that it is at.
const ANSWER_BYTES: usize = 32 * 1024;
/// What fragments may exceed the request limit by, bytes, as etcd's.
const FRAGMENT_OVERHEAD: usize = 512 * 1024;
/// Upper bound of the encoded size of a fragment without its events, bytes: the header, the watch id and the flag.
const FRAGMENT_FIELDS_BYTES: usize = 64;

/// Begins a watch.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WatchCreate {
    /// First key; empty is the first of all.
    pub key: Bytes,
    /// As in [`crate::request::Range::range_end`].
    pub range_end: Bytes,
    /// First revision wanted, 0: the next one.
    pub start_revision: i64,
    /// Tell the watcher at intervals how far it is when there is nothing else to tell.
    pub progress_notify: bool,
    /// Changes come with the pair as it was.
    pub prev_kv: bool,
    /// No puts.
    pub no_put: bool,
    /// No deletions.
    pub no_delete: bool,
    /// Wanted id, 0: the stream picks one.
    pub watch_id: i64,
    /// Large answers may come in pieces.
    pub fragment: bool,
    /// Why the client may not have it, if it may not; it is told in turn.
    pub refusal: Option<&'static str>,
}

/// What a stream tells its client.
#[derive(Debug, Clone, Default)]
pub struct WatchAnswer {
    /// The watcher, −1 for the stream as a whole.
    pub watch_id: i64,
    /// etcd's `header.revision`.
    pub revision: i64,
    /// The watcher was created.
    pub created: bool,
    /// The watcher ended.
    pub canceled: bool,
    /// Set if it ended because what it wants was compacted: the oldest revision that can be watched.
    pub compact_revision: i64,
    /// Why it ended.
    pub cancel_reason: &'static str,
    /// More pieces of this answer follow.
    pub fragment: bool,
    /// Changes, in order.
    pub events: Events,
    /// More changes of this very answer, too many to be in memory at once.
    pub rest: Option<EventPieces>,
}

impl WatchAnswer {
    /// Whether it tells how far the stream or a watcher is, and nothing else.
    pub(super) fn is_progress(&self) -> bool {
        !self.created && !self.canceled && self.events.is_empty()
    }
}

/// A large change on its way to one watcher.
struct GivingLarge {
    watch_id: i64,
    fragment: bool,
    pieces: EventPieces,
    /// For the next answer, and their bytes: as encoded if the watcher takes fragments, else of keys and values.
    events: Vec<Event>,
    bytes: usize,
}

impl GivingLarge {
    /// Takes a full fragment, if there are more events than fit into `bytes_max`. It has at least one event, and leaves at least one.
    fn take_fragment(&mut self, bytes_max: usize) -> Option<Vec<Event>> {
        if self.bytes <= bytes_max || self.events.len() < 2 {
            return None;
        }
        let (mut count, mut bytes) = (0, 0);
        for size in self.events.iter().map(Event::encoded_max) {
            if count > 0 && bytes + size > bytes_max {
                break;
            }
            (count, bytes) = (count + 1, bytes + size);
        }
        self.bytes -= bytes;
        let rest = self.events.split_off(count);
        Some(std::mem::replace(&mut self.events, rest))
    }
}

/// How full an answer is.
struct Filling {
    count: usize,
    bytes: usize,
    /// Revision of the last change.
    last: Option<i64>,
    /// Bytes after which a revision may be told in pieces, if the watcher takes them.
    fragment_bytes: Option<usize>,
}

/// Where an answer ends before all is told.
#[derive(Clone, Copy)]
struct End {
    revision: i64,
    /// Whether there is more of that revision.
    fragment: bool,
}

impl Filling {
    fn new(fragment_bytes: Option<usize>) -> Self {
        Filling { count: 0, bytes: 0, last: None, fragment_bytes }
    }

    /// Takes in a change of so many bytes, unless the answer is to end before it.
    fn add(&mut self, revision: i64, size: usize) -> Option<End> {
        let bytes = self.bytes + size;
        if let Some(last) = self.last {
            let is_next = revision != last;
            let fragment = !is_next && self.fragment_bytes.is_some_and(|most| bytes >= most);
            if is_next && bytes > ANSWER_BYTES || fragment {
                return Some(End { revision: last, fragment });
            }
        }
        (self.bytes, self.last) = (bytes, Some(revision));
        self.count += 1;
        None
    }
}

/// The watchers of one gRPC stream. It is used by one task, on the shard whose store opened it.
pub struct WatchStream {
    hub: Arc<Hub>,
    confirmer: Confirmer,
    /// The quorum's word that is waited for before progress is told.
    confirming: Option<Confirmation>,
    id: u64,
    quota: WatchQuota,
    changed: Arc<Notify>,
    /// Goes before anything else.
    giving_large: Option<GivingLarge>,
    /// Lagging watchers are next to be served.
    catch_up_next: bool,
    /// Where the last read of the log ended.
    resume: Option<HistoryPoint>,
    /// Progress was asked for and leadership not confirmed since.
    progress_asked: bool,
    /// When watchers that want it are told their progress.
    next_note: Instant,
    random: SmallRng,
}

impl std::fmt::Debug for WatchStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WatchStream").field("id", &self.id).finish_non_exhaustive()
    }
}

impl WatchStream {
    pub(crate) fn new(hub: Arc<Hub>, confirmer: Confirmer) -> Self {
        let changed = Arc::new(Notify::new());
        let id = hub.open_stream(Arc::clone(&changed));
        let mut random = SmallRng::seed_from_u64(hub.sources.config.seed ^ id);
        let next_note = Instant::now() + note_interval(&hub, &mut random);
        WatchStream {
            hub,
            confirmer,
            confirming: None,
            id,
            quota: WatchQuota::default(),
            changed,
            giving_large: None,
            catch_up_next: false,
            resume: None,
            progress_asked: false,
            next_note,
            random,
        }
    }

    /// Limits the watches that are created from now on; one beyond the quota is created and cancelled in one response.
    #[must_use]
    pub fn with_quota(mut self, quota: WatchQuota) -> Self {
        self.quota = quota;
        self
    }

    /// Begins a watch; the answer comes with [`WatchStream::next`].
    pub fn create(&mut self, create: WatchCreate) {
        let refused = |reason| WatchAnswer {
            watch_id: -1,
            revision: self.hub.sources.engine.revision(),
            created: true,
            canceled: true,
            cancel_reason: reason,
            ..WatchAnswer::default()
        };
        let key = if create.key.is_empty() { Bytes::from_static(&[0]) } else { create.key };
        let range = key_range(&key, &create.range_end);
        let refusal = if create.start_revision < 0 {
            Some("etcdserver: mvcc: required revision has been compacted")
        } else if create.refusal.is_some() {
            create.refusal
        } else if range.end.as_ref().is_some_and(|end| *end <= range.start) {
            Some("mvcc: watcher range is empty")
        } else if create.watch_id != 0
            && self.hub.lock().streams[&self.id].watchers.contains_key(&create.watch_id)
        {
            Some("mvcc: duplicate watch ID provided on the WatchStream")
        } else {
            None
        };
        let watches = self.hub.lock().streams[&self.id].watchers.len();
        let permit = match refusal.map_or_else(|| self.quota.admit(watches), Err) {
            Ok(permit) => permit,
            Err(reason) => {
                let answer = refused(reason);
                self.hub.lock().streams.get_mut(&self.id).expect("an open stream").answer(answer);
                return;
            }
        };
        let compacted = self.hub.sources.engine.compacted();
        let revision = self.hub.add();
        let mut inner = self.hub.lock();
        let position = inner.position;
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        let mut watch_id = create.watch_id;
        if watch_id == 0 {
            while state.watchers.contains_key(&state.next_id) {
                state.next_id += 1;
            }
            watch_id = state.next_id;
            state.next_id += 1;
        }
        let next = if create.start_revision == 0 { revision + 1 } else { create.start_revision };
        let watcher = Watcher {
            range: range.clone(),
            next,
            start: create.start_revision,
            no_put: create.no_put,
            no_delete: create.no_delete,
            manner: Manner { prev_kv: create.prev_kv, fragment: create.fragment, compacted },
            told: create.progress_notify.then_some(false),
            _permit: permit,
        };
        state.watchers.insert(watch_id, watcher);
        state.answer(WatchAnswer { watch_id, revision, created: true, ..WatchAnswer::default() });
        if next > position {
            inner.go_live(&range, (self.id, watch_id));
        } else {
            state.lagging.insert(watch_id);
            Counters::add(&self.hub.sources.counters.slow_watchers, 1);
        }
    }

    /// Ends a watch; nothing happens if there is no such one.
    pub fn cancel(&mut self, watch_id: i64) {
        if !self.hub.remove(self.id, watch_id) {
            return;
        }
        let revision = self.hub.sources.engine.revision();
        let answer = WatchAnswer { watch_id, revision, canceled: true, ..WatchAnswer::default() };
        self.hub.lock().streams.get_mut(&self.id).expect("an open stream").answer(answer);
    }

    /// Asks how far the stream is. It is answered once every watcher of it has been given everything up to a
    /// revision at least as new as any that was answered before; never if it has no watcher, or one that
    /// waits for a revision still to come.
    pub fn progress(&mut self) {
        if self.confirmer.is_needed() {
            self.progress_asked = true;
            self.changed.notify_one();
        } else {
            self.note_progress();
        }
    }

    /// Waits for the next answer. Safe to drop and call again.
    ///
    /// # Errors
    /// [`Error::Storage`] if history cannot be read.
    pub async fn next(&mut self) -> Result<WatchAnswer> {
        loop {
            if self.giving_large.is_some() {
                if let Some(answer) = self.give_large()? {
                    return Ok(answer);
                }
                tokio::task::yield_now().await;
                continue;
            }
            if self.progress_asked && self.confirming.is_none() {
                self.progress_asked = false;
                self.confirming = Some(self.confirmer.ask());
            }
            self.catch_up_next = !self.catch_up_next;
            if self.catch_up_next && self.has_room() && self.catch_up()? {
                // A piece of history is a good deal of work, and others wait for this shard.
                tokio::task::yield_now().await;
                continue;
            }
            let queued = self.hub.lock().streams.get_mut(&self.id).expect("an open stream").pop();
            match queued {
                Some(Queued::Answer(answer)) => return Ok(answer),
                Some(Queued::Changes(changes)) => {
                    if let Some(answer) = self.give(changes)? {
                        return Ok(answer);
                    }
                    continue;
                }
                Some(Queued::Large { watch_id, manner, range, change }) => {
                    let prev_kv = manner.prev_kv && change.revision > manner.compacted;
                    let pieces = EventPieces::new(Arc::clone(&self.hub.sources), change, range, prev_kv);
                    let (fragment, events) = (manner.fragment, Vec::new());
                    self.giving_large = Some(GivingLarge { watch_id, fragment, pieces, events, bytes: 0 });
                    continue;
                }
                None => {}
            }
            if !self.hub.lock().streams[&self.id].lagging.is_empty() {
                self.catch_up_next = false;
                continue;
            }
            tokio::select! {
                biased;
                () = self.changed.notified() => {}
                () = confirmed(&mut self.confirming) => {
                    self.confirming = None;
                    self.note_progress();
                }
                () = tokio::time::sleep_until(self.next_note) => self.note_idle(),
            }
        }
    }

    /// Whether lagging watchers may read on.
    fn has_room(&self) -> bool {
        self.hub.lock().streams[&self.id].has_room(self.history_bytes())
    }

    /// How much of the history is read for the next answer, bytes: what does not go with that would stay in memory for as long as
    /// nobody reads.
    fn history_bytes(&self) -> usize {
        self.hub.sources.config.answers.piece_bytes().min(ANSWER_BYTES)
    }

    /// Encoded bytes of a fragment's events at most, unless it has only one.
    fn fragment_bytes(&self) -> usize {
        self.hub.sources.config.max_request_bytes.saturating_add(FRAGMENT_OVERHEAD - FRAGMENT_FIELDS_BYTES)
    }

    /// Takes up a request for progress; leadership is confirmed.
    fn note_progress(&self) {
        let revision = self.hub.sources.engine.revision();
        let mut inner = self.hub.lock();
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        let waits_for_future = state.watchers.values().any(|watcher| revision < watcher.start);
        if state.watchers.is_empty() || waits_for_future {
            return;
        }
        state.progress_at = Some(revision);
        inner.want_progress.insert(self.id);
        inner.give_progress();
    }

    /// Tells watchers that want it how far they are, if they were told nothing since the last time.
    fn note_idle(&mut self) {
        self.next_note = Instant::now() + note_interval(&self.hub, &mut self.random);
        let mut inner = self.hub.lock();
        let position = inner.position;
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        let mut idle = Vec::new();
        for (id, watcher) in &mut state.watchers {
            let Some(told) = &mut watcher.told else { continue };
            if !std::mem::take(told) && !state.lagging.contains(id) && position >= watcher.start {
                idle.push(*id);
            }
        }
        for watch_id in idle {
            state.answer(WatchAnswer { watch_id, revision: position, ..WatchAnswer::default() });
        }
    }

    /// One step of the lagging watchers; whether there was anything to do.
    fn catch_up(&mut self) -> Result<bool> {
        let (from, position) = {
            let mut inner = self.hub.lock();
            let position = inner.position;
            let id = self.id;
            let state = inner.streams.get_mut(&id).expect("an open stream");
            let cursor = |watch_id: &i64| state.watchers[watch_id].next;
            let Some(from) = state.lagging.iter().map(cursor).min() else { return Ok(false) };
            if from > position {
                let caught_up: Vec<i64> = state.lagging.iter().copied().collect();
                state.lagging.clear();
                for watch_id in caught_up {
                    let range = inner.streams[&id].watchers[&watch_id].range.clone();
                    inner.go_live(&range, (id, watch_id));
                    self.hub.sources.counters.slow_watchers.fetch_sub(1, Ordering::Relaxed);
                }
                self.resume = None;
                inner.give_progress();
                return Ok(true);
            }
            (from, position)
        };
        match self.hub.history(from, self.resume) {
            Ok(piece) => self.take_part(&piece, from, position),
            Err(Error::Compacted) => self.cancel_compacted(),
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Queues the next of what lagging watchers want of a piece of history, and moves their cursors on.
    fn take_part(&mut self, piece: &history::Piece, from: i64, position: i64) {
        let budget = &self.hub.sources.config.answers;
        let bytes = self.history_bytes();
        let reached = piece.last().unwrap_or(position).max(from);
        let mut inner = self.hub.lock();
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        // Whoever is furthest behind comes first: there may not be room for all.
        let cursors = state.lagging.iter().map(|watch_id| (state.watchers[watch_id].next, *watch_id));
        let mut behind: Vec<(i64, i64)> = cursors.filter(|(next, _)| *next <= reached).collect();
        behind.sort_unstable();
        self.resume = Some(piece.resume);
        for (next, watch_id) in behind {
            if !state.has_room(bytes) {
                self.resume = Some(piece.start);
                break;
            }
            let watcher = &state.watchers[&watch_id];
            let wants = |change: &KeyChange| watcher.wants(change) && watcher.range.contains(&change.key);
            let part = piece.part(next, bytes, wants);
            for told in part.told {
                match told {
                    history::Told::Changes(batch) => {
                        Counters::add(&self.hub.sources.counters.events, batch.changes.len() as u64);
                        state.queue_copies(watch_id, batch, position, budget);
                    }
                    history::Told::Large(change) => state.queue_large(watch_id, &change),
                }
            }
            let next = if piece.batches.is_empty() { reached + 1 } else { part.next };
            if next <= reached {
                self.resume = Some(piece.start);
            }
            state.watchers.get_mut(&watch_id).expect("a lagging watcher").next = next;
        }
    }

    /// Ends the lagging watchers whose history is gone.
    fn cancel_compacted(&mut self) {
        let compacted = self.hub.sources.applied.compacted();
        let gone: Vec<i64> = {
            let inner = self.hub.lock();
            let state = &inner.streams[&self.id];
            state.lagging.iter().copied().filter(|id| state.watchers[id].next < compacted).collect()
        };
        for watch_id in gone {
            self.hub.remove(self.id, watch_id);
            self.answer_compacted(watch_id);
        }
    }

    /// Tells that a watcher has ended because of a compaction. etcd gives no revision and no reason with this answer.
    fn answer_compacted(&self, watch_id: i64) {
        let answer = self.compacted(watch_id);
        self.hub.lock().streams.get_mut(&self.id).expect("an open stream").answer(answer);
    }

    fn compacted(&self, watch_id: i64) -> WatchAnswer {
        let compact_revision = self.hub.sources.applied.compacted();
        WatchAnswer { watch_id, canceled: true, compact_revision, ..WatchAnswer::default() }
    }

    /// The next answer, with all changes of a revision unless the watcher takes fragments; `None` if it ended the watcher.
    ///
    /// A pair as it was before the compaction that there was when the watch began is left out, as in etcd. If a later
    /// compaction was quicker than the watcher, it ends: clients take a change without that pair for a new key.
    fn give(&mut self, mut changes: Changes) -> Result<Option<WatchAnswer>> {
        let (watch_id, manner, first) = (changes.watch_id, changes.manner, changes.told);
        let mut filling = Filling::new(manner.fragment.then_some(self.fragment_bytes()));
        let is_shared = !manner.prev_kv && changes.batch.encodings.are_wanted();
        let (mut own, mut bytes) = (Vec::new(), 0);
        let mut end = None;
        for change in changes.to_tell() {
            let mut size = change.size();
            if !is_shared {
                // A change that is told with the next answer is read again for it.
                let previous = match self.previous(change, manner) {
                    Err(Error::Compacted) => {
                        self.end_compacted(watch_id);
                        return Ok(None);
                    }
                    previous => previous?,
                };
                size += previous.as_ref().map_or(0, encoded_pair_max);
                own.push(Event { prev_kv: previous, ..Event::of(change) });
            }
            end = filling.add(change.revision, size);
            if end.is_some() {
                own.truncate(filling.count);
                break;
            }
            bytes += change.size();
        }
        changes.told += filling.count;
        changes.bytes -= bytes;
        let (revision, fragment) = end.map_or((changes.revision, false), |end| (end.revision, end.fragment));
        let events = if is_shared {
            let places = if first == 0 && end.is_none() {
                std::mem::take(&mut changes.picks)
            } else {
                changes.picks[first..changes.told].to_vec()
            };
            Events::Shared(SharedEvents { batch: Arc::clone(&changes.batch), places })
        } else {
            Events::Own(own)
        };
        if end.is_some() {
            self.hub.lock().streams.get_mut(&self.id).expect("an open stream").put_back(changes);
        }
        Ok(Some(WatchAnswer { watch_id, revision, fragment, events, ..WatchAnswer::default() }))
    }

    /// One step towards the next answer with a large change. All of it is one answer, of which what does not fit into a piece is
    /// read as it is sent, unless the watcher takes fragments.
    fn give_large(&mut self) -> Result<Option<WatchAnswer>> {
        let (piece_bytes, fragment_bytes) =
            (self.hub.sources.config.answers.piece_bytes(), self.fragment_bytes());
        let giving = self.giving_large.as_mut().expect("it was looked at");
        let (watch_id, revision) = (giving.watch_id, giving.pieces.revision());
        let answer = |events| WatchAnswer {
            watch_id,
            revision,
            events: Events::Own(events),
            ..WatchAnswer::default()
        };
        if giving.fragment
            && let Some(full) = giving.take_fragment(fragment_bytes)
        {
            return Ok(Some(WatchAnswer { fragment: true, ..answer(full) }));
        }
        let piece = match giving.pieces.step(piece_bytes) {
            Err(Error::Compacted) => {
                self.giving_large = None;
                self.end_compacted(watch_id);
                return Ok(None);
            }
            piece => piece?,
        };
        let Some(events) = piece else {
            let events = self.giving_large.take().expect("it is there").events;
            return Ok((!events.is_empty()).then(|| answer(events)));
        };
        if events.is_empty() {
            return Ok(None);
        }
        Counters::add(&self.hub.sources.counters.events, events.len() as u64);
        let size = if giving.fragment { Event::encoded_max } else { Event::size };
        giving.bytes += events.iter().map(size).sum::<usize>();
        giving.events.extend(events);
        if giving.fragment || giving.bytes < piece_bytes {
            return Ok(None);
        }
        let GivingLarge { events, pieces, .. } = self.giving_large.take().expect("it is there");
        Ok(Some(WatchAnswer { rest: Some(pieces), ..answer(events) }))
    }

    /// Ends a watcher that was to be told what was compacted.
    fn end_compacted(&self, watch_id: i64) {
        let lives = self.hub.lock().streams.get_mut(&self.id).expect("an open stream").forget(watch_id);
        if lives && self.hub.remove(self.id, watch_id) {
            // Progress that is queued promises what this watcher is not told any more: its end comes before.
            let answer = self.compacted(watch_id);
            self.hub.lock().streams.get_mut(&self.id).expect("an open stream").answer_first(answer);
        }
    }

    /// The pair as it was before a change, if the watcher wants it.
    fn previous(&self, change: &KeyChange, manner: Manner) -> Result<Option<KeyValue>> {
        let is_new = change.put.as_ref().is_some_and(|put| put.create == change.revision);
        let is_wanted = manner.prev_kv && change.revision > manner.compacted && !is_new;
        if is_wanted { before(&self.hub.sources, change) } else { Ok(None) }
    }
}

/// The pair as it was before a change.
///
/// # Errors
/// [`Error::Compacted`], [`Error::Storage`].
pub(super) fn before(sources: &Sources, change: &KeyChange) -> Result<Option<KeyValue>> {
    let view = EngineView::latest(&sources.engine);
    match sources.engine.get(Space::Kv, &change.key, change.revision - 1) {
        Ok(None) => Ok(None),
        Ok(Some(meta)) => view.pair(&meta.into()).map(Some),
        Err(error) => Err(error.into()),
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.hub.close_stream(self.id);
    }
}

/// Time to the next progress note, with up to a tenth more, so that streams do not all speak at once.
fn note_interval(hub: &Hub, random: &mut SmallRng) -> Duration {
    let ms = hub.sources.config.progress_interval_ms.max(1);
    Duration::from_millis(ms + random.random_range(0..=ms / 10))
}

/// Waits for the quorum's word; for ever if none was asked for, or the store has ended.
async fn confirmed(confirming: &mut Option<Confirmation>) {
    if let Some(word) = confirming {
        if word.await.is_ok() {
            return;
        }
        // It will not come, and may not be waited for again.
        *confirming = None;
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::confirmed;

    #[tokio::test(start_paused = true)]
    async fn the_word_of_a_store_that_has_ended_is_waited_for_again_and_again() {
        let (store, word) = tokio::sync::oneshot::channel();
        drop(store);
        let mut confirming = Some(word);
        for _ in 0..2 {
            let waited = tokio::time::timeout(Duration::from_secs(1), confirmed(&mut confirming)).await;
            waited.expect_err("it never comes");
        }
    }
}
