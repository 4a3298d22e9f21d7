//! Confirms that this member still leads, for linearizable reads. `confirm` shares one confirmation among many reads.

use std::collections::BTreeSet;

use openraft::ReadPolicy;
use openraft::error::RaftError;

use super::Group;
use crate::consensus::types::position;
use crate::types::{Error, Result};

impl Group {
    /// Confirms leadership with a quorum, and waits until all that was committed before is applied. Returns the term.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if this member does not lead or no quorum responds.
    pub(crate) async fn confirm(&self) -> Result<u64> {
        let term = self.leads_in().ok_or(Error::NoLeader)?;
        let mut group = self.clone();
        let confirmed = tokio::select! {
            biased;
            confirmed = self.raft.ensure_linearizable(ReadPolicy::ReadIndex) => confirmed,
            // openraft waits for an entry of this term, which may never be committed.
            _ = group.until_not_leader(term) => return Err(Error::NoLeader),
        };
        match confirmed {
            Ok(_) => self.leads_in().ok_or(Error::NoLeader),
            Err(RaftError::Fatal(_)) => Err(Error::Stopped),
            Err(RaftError::APIError(_)) => Err(Error::NoLeader),
        }
    }

    /// This member's term right now: it has voted in no higher one.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub(crate) async fn term(&self) -> Result<u64> {
        let term = self.raft.with_raft_state(|state| state.vote_ref().leader_id.term).await;
        term.map_err(|_| Error::Stopped)
    }

    /// The commit index, if this member leads in `term` and forms a majority with `other`. If `other` was in that term a moment ago, no
    /// leader of a higher term existed then.
    pub(crate) async fn leads_with(&self, other: u64, term: u64) -> Option<u64> {
        let two = [self.member, other];
        let decide = self.raft.with_raft_state(move |state| {
            let configurations = state.membership_state.effective().get_joint_config();
            let is_majority = |voters: &BTreeSet<u64>| {
                2 * two.iter().filter(|member| voters.contains(member)).count() > voters.len()
            };
            let decides = state.vote_ref().leader_id.term == term && configurations.iter().all(is_majority);
            decides.then(|| state.cluster_committed().map_or(0, |id| position(id).1))
        });
        decide.await.ok().flatten().filter(|_| self.leads_in() == Some(term))
    }
}
