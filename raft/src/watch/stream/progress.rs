//! Sends a watch stream's progress notifications, both on the client's request and periodically.

use std::time::Duration;

use rand::Rng;
use rand::rngs::SmallRng;
use tokio::time::Instant;

use super::WatchStream;
use crate::consensus::Confirmation;
use crate::watch::STEP_WATCHERS;
use crate::watch::hub::Hub;
use crate::watch::messages::WatchAnswer;

impl WatchStream {
    /// Handles a progress request, once leadership is confirmed.
    pub(super) fn note_progress(&self) {
        let revision = self.hub.sources.engine.revision();
        let mut inner = self.hub.lock();
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        let waits_for_future = state.future_starts.last().is_some_and(|(start, _)| revision < *start);
        if state.watchers.is_empty() || waits_for_future {
            return;
        }
        state.request_progress(revision);
        inner.want_progress.insert(self.id);
        inner.give_progress(&self.hub.sources);
    }

    /// Sends periodic progress notifications to the watchers that want them and were idle since the last check. Takes
    /// one step: `next_note` stays due until all watchers were visited.
    pub(super) fn note_idle(&mut self) {
        let mut inner = self.hub.lock();
        let is_merged = inner.streams[&self.id].merged.is_some();
        let position = if is_merged { self.hub.sources.engine.revision() } else { inner.position };
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        let mut idle = Vec::new();
        let mut watchers = state.watchers.range_mut(self.note_from.unwrap_or(i64::MIN)..);
        for (id, watcher) in watchers.by_ref().take(STEP_WATCHERS) {
            let Some(told) = &mut watcher.told else { continue };
            if !std::mem::take(told) && !state.lagging.contains(id) && position >= watcher.start {
                idle.push(*id);
            }
        }
        self.note_from = watchers.next().map(|(id, _)| *id);
        if self.note_from.is_none() {
            self.next_note = Instant::now() + note_interval(&self.hub, &mut self.random);
        }
        if is_merged {
            return inner.notify_at(self.id, idle, position);
        }
        for watch_id in idle {
            state.answer(WatchAnswer { watch_id, revision: position, ..WatchAnswer::default() });
        }
    }
}

/// Time until the next progress notification, with up to 10 % of jitter so that streams do not all send at once.
pub(super) fn note_interval(hub: &Hub, random: &mut SmallRng) -> Duration {
    let ms = hub.sources.config.progress_interval_ms.max(1);
    Duration::from_millis(ms + random.random_range(0..=ms / 10))
}

/// Waits for the leadership confirmation. Never returns if none was requested, or the store has stopped.
pub(super) async fn confirmed(confirming: &mut Option<Confirmation>) {
    if let Some(word) = confirming {
        if word.await.is_ok() {
            return;
        }
        // The confirmation will not arrive, and the receiver must not be polled again.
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
