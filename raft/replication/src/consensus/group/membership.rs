//! Reads and changes a raft group's membership (voters and learners), and reports each member's replication
//! progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::error::{ClientWriteError, RaftError};
use openraft::{EmptyNode, EntryPayload, Membership, Precondition};
use sorted::{VecMap, VecSet};

use super::Group;
use crate::consensus::records::Voters;
use crate::consensus::types::{StoredMembership, position};
use crate::types::{Boxed, Error, Result, boxed};

/// A raft group's voters and learners.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Configuration {
    pub voters: BTreeSet<u64>,
    pub learners: BTreeSet<u64>,
}

/// A member's replication progress, as its leader knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// Raft index up to which the member has the log, durably.
    pub has: u64,
    /// Raft index of the leader's last entry.
    pub last: u64,
    /// Whether the member has responded within an election timeout.
    pub is_active: bool,
}

impl Configuration {
    pub fn of(membership: &StoredMembership) -> Self {
        Configuration {
            voters: membership.voter_ids().collect(),
            learners: membership.membership().non_write_voter_ids().collect(),
        }
    }

    /// Voters and learners.
    pub fn members(&self) -> BTreeSet<u64> {
        self.voters.union(&self.learners).copied().collect()
    }
}

impl Progress {
    /// Whether the member is active and lags by at most `entries`.
    pub fn is_within(&self, entries: u64) -> bool {
        self.is_active && self.has + entries >= self.last
    }
}

impl Group {
    /// The newest membership in the log.
    pub fn configuration(&self) -> Configuration {
        Configuration::of(&self.server.borrow_watched().membership_config)
    }

    /// The voters of the newest membership in the log, and the voters of the newest membership known to be committed.
    pub fn voters(&self) -> (Voters, Voters) {
        let server = self.server.borrow_watched();
        (Voters::of(&server.membership_config), Voters::of(&server.committed_membership_config))
    }

    /// The newest membership in the log, if it is committed.
    pub fn agreed_configuration(&self) -> Option<Configuration> {
        let server = self.server.borrow_watched();
        let newest = &server.membership_config;
        (*newest == server.committed_membership_config).then(|| Configuration::of(newest))
    }

    /// The members whose votes may be needed. A change that is not committed can be lost with its leader, which restores the old voters.
    pub fn possible_voters(&self) -> BTreeSet<u64> {
        let server = self.server.borrow_watched();
        server.membership_config.voter_ids().chain(server.committed_membership_config.voter_ids()).collect()
    }

    /// Waits until `holds` is true of the committed membership.
    pub async fn until_agreed(&mut self, holds: impl Fn(&Configuration) -> bool) {
        loop {
            self.changes.mark_unchanged();
            if self.agreed_configuration().is_some_and(|agreed| holds(&agreed)) {
                return;
            }
            self.changed().await;
        }
    }

    /// Changes the membership, by at most one voter. Returns once the change is committed and applied. If the future is dropped,
    /// [`Group::agreed_configuration`] tells whether it took effect.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if it was rejected: this member does not lead, has committed nothing in its term yet, or another change is in
    /// progress. [`Error::LeaderChanged`] if the outcome is unknown.
    pub fn reconfigure<'a>(&'a self, to: &'a Configuration) -> Boxed<'a, Result<()>> {
        boxed(async move {
            let last_membership_log_id = *self.server.borrow_watched().membership_config.log_id();
            let all = to.members().into_iter().map(|member| (member, EmptyNode {}));
            let membership = Membership::new(vec![to.voters.clone()], BTreeMap::from(VecMap::from_iter(all)));
            let membership = membership.map_err(|_| Error::NoLeader)?;
            let unchanged = [Precondition::LastMembershipLogId { last_membership_log_id }];
            match self.raft.append_membership(membership, EntryPayload::Blank, unchanged).await {
                Ok(_) => Ok(()),
                Err(RaftError::Fatal(_)) => Err(Error::Stopped),
                Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => Err(Error::LeaderChanged),
                Err(RaftError::APIError(_)) => Err(Error::NoLeader),
            }
        })
    }

    /// The replication progress of `member`; `None` if it is not in the group, or this member does not lead.
    pub fn progress(&self, member: u64) -> Option<Progress> {
        let data = self.data.borrow_watched();
        let has = data.replication.as_ref()?.get(&member)?.as_ref().map_or(0, |id| position(id).1);
        let responded = data.heartbeat.as_ref()?.get(&member).copied().flatten();
        Some(Progress {
            has,
            last: data.last_log.as_ref().map_or(0, |id| position(id).1),
            is_active: responded.is_some_and(|at| at.into_inner().real.elapsed() <= self.silence_max()),
        })
    }

    /// The active voters that could take over from this leader, best first: fast voters before slow voters, then longer logs first. Empty
    /// if this member does not lead.
    pub fn successors(&self) -> Vec<u64> {
        let rank = |voter| {
            let progress =
                self.progress(voter).filter(|progress| progress.is_active && voter != self.member)?;
            Some((!self.clock.peers.lock().appends_slowly(voter), progress.has, voter))
        };
        let ranked: VecSet<_> = self.configuration().voters.into_iter().filter_map(rank).collect();
        ranked.into_iter().rev().map(|(.., voter)| voter).collect()
    }

    /// For each other voter, how long it has lately taken to acknowledge entries, twice in a row; zero if it
    /// has acknowledged none within two election timeouts.
    pub fn sustained_appends(&self) -> VecMap<u64, Duration> {
        self.clock.peers.lock().sustained_appends(2 * self.election)
    }
}
