//! Implements a watch stream: creates and cancels the watchers of one gRPC stream, and produces their
//! responses.
//!
//! Requests take effect at once, and responses are pulled one by one with [`WatchStream::next`]. Queued
//! responses are returned in order. The stream's lagging watchers share their reads of the log. The stream
//! alternates between such a read and returning a queued response.

mod catch_up;
mod permissions;
mod prefetch;
mod progress;
mod responses;

use std::sync::Arc;

use bytes::Bytes;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::prefetch::{HistoryPrefetch, PreviousPrefetch};
use self::progress::{confirmed, note_interval};
use self::responses::GivingLarge;
use super::hub::Hub;
use super::lag::Owner;
use super::large::EventPieces;
use super::messages::{WatchAnswer, WatchCreate};
use super::queue::{Manner, Queued, Watcher};
use super::quota::WatchQuota;
use crate::admission::{Lanes, Pacer};
use crate::consensus::{Confirmation, Confirmer};
use crate::eval::key_range;
use crate::state::HistoryPoint;
use crate::types::{Counters, Result};

/// The queued bytes above which a stream reports a late watcher to admission control, unless the stream is replaying history.
const LATE_BYTES: usize = 1 << 20;

/// The watchers of one gRPC stream. It is used by one task, on the shard whose store opened it.
pub struct WatchStream {
    hub: Arc<Hub>,
    confirmer: Confirmer,
    lanes: Arc<Lanes>,
    /// Creates the pacer for a catch-up, whose class depends on `is_replay` and the current policy.
    new_pacer: Box<dyn Fn(bool) -> Pacer + Send + Sync>,
    /// Paces the catch-up; set while any watchers lag.
    pacer: Option<Pacer>,
    /// Whether a watcher has started at a past revision during this catch-up. Otherwise the lagging watchers were live,
    /// and have fallen behind.
    is_replay: bool,
    history_prefetch: Option<HistoryPrefetch>,
    previous_prefetch: PreviousPrefetch,
    /// The leadership confirmation that must arrive before a progress notification is sent.
    confirming: Option<Confirmation>,
    id: u64,
    quota: WatchQuota,
    changed: Arc<Notify>,
    /// The large revision being sent, which precedes all other responses.
    giving_large: Option<GivingLarge>,
    /// Whether the loop in `next` tries a catch-up step before it takes a queued response. Normally alternates.
    catch_up_next: bool,
    /// Where the last read of the log ended.
    resume: Option<HistoryPoint>,
    /// The number of pieces to read from the log before the index is tried again.
    log_reads_left: usize,
    /// Progress was requested, and no leadership confirmation was started since.
    progress_asked: bool,
    /// When the next periodic progress notifications are due.
    next_note: Instant,
    /// The watch id at which the pass over the watchers for periodic progress notifications continues, if it has begun.
    note_from: Option<i64>,
    /// The generation of the permissions against which the watchers were last checked; 0 for none.
    checked_generation: u64,
    random: SmallRng,
}

impl std::fmt::Debug for WatchStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WatchStream").field("id", &self.id).finish_non_exhaustive()
    }
}

impl WatchStream {
    pub(crate) fn new(
        hub: Arc<Hub>,
        confirmer: Confirmer,
        lanes: Arc<Lanes>,
        new_pacer: Box<dyn Fn(bool) -> Pacer + Send + Sync>,
    ) -> Self {
        let changed = Arc::new(Notify::new());
        let id = hub.open_stream(Arc::clone(&changed));
        let mut random = SmallRng::seed_from_u64(hub.sources.config.seed ^ id);
        let next_note = Instant::now() + note_interval(&hub, &mut random);
        WatchStream {
            hub,
            confirmer,
            lanes,
            new_pacer,
            pacer: None,
            is_replay: false,
            history_prefetch: None,
            previous_prefetch: PreviousPrefetch::default(),
            confirming: None,
            id,
            quota: WatchQuota::default(),
            changed,
            giving_large: None,
            catch_up_next: false,
            resume: None,
            log_reads_left: 0,
            progress_asked: false,
            next_note,
            note_from: None,
            checked_generation: 0,
            random,
        }
    }

    /// Sets the stream's client, whose permissions apply, and whom lag reports show.
    pub(crate) fn with_owner(self, owner: Owner) -> Self {
        self.hub.lock().streams.get_mut(&self.id).expect("an open stream").owner = Arc::new(owner);
        self
    }

    /// Applies `quota` to the watches created from now on. A watch that exceeds it gets a single response that is both `created` and
    /// `canceled`.
    #[must_use]
    pub fn with_quota(mut self, quota: WatchQuota) -> Self {
        self.quota = quota;
        self
    }

