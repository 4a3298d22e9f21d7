//! Queues the home group's batches in flight, with their responses. The evaluator adds them, and the state
//! machine takes them as it applies.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use engine::Revision;
use parking_lot::Mutex;

use crate::state::Order;
use crate::types::{Counters, Error, Reply, Settled};

/// A batch that was proposed and is not applied yet.
pub struct Pending {
    pub order: Order,
    /// The revision that the batch's last transaction will have.
    pub revision: i64,
    pub replies: Vec<(Reply, Settled)>,
    /// The values of the batch's puts before compression, in order.
    pub originals: Vec<(Revision, Bytes)>,
}

/// The home group's batches in flight.
pub struct Proposals {
    /// The proposed batches that are not applied yet, oldest first.
    pending: Mutex<VecDeque<Pending>>,
    counters: Arc<Counters>,
}

impl Proposals {
    pub fn new(counters: Arc<Counters>) -> Self {
        Proposals { pending: Mutex::default(), counters }
    }

    pub fn push(&self, batch: Pending) {
        self.pending.lock().push_back(batch);
        Counters::add(&self.counters.proposals_pending, 1);
    }

    /// Holds a response until the newest batch is applied. If no batch is in flight, returns the response
    /// instead.
    pub fn hold(&self, response: (Reply, Settled)) -> Option<(Reply, Settled)> {
        let mut pending = self.pending.lock();
        let Some(newest) = pending.back_mut() else { return Some(response) };
        newest.replies.push(response);
        None
    }

    /// Removes and returns the oldest pending batch, if its fence and sequence number equal `order`.
    pub fn take(&self, order: Order) -> Option<Pending> {
        let batch = self.pending.lock().pop_front_if(|oldest| oldest.order == order)?;
        self.counters.proposals_pending.fetch_sub(1, Ordering::Relaxed);
        Some(batch)
    }

    /// Removes all pending batches, and returns their reply channels, each paired with `error`.
    pub fn fail_all(&self, error: &Error) -> Vec<(Reply, Settled)> {
        let pending = std::mem::take(&mut *self.pending.lock());
        Counters::add(&self.counters.proposals_failed, pending.len() as u64);
        self.counters.proposals_pending.store(0, Ordering::Relaxed);
        let replies = pending.into_iter().flat_map(|batch| batch.replies);
        replies.map(|(reply, _)| (reply, Settled::failed(error.clone()))).collect()
    }
}
