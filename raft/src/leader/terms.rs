//! The lifecycle of an evaluator. It rejects requests until its member is the leader, proposes a fence (the
//! batch that starts a new sequence), and evaluates requests. When it loses leadership or a proposal fails,
//! it fails the requests in flight and starts over.
//!
//! A failed proposal voids every batch that was evaluated on top of it. The next fence makes that final, and
//! evaluation restarts from the applied state.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::batch::{Encoder, Header};
use tokio::time::{Instant, Sleep};

use super::inbox::Inbox;
use crate::consensus::{Group, Proposed};
use crate::local::StoreConfig;
use crate::replica::Lifecycle;
use crate::state::Note;
use crate::types::{Error, Result};

/// A batch is proposed once it has this many bytes.
pub(super) const BATCH_BYTES: usize = 1024 * 1024;
/// Pause before the next fence, after the loss of leadership or of a proposal.
const PAUSE_AFTER_LOSS: Duration = Duration::from_millis(10);

/// The operations that differ between the home group's evaluator and those of other groups.
pub(super) trait Evaluator {
    fn group_and_inbox(&mut self) -> (&mut Group, &mut Inbox);

    /// Proposes a fence in `term`, waits until it is applied, and initializes the evaluator from the applied
    /// state.
    async fn begin(&mut self, term: u64) -> Result<()>;

    /// Evaluates until leadership or a proposal is lost. Returns the reason: [`Error::Stopped`] if the queue
    /// is closed.
    async fn lead(&mut self, term: u64) -> Error;

    /// Fails all batches in flight, and drops the deferred requests.
    fn reset(&mut self, reason: &Error);
}

/// Runs an evaluator until the store stops.
pub(super) async fn run_terms(mut evaluator: impl Evaluator, lifecycle: Arc<Lifecycle>) {
    loop {
        let (group, inbox) = evaluator.group_and_inbox();
        let Some(term) = reject_until_leader(group, inbox).await else { return };
        let reason = match evaluator.begin(term).await {
            Ok(()) => evaluator.lead(term).await,
            Err(error) => error,
        };
        evaluator.reset(&reason);
        let (group, inbox) = evaluator.group_and_inbox();
        tracing::debug!(group = group.id(), term, %reason, "stopped evaluating requests as leader");
        if reason == Error::Stopped || lifecycle.is_stopping() {
            return;
        }
        inbox.drop_abandoned();
        tokio::time::sleep(PAUSE_AFTER_LOSS).await;
    }
}

/// Encodes a fence, which is a leader's first batch, with another note if one is given.
pub(super) fn fence_batch(header: &Header, note: Option<Note>) -> Bytes {
    let mut encoder = Encoder::new(64);
    [Note::Fence].iter().chain(&note).for_each(|note| encoder.note(&note.encode()));
    encoder.finish(header)
}

/// Waits until the oldest proposal in flight is applied; for ever if there is none.
pub(super) async fn oldest_applied(oldest: Option<&mut Proposed>) -> Result<()> {
    match oldest {
        Some(oldest) => oldest.applied().await,
        None => std::future::pending().await,
    }
}

/// The interval between a leader's periodic checks: a quarter of the election timeout.
pub(super) fn check_interval(config: &StoreConfig) -> Duration {
    Duration::from_millis(config.election_ms / 4)
}

/// Sleeps until `deadline`, or for ever if it is `None`. Reuses `timer`, which is cheaper than creating a
/// timer for each wait.
pub(super) async fn until(mut timer: Pin<&mut Sleep>, deadline: Option<Instant>) {
    let Some(deadline) = deadline else { return std::future::pending().await };
    if timer.deadline() != deadline {
        timer.as_mut().reset(deadline);
    }
    timer.await;
}

/// Rejects queued requests until this member leads the group, and returns the term; `None` if the queue is
/// closed.
async fn reject_until_leader(group: &mut Group, inbox: &mut Inbox) -> Option<u64> {
    let mut rejected = Vec::new();
    loop {
        tokio::select! {
            biased;
            term = group.until_leader() => return Some(term),
            taken = inbox.take(&mut rejected) => {
                if taken == 0 {
                    return None;
                }
                // A dropped reply tells the client that the request had no effect.
                rejected.clear();
            }
        }
    }
}
