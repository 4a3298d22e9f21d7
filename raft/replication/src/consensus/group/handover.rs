//! Transfers a raft group's leadership, and recovers from a failed transfer.
//!
//! Once a transfer starts, openraft's leader accepts no proposal and sends no heartbeat for the rest of its
//! term. If no other member can win an election, that term never ends. So the leader steps down after a
//! while, and can be elected again. openraft's target gives up if it lacks an entry for a quarter of an election
//! timeout, so callers first wait for it with [`Group::until_caught_up`].
//!
//! A transfer includes an election, during which raft knows no leader. Requests wait for its end, and clients
//! are not notified, since etcd's clients cancel a watch that is rejected for lack of a leader.

use std::sync::Arc;

use openraft::Vote;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::VoteRequest;
use openraft::type_config::alias::LogIdOf;
use tokio::time::Instant;

use super::Group;
use super::leadership::RaftStatus;
use crate::consensus::types::TypeConfig;
use crate::replica::Lifecycle;
use crate::types::{Boxed, boxed};

/// An ID that no member has.
const NO_MEMBER: u64 = 0;

/// A leadership transfer that this member has learned of.
#[derive(Debug, Clone, Copy)]
pub(super) struct Transfer {
    before: RaftStatus,
    /// The outgoing leader's last entry.
    last_log: Option<LogIdOf<TypeConfig>>,
    noted_at: Instant,
}

impl Group {
    /// Waits until `to` durably has the entries that this leader has now. Returns `false` at once if `to` is not
    /// one of its [successors](Group::successors), and otherwise after [`Group::silence_max`].
    pub fn until_caught_up(&self, to: u64) -> Boxed<'_, bool> {
        boxed(async move {
            let (mut data, deadline) = (self.data.clone(), Instant::now() + self.silence_max());
            let last = self.progress(to).map_or(0, |progress| progress.last);
            while self.successors().contains(&to) {
                if self.progress(to).is_some_and(|progress| progress.has >= last) {
                    return true;
                }
                if !matches!(tokio::time::timeout_at(deadline, data.changed()).await, Ok(Ok(()))) {
                    break;
                }
            }
            false
        })
    }

    /// Transfers leadership to `to`, if this member leads. This member then accepts no further proposals in
    /// its current term.
    pub fn transfer_leader(&self, to: u64) -> Boxed<'_, ()> {
        boxed(async move {
            let Some(term) = self.leads_in() else { return };
            let last_log = self.data.borrow_watched().last_log;
            self.note_transfer(last_log);
            self.transfer_term.send_replace(term);
            // If raft has ended, the others elect a leader anyway.
            let _ = self.raft.trigger().transfer_leader(to).await;
        })
    }

    /// Records that the leader, whose log ends at `last_log`, is transferring leadership. A leader that was
    /// already lost stays lost.
    pub(super) fn note_transfer(&self, last_log: Option<LogIdOf<TypeConfig>>) {
        let before = self.status();
        if before.leader != 0 {
            *self.last_transfer.lock() = Some(Transfer { before, last_log, noted_at: Instant::now() });
        }
    }

    /// The last transfer, for as long as a leader may be silent.
    fn recent_transfer(&self) -> Option<Transfer> {
        let transfer = (*self.last_transfer.lock())?;
        (transfer.noted_at.elapsed() <= self.silence_max()).then_some(transfer)
    }

    /// The status before a recent transfer.
    pub(super) fn before_transfer(&self) -> Option<RaftStatus> {
        self.recent_transfer().map(|transfer| transfer.before)
    }

    /// Whether the target of a transfer may still be syncing its vote, which it does before its vote requests
    /// and again before its first append. No other candidate gets a pre-vote meanwhile, since a faster disk
    /// would win. If the leader has failed to send its last entries, as with a stalled disk, the target cannot
    /// campaign and is not waited for.
    pub(super) fn awaits_successor(&self) -> bool {
        self.recent_transfer().is_some_and(|Transfer { before, last_log, .. }| {
            self.newest_leader().is_none_or(|leader| leader == before.leader)
                && last_log <= self.data.borrow_watched().last_log
        })
    }

    /// The status for clients and operators: during a transfer, it has the outgoing leader and its term.
    pub fn reported_status(&self) -> RaftStatus {
        let status = self.status();
        if status.leader != 0 {
            return status;
        }
        RaftStatus { committed: status.committed, ..self.before_transfer().unwrap_or(status) }
    }

    /// Whether this member has started a leadership transfer and is still the leader. Stays true while its
    /// disk is stalled, because it cannot persist its vote.
    pub fn is_handing_over(&self) -> bool {
        self.leads_in().is_some_and(|term| term == *self.transfer_term.borrow())
    }

    /// Becomes a follower in the term after `term`. openraft has no call for that, so this member votes for a
    /// candidate that does not exist. The usual rules apply: the vote is durable, and is rejected if the
    /// member has already voted in that term or a later one.
    pub(super) async fn step_down(&self, term: u64) {
        let last_log_id = self.data.borrow_watched().last_log;
        // This leader's own lease yields only to a transfer that it has authorized.
        let leadership_transfer_from = Some(Vote::new_committed(term, self.member));
        let request =
            VoteRequest { vote: Vote::new(term + 1, NO_MEMBER), last_log_id, leadership_transfer_from };
        // The caller checks whether this member still leads.
        let _ = self.raft.vote(request).await;
    }
}

/// Steps down whenever a leadership transfer times out. The timeout covers both the transfer and the election
/// of a different leader.
pub(super) async fn abort_failed_transfers(mut group: Group, lifecycle: Arc<Lifecycle>) {
    let mut started = group.transfer_term.subscribe();
    started.mark_changed();
    let aborting = async {
        while started.changed().await.is_ok() {
            let term = *started.borrow_and_update();
            while tokio::time::timeout(
                2 * (group.election + group.clock.response_time()),
                group.until_not_leader(term),
            )
            .await
            .is_err()
            {
                tracing::warn!(group = group.id(), term, "leadership transfer timed out; stepping down");
                group.step_down(term).await;
            }
        }
    };
    lifecycle.run(aborting).await;
}
