//! Defines the one-shot channel on which an evaluator sends a response to the waiting request.

use tokio::sync::oneshot;

use super::command::{Response, Write};
use super::error::{Error, Result};
use super::request::At;

/// The sending end for a response. Dropping it signals that the request had no effect.
pub struct Reply {
    /// The shard on which the receiver waits.
    pub shard: usize,
    sender: oneshot::Sender<Settled>,
    evaluated: Option<Write>,
}

/// The result of a request, and whether leadership must be confirmed before it is returned.
#[derive(Debug)]
pub struct Settled {
    pub result: Result<At<Response>>,
    /// Set if nothing was written: leadership in this term must then be confirmed before the result is
    /// returned.
    pub confirm: Option<u64>,
}

impl Reply {
    /// A reply to a task on `shard`, and its receiver.
    pub fn channel(shard: usize) -> (Reply, oneshot::Receiver<Settled>) {
        let (sender, receiver) = oneshot::channel();
        (Reply { shard, sender, evaluated: None }, receiver)
    }

    /// Takes an evaluated write along, so that the shard that allocated it frees it, off the ordered path.
    pub fn returning(mut self, write: Write) -> Reply {
        self.evaluated.replace(write);
        self
    }

    /// Whether the receiver has stopped waiting.
    pub fn is_abandoned(&self) -> bool {
        self.sender.is_closed()
    }

    pub fn send(self, settled: Settled) {
        // The receiver may have stopped waiting.
        let _ = self.sender.send(settled);
    }
}

impl Settled {
    /// A failed result, which needs no leadership confirmation.
    pub fn failed(error: Error) -> Self {
        Settled { result: Err(error), confirm: None }
    }
}
