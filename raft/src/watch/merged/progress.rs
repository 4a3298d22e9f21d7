//! Sends progress notifications on watch streams that merge the events of several replica sets.
//!
//! After a reconnect, a client resumes all watches of a stream after the revision of a requested
//! notification. So every watcher must have reached that revision, and no event above it may have been sent.
//!
//! Cohorts (groups of watchers that read from the same sets) advance independently, so under load both
//! conditions may never hold at once. The stream therefore first waits until all its cohorts have reached the
//! requested revision, which shows that their replica sets are available. It then sets a BARRIER at the
//! revision of its highest event: later events are held back while the slower cohorts catch up to it.

use std::time::Duration;

use tokio::time::Instant;

use super::cohorts::CohortId;
use crate::watch::hub::Inner;
use crate::watch::messages::WatchAnswer;
use crate::watch::queue::StreamState;
use crate::watch::sources::Sources;

impl StreamState {
    /// The highest revision whose events may be queued now, if a pending progress notification limits that.
    pub(super) fn barrier(&self) -> Option<i64> {
        self.merged.as_ref()?.barrier.map(|(revision, _)| revision)
    }

    /// Requests a progress notification at or above `revision`. On a merged stream, the request waits behind
    /// a pending request instead of replacing it.
    pub(in crate::watch) fn request_progress(&mut self, revision: i64) {
        match &mut self.merged {
            Some(merged) if self.progress_at.is_some() => merged.next_progress_at = Some(revision),
            _ => self.progress_at = Some(revision),
        }
    }

    fn lift_barrier(&mut self) {
        if self.merged.as_mut().and_then(|merged| merged.barrier.take()).is_some() {
            self.changed.notify_one();
        }
    }
}

impl Inner {
    /// Queues the requested progress notification if it is due, and otherwise advances the stream toward it.
    /// Returns `true` if no request remains pending.
    pub(in crate::watch) fn give_merged_progress(&mut self, sources: &Sources, stream: u64) -> bool {
        while let Some(at) = self.streams[&stream].progress_at {
            let position = self.reach(sources, stream, at);
            let state = self.streams.get_mut(&stream).expect("an open stream");
            let merged = state.merged.as_mut().expect("a merged stream");
            match position {
                None => {
                    if merged.barrier.is_some_and(|(revision, end)| revision < at || end <= Instant::now()) {
                        state.lift_barrier();
                    }
                    return false;
                }
                Some(position) if position < state.highest => {
                    let end = Instant::now() + Duration::from_millis(sources.config.election_ms);
                    (merged.barrier, state.progress_at) = (Some((state.highest, end)), Some(state.highest));
                    state.changed.notify_one();
                    self.cohorts.changed.notify_one();
                }
                Some(revision) => {
                    state.progress_at = merged.next_progress_at.take().filter(|next| *next > revision);
                    state.answer(WatchAnswer { watch_id: -1, revision, ..WatchAnswer::default() });
                    state.lift_barrier();
                }
            }
        }
        true
    }

    /// When the earliest barrier expires.
    pub(super) fn first_barrier_end(&self) -> Option<Instant> {
        let barriers =
            self.want_progress.iter().filter_map(|stream| self.streams[stream].merged.as_ref()?.barrier);
        barriers.map(|(_, end)| end).min()
    }

    /// Schedules a periodic progress notification for these live watchers, once their cohorts have reached
    /// `revision`.
    pub(in crate::watch) fn notify_at(&mut self, stream: u64, watch_ids: Vec<i64>, revision: i64) {
        for watch_id in watch_ids {
            let id = self.merged_mut(stream).cohort_of[&watch_id].clone();
            let cohort = self.cohorts.all.get_mut(&id).expect("a cohort with a watcher");
            cohort.idle.entry((stream, watch_id)).or_insert(revision);
            if cohort.position < revision {
                cohort.hurry(revision);
            }
        }
        for id in self.merged_mut(stream).cohorts.keys().cloned().collect::<Vec<_>>() {
            // The others notify when their round ends.
            if self.cohorts.all[&id].position >= revision {
                self.notify_idle(&id);
            }
        }
    }

    /// Queues the periodic notifications that a cohort's position allows.
    pub(super) fn notify_idle(&mut self, id: &CohortId) {
        let cohort = self.cohorts.all.get_mut(id).expect("a cohort");
        let revision = cohort.position;
        for ((stream, watch_id), _) in cohort.idle.extract_if(.., |_, at| *at <= revision) {
            let state = self.streams.get_mut(&stream).expect("an open stream");
            // With a barrier, a notification for the whole stream is about to follow.
            if state.watchers[&watch_id].told == Some(false) && state.barrier().is_none() {
                state.answer(WatchAnswer { watch_id, revision, ..WatchAnswer::default() });
            }
        }
    }

    /// The revision that all watchers of a stream have reached; `None` if it is below `at`. Makes live
    /// cohorts below `at` advance without long polling.
    fn reach(&mut self, sources: &Sources, stream: u64, at: i64) -> Option<i64> {
        let (state, mut position) = (&self.streams[&stream], sources.engine.revision());
        let cohorts = state.merged.as_ref().expect("a merged stream").cohorts.keys();
        for id in cohorts.filter(|id| id.stream.is_none()) {
            let cohort = self.cohorts.all.get_mut(id).expect("a cohort with a watcher");
            if cohort.position < at {
                cohort.hurry(at);
            }
            position = position.min(cohort.position);
        }
        let lowest = state.lagging.first().map_or(position, |(next, _)| position.min(next - 1));
        (lowest >= at).then_some(lowest)
    }
}
