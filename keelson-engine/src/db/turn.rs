//! Group commit: selects the thread that writes the log, and makes the others wait. The exclusive right to
//! write is called the TURN.
//!
//! A committing thread writes the log itself if the turn is free, so a single writer needs no thread switch.
//! Records that are appended meanwhile form the next frame. The background log thread, if there is one, then
//! takes over, so that the disk is not idle while a waiter wakes up. It keeps the turn until no records are
//! left. Concurrent commits thus share a sync, and none is delayed to form a batch.
//!
//! INVARIANT: only the thread that holds the turn writes the log and applies its records to the index.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::log::Ticket;

/// See the module's text.
#[derive(Debug, Default)]
pub(super) struct Turns {
    state: Mutex<State>,
    /// A turn ended, or a frame is done.
    done: Condvar,
    /// The log's thread has the turn, or is to end.
    thread: Condvar,
    /// Whether the last frame failed and can be retried. The log's thread would spin, so waiters retry, and get the error themselves.
    is_stalled: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// Ticket of the last record.
    appended: Ticket,
    /// Records up to here are durable, and readers see what they changed.
    done: Ticket,
    is_taken: bool,
    /// Whether the log's thread has the turn and does not know yet.
    is_handed_over: bool,
    has_thread: bool,
    /// Whether somebody panicked in its turn: nobody knows what the index has.
    is_broken: bool,
}

/// The right to write the log; ends when dropped.
#[derive(Debug)]
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    /// Whether the thread that took it was panicking already, and is cleaning up.
    was_panicking: bool,
}

impl Turns {
    /// The turn, if nobody has it.
    pub(super) fn take(&self) -> Option<Turn<'_>> {
        self.take_from(&mut self.lock())
    }

    /// Waits until records up to `ticket` are done, or gives the turn to the caller, who is to see to it. Gives up with what
    /// `failed` says.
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

    /// Waits until `is_met`, which is asked after each frame, for `most` at most; whether it is.
    pub(super) fn wait_until(&self, most: Duration, is_met: impl Fn() -> bool) -> bool {
        let mut state = self.lock();
        self.done.wait_while_for(&mut state, |state| !is_met() && !state.is_broken, most);
        state.check();
        is_met()
    }

    /// Makes all waiting threads check their conditions again.
    pub(super) fn wake_waiters(&self) {
        let _state = self.state.lock();
        self.done.notify_all();
    }

    /// Has the log's thread, if there is one, write the records up to `ticket`, if nobody does.
    pub(super) fn ring(&self, ticket: Ticket) {
        let mut state = self.lock();
        state.appended = state.appended.max(ticket);
        if state.has_thread && !state.is_taken {
            state.is_taken = true;
            self.hand_over(&mut state);
        }
    }

    /// Whether somebody panicked in its turn: every other call here does then, too.
    pub(super) fn is_broken(&self) -> bool {
        self.state.lock().is_broken
    }

    /// Whether the last frame failed and can be retried.
    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Acquire)
    }

    /// The log's thread is there. To be said before it starts.
    pub(super) fn begin_thread(&self) {
        self.lock().has_thread = true;
    }

    /// The log's thread is to end, or has ended: others do its work.
    pub(super) fn end_thread(&self) {
        self.state.lock().has_thread = false;
        self.thread.notify_one();
    }

    /// For the log's thread: waits for its turn; `None` if it is to end.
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
    /// If somebody panicked in its turn.
    fn check(&self) {
        assert!(!self.is_broken, "a thread panicked while it wrote to the store");
    }
}

impl<'a> Turn<'a> {
    fn of(turns: &'a Turns) -> Self {
        Turn { turns, was_panicking: std::thread::panicking() }
    }

    /// Sets [`Turns::is_stalled`].
    pub(super) fn set_stalled(&self, is_stalled: bool) {
        self.turns.is_stalled.store(is_stalled, Ordering::Release);
    }

    /// Tells those who wait that records up to `ticket` are done.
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
            // Somebody who waits takes the next turn.
            self.turns.done.notify_all();
        }
    }
}
