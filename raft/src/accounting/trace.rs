//! Measures one sampled request: the time that it spends in each phase, the size of its response, and its
//! outcome.
//!
//! The measurement is recorded when the last reference to it is dropped, so a request that the client
//! abandons is recorded too.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::origins::Sender;
use super::recorder::Recorder;
use crate::types::activity::{Effect, KEY_BYTES_MAX, Subject, truncated};

/// The phase that a request is in; see [`crate::activity::SlowRequest`].
#[derive(Debug, Clone, Copy)]
pub(crate) enum Phase {
    Queue,
    Raft,
    Execute,
    Send,
}

/// The data recorded for a sampled request.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) method: &'static str,
    pub(super) effect: Effect,
    pub(super) key: Box<[u8]>,
    pub(super) sender: Sender,
    /// Size of the request for a write, and otherwise of the response.
    pub(super) bytes: u64,
    pub(super) outcome: &'static str,
    pub(super) is_rejected: bool,
    /// The time spent in each [`Phase`].
    pub(super) phases: [Duration; 4],
    /// End time, in Unix milliseconds.
    pub(super) ended_ms: u64,
}

impl Record {
    pub(super) fn duration(&self) -> Duration {
        self.phases.iter().sum()
    }
}

/// A sampled request that has not ended. [`crate::Store::trace`] starts it.
#[derive(Debug)]
pub struct Trace {
    recorder: Arc<Recorder>,
    /// The number of requests that this sample represents.
    weight: u32,
    /// The request's timing state; `None` only while the trace is being dropped.
    running: Mutex<Option<Running>>,
}

#[derive(Debug)]
struct Running {
    record: Record,
    phase: Phase,
    since: Instant,
}

impl Trace {
    pub(super) fn new(recorder: Arc<Recorder>, weight: u32, subject: Subject<'_>, sender: Sender) -> Trace {
        let Subject { method, effect, key, bytes } = subject;
        let record = Record {
            method,
            effect,
            // Copied: the key is a slice of its whole request.
            key: truncated(key, KEY_BYTES_MAX),
            sender,
            bytes: if effect == Effect::Write { bytes as u64 } else { 0 },
            outcome: "Canceled",
            is_rejected: false,
            phases: [Duration::ZERO; 4],
            ended_ms: 0,
        };
        let running = Running { record, phase: Phase::Execute, since: Instant::now() };
        Trace { recorder, weight, running: Mutex::new(Some(running)) }
    }

    /// Counts a chunk of the response. The first chunk starts the request's `Send` phase.
    pub fn sent(&self, bytes: usize) {
        self.update(|running| {
            running.enter(Phase::Send);
            if running.record.effect != Effect::Write {
                running.record.bytes += bytes as u64;
            }
        });
    }

    /// Records the name of the request's gRPC status code, `OK` for success. If this is never called, the
    /// request counts as `Canceled`.
    pub fn set_outcome(&self, outcome: &'static str) {
        self.update(|running| running.record.outcome = outcome);
    }

    /// Records that a rate limit, a quota or overload rejected the request.
    pub fn set_rejected(&self) {
        self.update(|running| running.record.is_rejected = true);
    }

    pub(crate) fn enter(&self, phase: Phase) {
        self.update(|running| running.enter(phase));
    }

    fn update(&self, change: impl FnOnce(&mut Running)) {
        change(self.running.lock().as_mut().expect("it is not dropped yet"));
    }
}

impl Running {
    fn enter(&mut self, phase: Phase) {
        let now = Instant::now();
        self.record.phases[self.phase as usize] += now - self.since;
        (self.phase, self.since) = (phase, now);
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        if let Some(mut running) = self.running.get_mut().take() {
            running.enter(Phase::Send);
            self.recorder.record(running.record, self.weight);
        }
    }
}
