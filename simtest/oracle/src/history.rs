//! The requests and responses of a run, as the clients saw them. The checkers see nothing else of the store.
//!
//! INVARIANTS
//! * `Stamp::order` is unique in a history and grows in real time, over all clients: an operation that was
//!   completed before another began has the smaller number, also if the clock stood still between them.
//! * A history holds whole operations only: one that never completed has the outcome [`Outcome::Unknown`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::model::refuse;
use crate::op::{Answer, Refusal, Request, WatchMessage, WatchRequest};

/// A timestamp that is totally ordered across all clients of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Stamp {
    /// A sequence number that is unique in the run and increases with real time.
    pub order: u64,
    /// Time since the clock's start.
    pub time: Duration,
}

/// Issues stamps. Clones share one sequence.
#[derive(Debug, Clone)]
pub struct Clock {
    start: Instant,
    next: Arc<AtomicU64>,
}

impl Clock {
    /// A clock that begins now, in tokio's time.
    #[must_use]
    pub fn new() -> Clock {
        Clock { start: Instant::now(), next: Arc::new(AtomicU64::new(1)) }
    }

    /// Time since the clock's start.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Returns a stamp with the current time and the next sequence number.
    #[must_use]
    pub fn now(&self) -> Stamp {
        Stamp { order: self.next.fetch_add(1, Ordering::Relaxed), time: self.start.elapsed() }
    }
}

impl Default for Clock {
    fn default() -> Clock {
        Clock::new()
    }
}

/// The result of a request, as its client saw it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The request succeeded with this response.
    Answered(Answer),
    /// The store rejected the request, so it had no effect.
    Refused(Refusal),
    /// The request failed in transit or timed out, and may or may not have taken effect.
    Unknown(Refusal),
}

/// One request and its outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The sending client. Its operations do not overlap, except for renewals on one stream.
    pub client: u32,
    /// When the request was sent.
    pub invoked: Stamp,
    /// When the response arrived or the client gave up.
    pub completed: Stamp,
    /// The request as sent.
    pub request: Request,
    /// The response or error.
    pub outcome: Outcome,
}

/// Why a watch stream ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StreamEnd {
    /// The client closed the stream.
    Left,
    /// The connection failed, or the server closed the stream.
    Broken(Refusal),
}

/// One watch stream: what was sent and what was received, each in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stream {
    /// The client that opened the stream.
    pub client: u32,
    /// The client's requests, each with the time it was sent.
    pub requests: Vec<(Stamp, WatchRequest)>,
    /// The server's responses, each with its time of arrival.
    pub messages: Vec<(Stamp, WatchMessage)>,
    /// When and why the stream ended.
    pub end: (Stamp, StreamEnd),
    /// Whether the client kept the stream open until all events up to [`History::final_revision`] had to have
    /// arrived.
    pub drained: bool,
}

/// Links a resumed watch to its predecessor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resumed {
    /// The old watch: the index of its stream in [`History::streams`], and of its create request in that
    /// stream.
    pub from: (usize, usize),
    /// The new watch, identified in the same way.
    pub to: (usize, usize),
    /// Whether the watch resumed after a progress notification, rather than after its last event.
    pub bookmark: bool,
}

/// Everything that the clients of a run saw.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct History {
    /// All operations, in the order in which they were sent.
    pub operations: Vec<Operation>,
    /// The workload's watch streams, excluding the witness's.
    pub streams: Vec<Stream>,
    /// The watches that resumed an earlier watch.
    pub resumed: Vec<Resumed>,
    /// Clients whose watches had not caught up when the run stopped waiting for them.
    pub unsettled: Vec<u32>,
    /// The streams of the witness, a client that watches all keys and resumes whenever a stream ends. They
    /// show whether requests with an unknown outcome took effect.
    pub witness: Vec<Stream>,
    /// The store's revision before the first operation of the window.
    pub first_revision: i64,
    /// The compaction revision before the first operation of a run; -1 if there was none.
    pub first_compacted: i64,
    /// The store's revision after all clients finished; `None` if the final read failed.
    pub final_revision: Option<i64>,
    /// Every pair at [`History::final_revision`], by key.
    pub final_pairs: Vec<crate::op::KeyValue>,
    /// When the final read was sent.
    pub final_read: Stamp,
    /// When all clients had ended.
    pub ended: Stamp,
}

impl History {
    /// Marks every request that got `too many requests` as rejected: it must have had no effect, and is no
    /// failure of liveness. Its gRPC code alone leaves the outcome unknown.
    pub fn mark_shed_as_rejected(&mut self) {
        let shed = Outcome::Unknown(refuse::too_many_requests());
        for operation in self.operations.iter_mut().filter(|operation| operation.outcome == shed) {
            operation.outcome = Outcome::Refused(refuse::too_many_requests());
        }
    }
}
