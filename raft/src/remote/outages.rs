//! Holds this member's view of unresponsive raft groups and replica sets. `cluster::outages` probes them, and
//! publishes the results here.
//!
//! | term | meaning | consequence |
//! | --- | --- | --- |
//! | a group is SILENT | a probe has had no response for an election timeout, as in an election | requests wait, and hold nothing that others need |
//! | a set is UNAVAILABLE | one of its groups has not responded for [`Remote::patience`] | operators are notified |
//! | a set is LOST | it is unavailable, or has a silent group and no connected majority | reads that others wait for are aborted |
//!
//! These are hints: consistency never depends on them.

use std::collections::BTreeSet;

use engine::log::GroupId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use super::Remote;
use crate::types::sets::SetId;
use crate::types::{Error, Result};

/// The suspected and silent groups, and the unavailable sets. Empty in a cluster with one set.
#[derive(Default)]
pub(crate) struct Outages {
    /// The groups to be probed next, because a request that needs them is slow.
    pub(crate) suspects: Mutex<BTreeSet<GroupId>>,
    pub(crate) silent: watch::Sender<BTreeSet<GroupId>>,
    pub(crate) unavailable: Mutex<BTreeSet<SetId>>,
}

impl Remote {
    /// Whether this member is connected to a majority of the set's voters, not counting those that have never
    /// started. This does not prove that the set has a quorum.
    pub(crate) fn reaches_majority(&self, set: SetId) -> bool {
        let mut voters = self.applied.members_of(set);
        voters.retain(|_, member| !member.is_learner && !member.name.is_empty());
        2 * voters.keys().filter(|id| self.is_connected(**id)).count() > voters.len()
    }

    pub(crate) fn is_unavailable(&self, set: SetId) -> bool {
        self.outages.unavailable.lock().contains(&set)
    }

    /// Runs `read`, but fails early if one of `sets` is lost (see `is_lost`). A lost set's surviving member
    /// gets a quarter of an election timeout to serve the read.
    ///
    /// # Errors
    /// Those of `read`; [`Error::SetUnavailable`].
    pub(crate) async fn unless_lost<T>(
        &self,
        sets: &[SetId],
        read: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let lost = || sets.iter().copied().find(|set| self.is_lost(*set));
        let mut read = std::pin::pin!(read);
        loop {
            let before = lost();
            if let Some(set) = before {
                let placement = self.applied.placement();
                let survivor = placement.members(set).iter().copied().find(|id| self.is_connected(*id));
                self.holders.lock().insert(set, survivor.ok_or(Error::SetUnavailable(set))?);
            }
            tokio::select! {
                biased;
                result = &mut read => return result,
                () = sleep(self.election / 4) => {}
            }
            if let Some(set) = before.filter(|set| self.is_lost(*set)) {
                return Err(Error::SetUnavailable(set));
            }
            let groups: Vec<_> = sets.iter().flat_map(|set| self.groups_of(*set)).collect();
            self.outages.suspects.lock().extend(groups);
        }
    }

    /// The groups of a set, without the home group.
    pub(crate) fn groups_of(&self, set: SetId) -> Vec<GroupId> {
        let (placement, (_, groups)) = (self.applied.placement(), self.applied.numbered());
        groups
            .into_iter()
            .map(|(group, _)| group)
            .filter(|group| placement.sets.of_group(*group) == set)
            .collect()
    }

    /// Whether another set has an unresponsive group, and is also unavailable or mostly disconnected. This
    /// member's own set is never lost: it is read directly.
    fn is_lost(&self, set: SetId) -> bool {
        let placement = self.applied.placement();
        let is_silent =
            self.outages.silent.borrow().iter().any(|group| placement.sets.of_group(*group) == set);
        is_silent && set != placement.own_set && (self.is_unavailable(set) || !self.reaches_majority(set))
    }

    fn is_connected(&self, member: u64) -> bool {
        member == self.member || self.links.connected_since(member).is_some()
    }
}
