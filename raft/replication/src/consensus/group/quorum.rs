//! Runs one round of heartbeats that proves that a quorum still follows this leader, for a linearizable read
//! or to readmit a follower that has lost log entries (see `consensus::reversions`).
//!
//! For a read, heartbeats go first to the voters that completed the last round, and to the others only after
//! [`SPARE_AFTER`]. With three members a round is then two messages instead of four, and wakes one follower.
//!
//! These heartbeats carry no commit index, so a follower responds without waiting for its disk (see `inbound`).
//!
//! INVARIANT: only the response to a request that was sent during the round counts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft::Vote;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;

use super::Group;
use crate::consensus::network::{Acceptance, Network};
use crate::consensus::types::{StoredMembership, TypeConfig};

/// How long a heartbeat round waits before it also contacts the remaining voters: the delay that a slow or
/// failed follower adds to one round. The next round starts with the faster followers.
const SPARE_AFTER: Duration = Duration::from_millis(1);

/// State shared by a group's heartbeat rounds.
pub(super) struct Quorum {
    pub(super) network: Network,
    /// Pause before a heartbeat to a voter is retried.
    heartbeat: Duration,
    /// The members whose responses formed the quorum of the last heartbeat round.
    fastest: Mutex<BTreeSet<u64>>,
}

impl Quorum {
    pub(super) fn new(network: Network, heartbeat: Duration) -> Self {
        Quorum { network, heartbeat, fastest: Mutex::default() }
    }
}

impl Group {
    /// Waits, perhaps for ever, until a quorum has confirmed `term`, in which this member was elected.
    pub(super) async fn until_quorum_confirms(&self, term: u64) {
        let membership = Arc::clone(&self.server.borrow_watched().membership_config);
        let first = Some(self.quorum.fastest.lock().clone()).filter(|first| is_quorum(&membership, first));
        let ask = |voter| {
            let is_spare = first.as_ref().is_some_and(|first| !first.contains(&voter));
            async move {
                if is_spare {
                    tokio::time::sleep(SPARE_AFTER).await;
                }
                while self.until_accepted(voter, term).await != Acceptance::Trusted {
                    tokio::time::sleep(self.quorum.heartbeat).await;
                }
                voter
            }
        };
        let mut responses: FuturesUnordered<_> =
            membership.voter_ids().filter(|voter| *voter != self.member).map(ask).collect();
        let mut confirmed = BTreeSet::from([self.member]);
        while !is_quorum(&membership, &confirmed) {
            confirmed.insert(responses.next().await.expect("all voters are a quorum"));
        }
        *self.quorum.fastest.lock() = confirmed;
    }

    /// Waits, possibly forever, until no leader of a higher term can depend on a vote that a quarantined
    /// follower has forgotten. That holds once a quorum of the other voters has confirmed `term`, or once all
    /// voters have, so that none of them is such a leader. A cluster of two can meet only the second
    /// condition.
    pub(super) async fn until_safe_to_readmit(&self, term: u64) {
        let membership = Arc::clone(&self.server.borrow_watched().membership_config);
        let ask = |voter| async move { (voter, self.until_accepted(voter, term).await) };
        let mut responses: FuturesUnordered<_> =
            membership.voter_ids().filter(|voter| *voter != self.member).map(ask).collect();
        let mut trusted = BTreeSet::from([self.member]);
        while !is_quorum(&membership, &trusted)
            && let Some((voter, acceptance)) = responses.next().await
        {
            if acceptance == Acceptance::Trusted {
                trusted.insert(voter);
            }
        }
    }

    async fn until_accepted(&self, voter: u64, term: u64) -> Acceptance {
        loop {
            while self.leading.is_paused(term) {
                tokio::time::sleep(self.quorum.heartbeat).await;
            }
            match self.quorum.network.send_heartbeat(voter, self.heartbeat_for(voter, term)).await {
                Some(acceptance) => return acceptance,
                None => tokio::time::sleep(self.quorum.heartbeat).await,
            }
        }
    }

    /// Builds a heartbeat that follows the voter's last acknowledged entry, so that a voter that has lost its
    /// log and its vote does not count (see `reversions`). It has no commit index, since the current one may
    /// already be from a later term.
    fn heartbeat_for(&self, voter: u64, term: u64) -> AppendEntriesRequest<TypeConfig> {
        let data = self.data.borrow_watched();
        AppendEntriesRequest {
            vote: Vote::new_committed(term, self.member),
            prev_log_id: data.replication.as_ref().and_then(|matching| *matching.get(&voter)?),
            entries: Vec::new(),
            leader_commit: None,
        }
    }
}

fn is_quorum(membership: &StoredMembership, members: &BTreeSet<u64>) -> bool {
    let configurations = membership.membership().get_joint_config();
    configurations.iter().all(|voters| 2 * voters.intersection(members).count() > voters.len())
}
