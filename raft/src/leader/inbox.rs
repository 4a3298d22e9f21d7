//! What an evaluator was asked and has not looked at yet.
//!
//! While the batches under way cannot be committed nothing is taken up, and whoever gives up waiting leaves its request behind, with its
//! value. So those are dropped at times: what is kept is bounded by who still waits.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::mpsc;

use super::evaluator::{Ask, Reply};

/// Requests taken in one turn at most.
pub(super) const ASKS_MAX: usize = 1024;

/// A request, and where its answer goes if anybody waits for one.
pub(super) type Asked = (Ask, Option<Reply>);

/// See the module's text.
pub(super) struct Inbox {
    arriving: mpsc::UnboundedReceiver<Asked>,
    /// What came before that, in order.
    kept: VecDeque<Asked>,
}

impl Inbox {
    pub(super) fn new(arriving: mpsc::UnboundedReceiver<Asked>) -> Self {
        Inbox { arriving, kept: VecDeque::new() }
    }

    /// Requests that wait here.
    pub(super) fn len(&self) -> usize {
        self.kept.len() + self.arriving.len()
    }

    /// Adds the next requests to `asks`, as soon as there are any; none only if nobody can ask any more. Gives their number. Safe to drop
    /// and call again.
    pub(super) async fn take(&mut self, asks: &mut Vec<Asked>) -> usize {
        if self.kept.is_empty() {
            return self.arriving.recv_many(asks, ASKS_MAX).await;
        }
        let count = self.kept.len().min(ASKS_MAX);
        asks.extend(self.kept.drain(..count));
        if self.kept.is_empty() {
            self.kept = VecDeque::new();
        }
        count
    }

    /// Adds those that wait right now to `asks`, until it has [`ASKS_MAX`].
    pub(super) fn take_waiting(&mut self, asks: &mut Vec<Asked>) {
        let next = || self.kept.pop_front().or_else(|| self.arriving.try_recv().ok());
        let room = ASKS_MAX.saturating_sub(asks.len());
        asks.extend(std::iter::from_fn(next).take(room));
    }

    /// Drops the requests that were given up.
    pub(super) fn forget_given_up(&mut self) {
        while let Ok(asked) = self.arriving.try_recv() {
            self.kept.push_back(asked);
        }
        self.kept.retain(|asked| !is_given_up(asked));
    }

    /// The same again and again, for whoever takes nothing for long. Safe to drop and call again.
    pub(super) async fn keep_forgetting(&mut self, every: Duration) {
        loop {
            tokio::time::sleep(every).await;
            self.forget_given_up();
        }
    }
}

/// Whether somebody waited for the answer, and does so no more: then it need not be done.
pub(super) fn is_given_up((_, reply): &Asked) -> bool {
    reply.as_ref().is_some_and(|reply| reply.sender.is_closed())
}
