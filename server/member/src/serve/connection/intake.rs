//! Limits how much is read from an HTTP/2 connection before other tasks run.
//!
//! hyper reads and accepts streams for as long as the socket has data. So reading pauses after a bounded
//! number of frames in one *turn* (one poll of the connection's task), and while many accepted requests have
//! not started. A client that sends faster than it is served fills its own socket buffer, rather than a queue
//! that other clients wait in.
//!
//! hyper polls a request once before it checks whether its stream was reset. So after a reset, queued
//! requests yield once before they start, and the cancelled ones are dropped without being executed.
//!
//! Once requests have started, `streams` controls how they share the thread.
//!
//! INVARIANT: an accepted request can start without any further read from the socket, so a pause always ends.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;
use tokio::task::yield_now;

/// Maximum number of HTTP/2 frames that a connection reads per poll of its task. The limit is multiplied by
/// the connection's number of time slices.
const TURN_FRAMES_MAX: usize = 256;
/// Maximum number of bytes that a connection reads per poll of its task.
const TURN_BYTES_MAX: usize = 256 * 1024;
/// The number of accepted but unstarted requests at which a connection stops reading.
const QUEUED_MAX: usize = 256;

/// The read budget of one connection; a clone is the same budget.
#[derive(Debug, Clone, Default)]
pub(super) struct Intake(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// Whether the client has sent an HTTP/2 frame or a request.
    has_greeted: bool,
    /// The number of additional time slices that the connection gets per scheduling round.
    extra_slices: usize,
    /// Number of HTTP/2 frames read in the current poll of the connection's task.
    frames: usize,
    /// Number of bytes read in the current poll of the connection's task.
    bytes: usize,
    /// Whether the read budget is spent and the runtime has not polled the other sockets yet.
    is_yielding: bool,
    /// Number of requests that were accepted and have not started.
    queued: usize,
    /// A stream was reset since `queued` last fell to 0.
    has_resets: bool,
    /// The connection's task, while it waits for `queued` to fall below `QUEUED_MAX`.
    reader: Option<Waker>,
}

impl Intake {
    /// Resets the read budget, unless the connection is still yielding and its task was woken early, for
    /// example by a response.
    pub(super) fn begin_turn(&self) {
        let mut state = self.0.lock();
        if !state.is_yielding {
            (state.frames, state.bytes) = (0, 0);
        }
    }

    pub(super) fn set_slices(&self, slices: usize) {
        self.0.lock().extra_slices = slices - 1;
    }

    /// Ready if the connection may read now.
    pub(super) fn poll_ready(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        if state.queued >= QUEUED_MAX {
            state.reader = Some(context.waker().clone());
            Poll::Pending
        } else if state.frames >= TURN_FRAMES_MAX * (1 + state.extra_slices) || state.bytes >= TURN_BYTES_MAX
        {
            // Schedules the next turn after the runtime has polled the other sockets.
            state.is_yielding = true;
            drop(state);
            let resume = Waker::from(Arc::new(Resume(self.clone(), context.waker().clone())));
            pin!(yield_now()).poll(&mut Context::from_waker(&resume))
        } else {
            Poll::Ready(())
        }
    }

    /// Whether the client has completed HTTP/2's preface, or the headers of an HTTP/1 request.
    pub(super) fn has_greeted(&self) -> bool {
        self.0.lock().has_greeted
    }

    /// Counts a read.
    pub(super) fn record(&self, bytes: usize, frames: usize, has_resets: bool) {
        let mut state = self.0.lock();
        state.bytes += bytes;
        state.frames += frames;
        state.has_greeted |= frames > 0;
        state.has_resets |= has_resets;
    }

    /// Counts a request as queued until the returned guard is started or dropped.
    pub(super) fn queue(&self) -> Queued {
        let mut state = self.0.lock();
        state.queued += 1;
        state.has_greeted = true;
        Queued(self.clone())
    }
}

/// A waker that clears `is_yielding`, and then wakes the connection's task.
struct Resume(Intake, Waker);

impl Wake for Resume {
    fn wake(self: Arc<Self>) {
        self.0.0.lock().is_yielding = false;
        self.1.wake_by_ref();
    }
}

/// A request that was accepted and has not started.
pub(super) struct Queued(Intake);

impl Queued {
    /// Resolves when the request may start.
    pub(super) async fn start(self) {
        let has_resets = self.0.0.lock().has_resets;
        if has_resets {
            yield_now().await;
        }
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.queued -= 1;
        state.has_resets &= state.queued > 0;
        if state.queued < QUEUED_MAX
            && let Some(reader) = state.reader.take()
        {
            drop(state);
            reader.wake();
        }
    }
}
