//! Group commit: selects the thread that writes the log, and makes the others wait. The exclusive right to
//! write is called the TURN.
//!
//! A committing thread writes the log itself if the turn is free, so a single writer needs no thread switch.
//! Records that are appended meanwhile form the next frame. The background log thread, if there is one, then
//! takes over, so that the disk is not idle while a waiter wakes up. It keeps the turn while a frame is
//! requested. Concurrent commits thus share a sync, and none is delayed to form a batch.
//!
//! INVARIANT: only the thread that holds the turn writes the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::waiters::Waiters;
use crate::log::Ticket;

#[derive(Debug, Default)]
pub(super) struct Turns {
    state: Mutex<State>,
    /// Notified when a thread stops writing the log, or a frame has been synced and applied.
    done: Condvar,
    /// Notified when the log thread is handed the right to write the log, or must stop.
    thread: Condvar,
    /// Whether the last frame write failed and can be retried. The log thread would spin on it, so waiting
    /// threads retry instead and receive the error themselves.
    is_stalled: AtomicBool,
    /// The waiting feeds, which a frame does not wake by itself. They are stopped if the store breaks.
    pub(super) feeds: Arc<Waiters>,
}

#[derive(Debug, Default)]
struct State {
    /// The highest log ticket that any thread has requested to be written.
    appended: Ticket,
    /// The log ticket up to which records are durable and visible to readers.
    done: Ticket,
    is_taken: bool,
    /// Whether the turn was handed to the log thread, which has not picked it up yet.
    is_handed_over: bool,
    has_thread: bool,
    /// Whether a thread panicked while it held the turn or a [`PanicGuard`]. The state of the index is then
    /// unknown.
    is_broken: bool,
}

/// The right to write the log; ends when dropped.
#[derive(Debug)]
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    /// Whether the thread was already unwinding from a panic when it became the log writer.
    was_panicking: bool,
}

/// Marks the store as broken if the thread panics while this exists.
#[derive(Debug)]
pub(super) struct PanicGuard<'a> {
    turns: &'a Turns,
    was_panicking: bool,
}

impl Turns {
    /// Returns a guard to hold while changing the index. A panic while it is held marks the store as broken.
    ///
    /// # Panics
    /// If the store is already broken.
    pub(super) fn guard(&self) -> PanicGuard<'_> {
        self.check();
        PanicGuard { turns: self, was_panicking: std::thread::panicking() }
    }

    /// # Panics
    /// If the store is broken.
    pub(super) fn check(&self) {
        drop(self.lock());
    }

    /// Waits until the records up to `ticket` are durable and applied, and returns `None`. If no thread is
    /// writing the log, returns a `Turn` instead, and the caller must write the records. Returns early if
    /// `failed` reports an error.
    pub(super) fn wait<E>(
        &self,
        ticket: Ticket,
        failed: impl Fn() -> Result<(), E>,
    ) -> Result<Option<Turn<'_>>, E> {
        let mut state = self.lock();
        state.appended = state.appended.max(ticket);
        loop {
            if state.done >= ticket {
                return Ok(None);
            }
            failed()?;
            if let Some(turn) = self.take_from(&mut state) {
                return Ok(Some(turn));
            }
            self.done.wait(&mut state);
            state.check();
        }
    }

    /// Waits up to `most` for `is_met`, which is checked after each frame and unsynced commit. Returns
    /// whether it holds.
    pub(super) fn wait_until(&self, most: Duration, is_met: impl Fn() -> bool) -> bool {
        let mut state = self.lock();
        self.done.wait_while_for(&mut state, |state| !is_met() && !state.is_broken, most);
        state.check();
        is_met()
    }

    /// Makes all waiting threads, except feeds, check their conditions again.
    pub(super) fn wake_waiters(&self) {
        let _state = self.state.lock();
        self.done.notify_all();
    }

    /// Wakes the log thread, if there is one, to write the records up to `ticket`, unless a thread is already
    /// writing the log.
    pub(super) fn ring(&self, ticket: Ticket) {
        let mut state = self.lock();
        state.appended = state.appended.max(ticket);
        if state.has_thread && !state.is_taken {
            state.is_taken = true;
            self.hand_over(&mut state);
        }
    }

    /// Wakes the log thread to write the records up to `ticket`. Unlike [`Turns::ring`], does nothing while a
    /// frame is being written.
    pub(super) fn ring_if_idle(&self, ticket: Ticket) {
        if !self.lock().is_taken {
            self.ring(ticket);
        }
    }

    /// Whether a thread panicked while it held the turn or a [`PanicGuard`]. Taking or waiting for the turn
    /// then panics too.
    pub(super) fn is_broken(&self) -> bool {
        self.state.lock().is_broken
    }

    /// Whether the last frame failed and can be retried.
    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Acquire)
    }

    /// Registers the log thread. Call it before the thread starts.
    pub(super) fn begin_thread(&self) {
        self.lock().has_thread = true;
    }

    /// Stops and deregisters the log thread. Committing threads then write the log themselves.
    pub(super) fn end_thread(&self) {
        self.state.lock().has_thread = false;
        self.thread.notify_one();
    }

    /// Waits until the log thread is handed the turn; `None` if the thread must stop.
    pub(super) fn next_of_thread(&self) -> Option<Turn<'_>> {
        let mut state = self.state.lock();
        self.thread.wait_while(&mut state, |state| state.has_thread && !state.is_handed_over);
        std::mem::take(&mut state.is_handed_over).then(|| Turn::of(self))
    }

    fn take_from(&self, state: &mut State) -> Option<Turn<'_>> {
        (!std::mem::replace(&mut state.is_taken, true)).then(|| Turn::of(self))
    }

    fn hand_over(&self, state: &mut State) {
        state.is_handed_over = true;
        self.thread.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        let state = self.state.lock();
        state.check();
        state
    }
}

impl State {
    /// # Panics
    /// If a thread panicked while it held the turn or a [`PanicGuard`].
    fn check(&self) {
        assert!(!self.is_broken, "a thread panicked while it wrote to the store");
    }
}

impl<'a> Turn<'a> {
    fn of(turns: &'a Turns) -> Self {
        Turn { turns, was_panicking: std::thread::panicking() }
    }

    /// Whether a log write was requested for records that are not yet durable and applied.
    pub(super) fn is_wanted(&self) -> bool {
        let state = self.turns.state.lock();
        state.appended > state.done
    }

    /// Sets [`Turns::is_stalled`].
    pub(super) fn set_stalled(&self, is_stalled: bool) {
        self.turns.is_stalled.store(is_stalled, Ordering::Release);
    }

    /// Notifies the waiters that the records up to `ticket` are durable and applied.
    pub(super) fn done(&self, ticket: Ticket) {
        self.turns.state.lock().done = ticket;
        self.turns.done.notify_all();
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut state = self.turns.state.lock();
        state.is_broken |= std::thread::panicking() && !self.was_panicking;
        let is_more = state.appended > state.done;
        if is_more && state.has_thread && !state.is_broken && !self.turns.is_stalled() {
            self.turns.hand_over(&mut state);
            return;
        }
        state.is_taken = false;
        if is_more || state.is_broken {
            // A waiting thread takes the next turn.
            self.turns.done.notify_all();
        }
        if state.is_broken {
            self.turns.feeds.stop();
        }
    }
}

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() && !self.was_panicking {
            self.turns.state.lock().is_broken = true;
            self.turns.done.notify_all();
            self.turns.feeds.stop();
        }
    }
}