    /// Creates a watch. The response comes from [`WatchStream::next`].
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
        let watch_id = if create.watch_id == 0 { state.assign_id() } else { create.watch_id };
        let next = match create.start_revision {
            0 => revision + 1,
            // An empty store has no events, and before its first election no log to read them from.
            1 if revision == 1 => 2,
            start => start,
        };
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
        if next <= revision && !self.is_replay {
            (self.is_replay, self.pacer) = (true, None);
        }
        if create.start_revision > revision {
            state.future_starts.insert((create.start_revision, watch_id));
        }
        state.answer(WatchAnswer { watch_id, revision, created: true, ..WatchAnswer::default() });
        if state.merged.is_some() {
            // A source may still have compacted changes, but only existing watchers may receive them.
            if next < compacted {
                self.hub.cancel_compacted(&mut inner, (self.id, watch_id));
            } else {
                inner.place(&self.hub.sources, (self.id, watch_id), create.start_revision == 0);
            }
        } else if next > position {
            inner.go_live(&range, (self.id, watch_id));
        } else {
            state.lagging.insert(watch_id, next);
            Counters::add(&self.hub.sources.counters.slow_watchers, 1);
        }
    }

    /// Cancels a watch. An unknown ID is ignored.
    pub fn cancel(&mut self, watch_id: i64) {
        self.end(WatchAnswer { watch_id, ..WatchAnswer::default() });
        self.hub.lock().streams.get_mut(&self.id).expect("an open stream").ended_ids.remove(&watch_id);
    }

    /// Removes the watcher that `answer` names, if it exists, and queues `answer` as its cancellation.
    fn end(&self, answer: WatchAnswer) {
        if !self.hub.remove(self.id, answer.watch_id) {
            return;
        }
        let answer = WatchAnswer { revision: self.hub.sources.engine.revision(), canceled: true, ..answer };
        self.hub.lock().streams.get_mut(&self.id).expect("an open stream").answer(answer);
    }

    /// Requests a progress notification. It is sent once every watcher of the stream has received all events up to a
    /// revision at least as new as that of any earlier response. None is sent if the stream has no watcher, or has one
    /// that starts at a future revision.
    pub fn progress(&mut self) {
        if self.confirmer.is_needed() {
            self.progress_asked = true;
            self.changed.notify_one();
        } else {
            self.note_progress();
        }
    }

    /// Waits for the next response. Cancel safe.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if history cannot be read; [`crate::Error::SetUnavailable`] if a replica set fails in the middle of a
    /// large revision; an error of authentication if the caller's credentials have ended.
    pub async fn next(&mut self) -> Result<WatchAnswer> {
        loop {
            if self.giving_large.is_some() {
                if let Some(answer) = self.give_large().await? {
                    return Ok(answer);
                }
                tokio::task::yield_now().await;
                continue;
            }
            if self.progress_asked && self.confirming.is_none() {
                self.progress_asked = false;
                self.confirming = Some(self.confirmer.ask());
            }
            self.catch_up_next = self.previous_prefetch.take_history_step() || !self.catch_up_next;
            if self.catch_up_next && self.may_catch_up() && self.catch_up_in_turn().await? {
                continue;
            }
            self.previous_prefetch.wait().await?;
            self.enforce_permissions()?;
            match self.pop() {
                Some(Queued::Answer(answer)) => return Ok(answer),
                Some(Queued::Changes(changes)) => {
                    if let Some(answer) = self.give(changes)? {
                        return Ok(answer);
                    }
                    if !self.previous_prefetch.is_running() {
                        // Ending a watcher takes a pass over the queue.
                        tokio::task::yield_now().await;
                    }
                    continue;
                }
                Some(Queued::Large { watch_id, manner, range, change }) => {
                    let prev_kv = manner.prev_kv && change.revision() > manner.compacted;
                    let pieces = EventPieces::new(Arc::clone(&self.hub.gateway), change, range, prev_kv);
                    self.giving_large = Some(GivingLarge::new(watch_id, manner.fragment, pieces));
                    continue;
                }
                // The changes of cancelled watchers may have been covered.
                None => self.previous_prefetch.advance(usize::MAX),
            }
            if self.must_catch_up()? {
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
                () = tokio::time::sleep_until(self.next_note) => {
                    self.note_idle();
                    if self.note_from.is_some() {
                        tokio::task::yield_now().await;
                    }
                }
            }
        }
    }

    fn pop(&self) -> Option<Queued> {
        let mut inner = self.hub.lock();
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        let queued = state.pop();
        if state.queued_bytes > LATE_BYTES && !self.is_replay {
            self.hub.sources.gate.pressure().note_late_watcher();
            self.lanes.note_late_watcher();
        }
        queued
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.hub.close_stream(self.id);
    }
}
