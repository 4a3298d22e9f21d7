//! Detects followers that have lost acknowledged log entries, because their data directory was replaced by an
//! older copy.
//!
//! Such a follower may have forgotten its vote for a newer leader too, so the leader first quarantines it: to
//! openraft it is unreachable, and it confirms no read. It is readmitted after a round of heartbeats that
//! shows that no newer leader exists (see `group::quorum`). The follower's log conflict response then reaches
//! openraft, which replicates the missing entries again.
//!
//! A copy that has every acknowledged entry cannot be distinguished from a restart, even if it lacks a vote.
//! `simtest/models/src/read_index/` is the model of these rules.

use std::collections::BTreeSet;

use openraft::raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult};
use parking_lot::Mutex;
use sorted::VecMap;
use tokio::sync::Notify;

use super::types::{TypeConfig, position};

/// A leader's record of its followers' acknowledgements, in one group.
#[derive(Debug, Default)]
pub(super) struct Reversions {
    followers: Mutex<VecMap<u64, Follower>>,
    /// Signalled when a follower is quarantined.
    pub(super) found: Notify,
}

#[derive(Debug, Default)]
struct Follower {
    /// The leader's term, and how often the follower was readmitted in it.
    epoch: (u64, u64),
    /// Highest raft index that the follower acknowledged in `epoch`.
    acknowledged: u64,
    is_quarantined: bool,
}

/// A follower's state at the time that a request was sent to it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sent {
    epoch: (u64, u64),
    /// The follower had acknowledged the entry that the request follows.
    must_match: bool,
    /// Raft index of the request's last entry, or of the one that it follows if it has none.
    pub(super) last: u64,
}

impl Reversions {
    /// Captures the state of `member` as a request is sent to it, so that [`Reversions::admits`] can check
    /// the response.
    pub(super) fn sending(&self, member: u64, request: &AppendEntriesRequest<TypeConfig>) -> Sent {
        let mut followers = self.followers.lock();
        let follower = followers.entry(member).or_default();
        let term = request.vote.leader_id.term;
        if follower.epoch.0 < term {
            *follower = Follower { epoch: (term, 0), ..Follower::default() };
        }
        let must_match = request.prev_log_id.is_some_and(|id| position(&id).1 <= follower.acknowledged);
        let last = request.prev_log_id.map_or(0, |id| position(&id).1) + request.entries.len() as u64;
        Sent { epoch: (term, follower.epoch.1), must_match, last }
    }

    /// Records a response of `member`, and returns whether to pass it on to raft. Quarantines the member if
    /// it has lost acknowledged entries.
    pub(super) fn admits(&self, member: u64, sent: Sent, response: &StreamAppendResult<TypeConfig>) -> bool {
        let mut followers = self.followers.lock();
        let Some(follower) = followers.get_mut(&member).filter(|follower| follower.epoch == sent.epoch)
        else {
            return false;
        };
        match response {
            Err(StreamAppendError::HigherVote(_)) => return true,
            _ if follower.is_quarantined => return false,
            Ok(last) => {
                follower.acknowledged = follower.acknowledged.max(last.map_or(0, |id| position(&id).1));
            }
            Err(_) if sent.must_match => {
                tracing::warn!(
                    member = %format_args!("{member:x}"),
                    acknowledged = follower.acknowledged,
                    "a member lost log entries that it had acknowledged, probably because its data directory was replaced by an \
                     older copy; it catches up once the other members confirm this leader"
                );
                follower.is_quarantined = true;
                self.found.notify_one();
                return false;
            }
            Err(_) => {}
        }
        true
    }

    /// The followers that are quarantined in `term`.
    pub(super) fn quarantined(&self, term: u64) -> BTreeSet<u64> {
        let followers = self.followers.lock();
        let quarantined =
            followers.iter().filter(|(_, follower)| follower.epoch.0 == term && follower.is_quarantined);
        quarantined.map(|(member, _)| *member).collect()
    }

    /// Readmits `members`, which were quarantined before the start of a round that has confirmed `term`.
    pub(super) fn readmit(&self, term: u64, members: &BTreeSet<u64>) {
        for (member, follower) in self.followers.lock().iter_mut() {
            if members.contains(member) && follower.epoch.0 == term {
                tracing::info!(member = %format_args!("{member:x}"), "replicating the lost log entries again");
                *follower = Follower { epoch: (term, follower.epoch.1 + 1), ..Follower::default() };
            }
        }
    }
}
