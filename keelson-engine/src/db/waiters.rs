//! Wakes a waiting feed only for a commit that changes one of its keys.
//!
//! The applier compares each commit with the ranges of the waiting feeds. Both are sorted, so that takes one
//! pass, which leaves out the feeds of other keyspaces. A feed learns which revisions it can skip, and does not
//! read them from the log.
//!
//! INVARIANT: a commit is readable before it is compared. So a feed that finds no new revision under the lock
//! misses none while it waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::effects;
use super::scope::prefix_len;
use crate::engine::Engine;
use crate::error::Result;
use crate::log::Entry;
use crate::table::KeyRange;
use crate::types::Space;

/// The feeds that wait for a change.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    state: Mutex<State>,
}

/// The keys of one feed, and the means to wake it.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) space: Space,
    /// The watched range, as index keys (with the keyspace's prefix).
    pub(super) range: KeyRange,
    is_cancelled: AtomicBool,
    woken: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// Sorted by [`Waiter::start`].
    waits: Vec<Wait>,
    /// The last revision that was compared with `waits`.
    compared: i64,
    /// Whether the store has failed, so that no commit will follow.
    is_stopped: bool,
    /// How often a feed has started to wait or has woken up.
    #[cfg(test)]
    wakeups: u64,
}

#[derive(Debug)]
struct Wait {
    waiter: Arc<Waiter>,
    /// The feed's revision.
    after: i64,
    /// The first revision above `after` that changed one of its keys.
    changed_at: Option<i64>,
}

impl Waiter {
    pub(super) fn new(space: Space, range: KeyRange) -> Arc<Self> {
        Arc::new(Waiter { space, range, is_cancelled: AtomicBool::new(false), woken: Condvar::new() })
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Acquire)
    }

    fn start(&self) -> (Space, &[u8]) {
        (self.space, &self.range.start)
    }
}

impl Waiters {
    /// Waits for a change to the waiter's keys, unless `engine` is past revision `after`.
    /// Returns a revision up to which they have not changed since `after`.
    ///
    /// The wait starts with a call of `prepare`, which returns the longest time to sleep. Commits during that
    /// call are compared too, so a feed that blocks in it does not fall behind.
    pub(super) fn wait(
        &self,
        engine: &Engine,
        waiter: &Arc<Waiter>,
        after: i64,
        prepare: impl FnOnce() -> Duration,
    ) -> i64 {
        let mut state = self.state.lock();
        if engine.revision() > after {
            return after;
        }
        let at = state.waits.partition_point(|wait| wait.waiter.start() <= waiter.start());
        state.waits.insert(at, Wait { waiter: Arc::clone(waiter), after, changed_at: None });
        let most = MutexGuard::unlocked(&mut state, prepare);
        let goes_on = |state: &mut State| {
            #[cfg(test)]
            {
                state.wakeups += 1;
            }
            !state.is_stopped
                && !waiter.is_cancelled()
                && state.waits[state.position(waiter)].changed_at.is_none()
        };
        waiter.woken.wait_while_for(&mut state, goes_on, most);
        let at = state.position(waiter);
        state.waits.remove(at).changed_at.map_or(state.compared.max(after), |revision| revision - 1)
    }

    /// Wakes the feeds whose keys `entries` change. Call it for all commits in order, once they are readable.
    ///
    /// # Errors
    /// As [`effects::ops`].
    pub(super) fn notify(&self, entries: &[Entry]) -> Result<()> {
        let Some(last) = entries.last() else { return Ok(()) };
        let mut state = self.state.lock();
        if !state.waits.is_empty() {
            entries.iter().try_for_each(|entry| wake_changed(&mut state.waits, entry))?;
        }
        state.compared = effects::revision(last);
        Ok(())
    }

    /// Ends the current and all later waits of one feed.
    pub(super) fn cancel(&self, waiter: &Waiter) {
        waiter.is_cancelled.store(true, Ordering::Release);
        let _state = self.state.lock();
        waiter.woken.notify_one();
    }

    /// Ends the current and all later waits of all feeds, because the store has failed.
    pub(super) fn stop(&self) {
        let mut state = self.state.lock();
        state.is_stopped = true;
        state.waits.iter().for_each(|wait| _ = wait.waiter.woken.notify_one());
    }

    /// The number of waiting feeds, and of their wakeups so far.
    #[cfg(test)]
    pub(super) fn counts(&self) -> (usize, u64) {
        let state = self.state.lock();
        (state.waits.len(), state.wakeups)
    }
}

impl State {
    fn position(&self, waiter: &Arc<Waiter>) -> usize {
        self.waits.iter().position(|wait| Arc::ptr_eq(&wait.waiter, waiter)).expect("it is waiting")
    }
}

/// Compares each feed with the first key of `entry` that is not below the feed's range.
fn wake_changed(mut waits: &mut [Wait], entry: &Entry) -> Result<()> {
    let (revision, mut ops) = (effects::revision(entry), effects::ops(entry)?);
    while !waits.is_empty()
        && let Some((space, stored)) = ops.next().transpose()?
    {
        let key = &stored.op.key[..];
        let reached;
        (reached, waits) =
            waits.split_at_mut(waits.partition_point(|wait| wait.waiter.start() <= (space, key)));
        let keyspace = (space, &key[..prefix_len(space, key)]);
        let first = reached.partition_point(|wait| wait.waiter.start() < keyspace);
        for wait in &mut reached[first..] {
            if revision > wait.after && wait.changed_at.is_none() && !wait.waiter.range.is_past(key) {
                wait.changed_at = Some(revision);
                wait.waiter.woken.notify_one();
            }
        }
    }
    Ok(())
}
