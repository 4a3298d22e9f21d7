//! Publishes the progress of the engine's background maintenance, such as the flushed raft index, so that
//! other tasks can wait for it.

use std::sync::Arc;

use tokio::sync::{Mutex, Notify, watch};

/// The progress of the engine's flushes and maintenance.
#[derive(Debug)]
pub struct Flushes {
    /// Raft index up to which the engine's tables hold the home log.
    pub flushed: watch::Sender<u64>,
    /// Requests a flush while the state machine is blocked at a cut, and so cannot receive raft's requests.
    pub wanted: Notify,
    /// Number of maintenance steps that found no work.
    pub idle_steps: watch::Sender<u64>,
    /// The compaction revision up to which values are known to be erased. Locked during a defragmentation.
    pub erased: Arc<Mutex<i64>>,
}

impl Flushes {
    pub fn new(flushed: u64) -> Self {
        Flushes {
            flushed: watch::Sender::new(flushed),
            wanted: Notify::new(),
            idle_steps: watch::Sender::new(0),
            erased: Arc::default(),
        }
    }
}
