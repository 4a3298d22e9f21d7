//! Followers that have lost entries which they had acknowledged: their directory was replaced by an older copy.
//!
//! Such a follower may have forgotten its vote for a newer leader too, so the leader first treats it as unreachable. Once the other
//! voters have confirmed the leader's term without it, no newer leader exists. Its conflict then reaches openraft, which replicates the
//! missing entries again.

use std::collections::{BTreeMap, BTreeSet};

use openraft::raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::types::{TypeConfig, position};

/// What the leader of one group knows of its followers' acknowledgements.
#[derive(Debug, Default)]
pub(super) struct Reversions {
    followers: Mutex<BTreeMap<u64, Follower>>,
    /// Signalled when a follower is quarantined.
    pub(super) found: Notify,
}

#[derive(Debug, Default)]
struct Follower {
    /// The leader's term, and how often the follower was readmitted in it.
    epoch: (u64, u64),
    /// Highest raft index that it acknowledged in `epoch`.
    acknowledged: u64,
    quarantined_since: Option<Instant>,
}

/// What was known of a follower when a request was sent to it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sent {
    epoch: (u64, u64),
    /// The follower had acknowledged the entry that the request follows.
    must_match: bool,
}

impl Reversions {
    /// Notes a request to `member`, for [`Reversions::admits`].
    pub(super) fn sending(&self, member: u64, request: &AppendEntriesRequest<TypeConfig>) -> Sent {
        let mut followers = self.followers.lock();
        let follower = followers.entry(member).or_default();
        let term = request.vote.leader_id.term;
        if follower.epoch.0 < term {
            *follower = Follower { epoch: (term, 0), ..Follower::default() };
        }
        let must_match = request.prev_log_id.is_some_and(|id| position(&id).1 <= follower.acknowledged);
        Sent { epoch: (term, follower.epoch.1), must_match }
    }

    /// Whether raft may see a response of `member`.
    pub(super) fn admits(&self, member: u64, sent: Sent, response: &StreamAppendResult<TypeConfig>) -> bool {
        let mut followers = self.followers.lock();
        let Some(follower) = followers.get_mut(&member).filter(|follower| follower.epoch == sent.epoch)
        else {
            return false;
        };
        match response {
            Err(StreamAppendError::HigherVote(_)) => return true,
            _ if follower.quarantined_since.is_some() => return false,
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
                follower.quarantined_since = Some(Instant::now());
                self.found.notify_one();
                return false;
            }
            Err(_) => {}
        }
        true
    }

    /// Readmits the followers without which `leader`, which leads in `term`, was confirmed. `confirmed_at` gives the time at which the
    /// newest request that a voter acknowledged was sent. Returns whether any follower still waits.
    pub(super) fn readmit(
        &self,
        (leader, term): (u64, u64),
        voters: &BTreeSet<u64>,
        confirmed_at: impl Fn(u64) -> Option<Instant>,
    ) -> bool {
        let mut followers = self.followers.lock();
        let is_quarantined =
            |follower: &Follower| follower.epoch.0 == term && follower.quarantined_since.is_some();
        let waiting: BTreeSet<u64> =
            followers.iter().filter(|(_, follower)| is_quarantined(follower)).map(|(id, _)| *id).collect();
        // With no other voter left to ask, as in a cluster of two, the rest cannot have elected anybody without this leader.
        let needed = (voters.len() / 2 + 1).min(voters.difference(&waiting).count());
        for (member, follower) in followers.iter_mut().filter(|(id, _)| waiting.contains(id)) {
            let confirms =
                |voter: &&u64| **voter == leader || confirmed_at(**voter) > follower.quarantined_since;
            if voters.difference(&waiting).filter(confirms).count() >= needed {
                tracing::info!(member = %format_args!("{member:x}"), "replicating the lost log entries again");
                *follower = Follower { epoch: (term, follower.epoch.1 + 1), ..Follower::default() };
            }
        }
        followers.values().any(is_quarantined)
    }
}
