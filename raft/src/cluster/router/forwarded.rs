//! Serves the requests that other members forward to this leader. They are never forwarded again.
//!
//! Each response carries a raft index of the home log, which the sender must have applied before it uses the
//! response.

use engine::log::GroupId;

use super::Router;
use crate::types::request::{At, LeaseStatus};
use crate::types::{Command, Error, HOME, Response, Result};

impl Router {
    /// Evaluates a forwarded command in `group`, or in the home group if that is `None`. Returns the result
    /// and the applied index.
    pub(in crate::cluster) async fn serve_command(
        &self,
        group: Option<GroupId>,
        command: Command,
        shard: usize,
    ) -> (Result<At<Response>>, u64) {
        let queue_of = |group| self.io.group_queues.get(group).filter(|_| !self.is_cut_off_in(group));
        let result = match group.map(|group| (group, queue_of(group))) {
            None => self.evaluate_here(HOME, &self.io.home_queue, command, shard).await,
            Some((group, Some(queue))) => self.evaluate_here(group, &queue, command, shard).await,
            // The sender may also know of a group that has not started here yet.
            Some((_, None)) => Err(Error::NoLeader),
        };
        (result, self.io.applied.index())
    }

    /// Evaluates a command forwarded by a member of another set. Returns the result, the applied index and
    /// the group's leader, which the sender does not know.
    pub(in crate::cluster) async fn serve_other_set(
        &self,
        group: GroupId,
        command: Command,
        shard: usize,
    ) -> (Result<At<Response>>, u64, Option<u64>) {
        let (result, index) = self.serve_command(Some(group), command, shard).await;
        // A former leader that named itself would get every retry.
        let replica = self.io.groups.others.get(group).filter(|_| !self.is_cut_off_in(group));
        (result, index, replica.and_then(|group| group.leader()))
    }

    pub(in crate::cluster) async fn serve_time_to_live(
        &self,
        id: i64,
        with_keys: bool,
    ) -> (Result<At<LeaseStatus>>, u64) {
        (self.time_to_live_as_leader(id, with_keys).await, self.io.applied.index())
    }

    /// Confirms this member's leadership for a read on member `from`, and returns the term and the read
    /// index. `term` is the term of `from` when it sent the request, or 0 if `from` must not count towards
    /// the quorum.
    pub(in crate::cluster) async fn serve_confirmation(&self, from: u64, term: u64) -> Result<(u64, u64)> {
        // Once it has applied an entry of its own term, a leader has all that was committed before.
        let is_current = self.io.applied.position().0 == term;
        if is_current && let Some(committed) = self.home().leads_with(from, term).await {
            // Two of three members are a majority. The commit index counts, since others may have applied
            // more than this member.
            return Ok((term, committed));
        }
        // Not through the confirmer: if leadership has just moved to `from`, the two members would wait for
        // each other's rounds.
        let term = self.home().confirm().await?;
        Ok((term, self.io.applied.index()))
    }
}
