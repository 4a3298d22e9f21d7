//! Ends the watchers whose client has lost the permission to read their keys.
//!
//! The published permissions are never older than the readable keys. So it suffices to check them after events
//! were queued, and before they leave the queue. That costs one atomic load unless users or roles have changed.

use std::sync::Arc;

use engine::KeyRange;

use super::WatchStream;
use crate::types::auth::Access;
use crate::types::{Error, Result};
use crate::watch::messages::WatchAnswer;
use crate::watch::queue::Queued;

/// The reason in the cancellation, as etcd words it when it rejects a new watch.
const DENIED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

impl WatchStream {
    /// Cancels the watchers, and drops the queued events, that the client may no longer read.
    ///
    /// # Errors
    /// An error of authentication, if the stream has watchers or events, and its credentials have ended.
    pub(super) fn enforce_permissions(&mut self) -> Result<()> {
        let published = self.hub.sources.applied.auth();
        let generation = published.generation();
        if generation == self.checked_generation {
            return Ok(());
        }
        let auth = published.read().clone();
        let mut inner = self.hub.lock();
        let state = inner.streams.get_mut(&self.id).expect("an open stream");
        let owner = Arc::clone(&state.owner);
        if auth.check_root(&owner.caller).is_ok() {
            self.checked_generation = generation;
            return Ok(());
        }
        let check = |key: &[u8], end: &[u8]| auth.check_keys(&owner.caller, Access::Read, key, end);
        let check_range = |range: &KeyRange| check(&range.start, range.end.as_deref().unwrap_or(&[0]));
        let mut denied = Vec::new();
        for (watch_id, watcher) in &state.watchers {
            match check_range(&watcher.range) {
                Ok(()) => {}
                Err(Error::PermissionDenied) => denied.push(*watch_id),
                Err(error) => return Err(error),
            }
        }
        let is_denied = |watch_id: &i64| denied.binary_search(watch_id).is_ok();
        let mut was_progress_queued = false;
        // The queue may also have events of watchers that have ended, whose keys are no longer known.
        state.retain(|queued| match queued {
            Queued::Changes(changes) => {
                !is_denied(&changes.watch_id) && changes.to_tell().all(|it| check(&it.key, b"").is_ok())
            }
            Queued::Large { range, .. } => check_range(range).is_ok(),
            // It would pass the dropped events.
            Queued::Answer(answer) if answer.is_progress() && !denied.is_empty() => {
                was_progress_queued |= answer.watch_id == -1;
                false
            }
            Queued::Answer(_) => true,
        });
        drop(inner);
        self.checked_generation = generation;
        for watch_id in denied {
            self.end(WatchAnswer { watch_id, cancel_reason: DENIED, ..WatchAnswer::default() });
        }
        if was_progress_queued {
            self.progress();
        }
        Ok(())
    }
}
