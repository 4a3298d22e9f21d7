//! Queues requests for an evaluator, the leader's task that executes writes.
//!
//! While its batches cannot commit, an evaluator takes no requests, and clients that time out leave theirs
//! behind, values included. Those are dropped periodically, so the queue is bounded by the clients that still
//! wait. Lease renewals are kept, up to a limit, because one that has reached the leader must take effect
//! even if its client gives up.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::mpsc;

use super::admission::Demand;
use crate::types::{Command, Internal, Reply, Request};

/// Maximum number of requests in one turn.
pub(super) const TURN_REQUESTS_MAX: usize = 1024;

/// Maximum number of lease renewals that stay queued after their clients have given up.
const ABANDONED_RENEWALS_MAX: usize = 65_536;

/// A request, with its reply if a response is expected.
pub(crate) type Queued = (Request, Option<Reply>);

/// The sending side of an evaluator's request queue. The evaluator ends once all senders are dropped.
pub(crate) type Queue = mpsc::UnboundedSender<Queued>;

/// The receiving side of an evaluator's request queue.
pub(crate) struct Inbox {
    incoming: mpsc::UnboundedReceiver<Queued>,
    /// Requests that were taken from the channel and are not evaluated yet, oldest first.
    kept: VecDeque<Queued>,
}

impl Inbox {
    pub(crate) fn channel() -> (Queue, Inbox) {
        let (queue, incoming) = mpsc::unbounded_channel();
        (queue, Inbox { incoming, kept: VecDeque::new() })
    }

    pub(super) fn len(&self) -> usize {
        self.kept.len() + self.incoming.len()
    }

    /// Waits for requests and appends them to `requests`. Returns their number, which is 0 only once all
    /// senders are gone. Cancel safe.
    pub(super) async fn take(&mut self, requests: &mut Vec<Queued>) -> usize {
        if self.kept.is_empty() {
            return self.incoming.recv_many(requests, TURN_REQUESTS_MAX).await;
        }
        let count = self.kept.len().min(TURN_REQUESTS_MAX);
        requests.extend(self.kept.drain(..count));
        if self.kept.is_empty() {
            self.kept = VecDeque::new();
        }
        count
    }

    /// Fills `requests` up to [`TURN_REQUESTS_MAX`] without waiting.
    pub(super) fn take_ready(&mut self, requests: &mut Vec<Queued>) {
        let next = || self.kept.pop_front().or_else(|| self.incoming.try_recv().ok());
        let room = TURN_REQUESTS_MAX.saturating_sub(requests.len());
        requests.extend(std::iter::from_fn(next).take(room));
    }

    /// Queues a request of the evaluator itself, behind all that have arrived.
    pub(super) fn push(&mut self, request: Internal) {
        self.drop_abandoned();
        self.kept.push_back((request.into(), None));
    }

    /// Drops the requests whose clients no longer wait.
    pub(super) fn drop_abandoned(&mut self) {
        while let Ok(queued) = self.incoming.try_recv() {
            self.kept.push_back(queued);
        }
        let mut room = 0..ABANDONED_RENEWALS_MAX;
        self.kept.retain(|(request, reply)| {
            !reply.as_ref().is_some_and(Reply::is_abandoned) || is_renewal(request) && room.next().is_some()
        });
    }

    /// Removes the liveness probes that were already queued at the last [`Inbox::drop_abandoned`], and
    /// returns their reply channels.
    pub(super) fn take_probes(&mut self) -> Vec<Reply> {
        let mut replies = Vec::new();
        self.kept.retain_mut(|(request, reply)| {
            let is_probe = matches!(request, Request::Command(Command::Mark, _));
            replies.extend(reply.take_if(|_| is_probe));
            !is_probe
        });
        replies
    }

    /// Calls [`Inbox::drop_abandoned`] periodically, for ever. Cancel safe.
    pub(super) async fn keep_dropping_abandoned(&mut self, interval: Duration) {
        loop {
            tokio::time::sleep(interval).await;
            self.drop_abandoned();
        }
    }
}

/// Whether the client no longer waits, so that the request need not run.
pub(super) fn is_abandoned((request, reply): &Queued) -> bool {
    reply.as_ref().is_some_and(Reply::is_abandoned) && !is_renewal(request)
}

fn is_renewal(request: &Request) -> bool {
    matches!(request, Request::Command(command, _) if matches!(command.without_caller(), Command::LeaseRenew(_)))
}

/// Bytes that `requests` are expected to take in a batch, given the values that are compressed already.
pub(super) fn expected_stored_bytes(requests: &[Queued]) -> usize {
    let saved = |(request, _): &Queued| match request {
        Request::Command(_, frames) => frames.saved_bytes(),
        Request::Internal(_) => 0,
    };
    expected_bytes(requests).saturating_sub(requests.iter().map(saved).sum())
}

/// Bytes that `requests` are expected to add to the log, before compression.
pub(super) fn expected_bytes(requests: &[Queued]) -> usize {
    let bytes = |(request, _): &Queued| match request {
        Request::Command(command, _) => Demand::of(command).bytes,
        Request::Internal(_) => 0,
    };
    requests.iter().map(bytes).sum()
}
