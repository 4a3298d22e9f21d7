//! Confirms that this member still leads, for linearizable reads. `confirm` shares one confirmation among many reads.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use openraft::error::RaftError;
use openraft::raft::linearizable_read::LinearizerOption;

use super::Group;
use crate::consensus::types::position;
use crate::types::{Boxed, Error, Result, boxed};

impl Group {
    /// Confirms leadership with a quorum, and waits until all entries committed before the call are applied. Returns the term.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if this member does not lead or no quorum responds.
    pub async fn confirm(&self) -> Result<u64> {
        let term = self.leads_in().ok_or(Error::NoLeader)?;
        let mut group = self.clone();
        tokio::select! {
            biased;
            confirmed = self.confirm_term(term) => confirmed?,
            // It waits for an entry of this term, which may never be committed.
            _ = group.until_not_leader(term) => return Err(Error::NoLeader),
        }
        self.leads_in().filter(|now| *now == term).ok_or(Error::NoLeader)
    }

    async fn confirm_term(&self, term: u64) -> Result<()> {
        if self.leading.is_paused(term) {
            return Err(Error::NoLeader);
        }
        // openraft returns the read index at once while its lease lasts, and none during a leadership transfer. The
        // lease depends on clocks, so it proves nothing here; the round below confirms leadership.
        let read = match self.raft.get_read_linearizer(LinearizerOption::new(None, true)).await {
            Ok(read) if position(read.read_log_id().log_id()).0 == term => read,
            Ok(_) | Err(RaftError::APIError(_)) => return Err(Error::NoLeader),
            Err(RaftError::Fatal(_)) => return Err(Error::Stopped),
        };
        let limit = self.election / 2 + self.clock.slowest_response_time();
        let round = tokio::time::timeout(limit, self.until_quorum_confirms(term));
        round.await.map_err(|_| Error::NoLeader)?;
        read.await_ready(&self.raft).await.map(drop).map_err(|_| Error::Stopped)
    }

    /// The term that this member vouches for when it requests a read index: the member has not voted in any higher term.
    ///
    /// Returns 0, a term without a leader, until an append request from the current term's leader has matched this member's log. Until
    /// then, this member may be running on an older copy of its data directory without the leader having noticed (see `reversions`).
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub(crate) async fn confirmed_term(&self) -> Result<u64> {
        let term = self.raft.with_raft_state(|state| state.vote_ref().leader_id.term).await;
        let term = term.map_err(|_| Error::Stopped)?;
        Ok(if self.matched_term.load(Ordering::SeqCst) == term { term } else { 0 })
    }

    /// The commit index, if this member leads in `term` and forms a majority with `other`. If `other` was in that term a moment ago, no
    /// leader of a higher term existed then. A quarantined member does not count, since it may have forgotten a higher term.
    pub fn leads_with(&self, other: u64, term: u64) -> Boxed<'_, Option<u64>> {
        boxed(async move {
            if self.reversions.quarantined(term).contains(&other) {
                return None;
            }
            let two = [self.member, other];
            let decide = self.raft.with_raft_state(move |state| {
                let configurations = state.membership_state.effective().get_joint_config();
                let is_majority = |voters: &BTreeSet<u64>| {
                    2 * two.iter().filter(|member| voters.contains(member)).count() > voters.len()
                };
                let decides =
                    state.vote_ref().leader_id.term == term && configurations.iter().all(is_majority);
                decides.then(|| state.cluster_committed().map_or(0, |id| position(id).1))
            });
            decide.await.ok().flatten().filter(|_| self.leads_in() == Some(term))
        })
    }
}
