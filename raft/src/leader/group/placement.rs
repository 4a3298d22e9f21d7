//! Which member should lead a group other than home. Its leader checks periodically, and transfers leadership.
//!
//! A member that is connected to more of the cluster comes first. Otherwise the preferred leader does: the one that an operator has set,
//! or else the one that the group's id selects, which spreads the groups over the voters. With several sets the home leader is the busiest
//! member, and is left out.

use std::collections::BTreeSet;
use std::time::Duration;

use super::GroupEvaluator;
use crate::consensus::Group;
use crate::leader::reachability::ReachabilityProbe;
use crate::types::{Error, FormatVersion, Result};

/// Entries that the preferred leader may lag by when it takes over.
const LAG_ENTRIES_MAX: u64 = 64;
/// Consecutive checks that must find a better connected member: one election timeout.
const OUTDONE_CHECKS: u32 = 4;

impl GroupEvaluator {
    /// # Errors
    /// [`Error::LeaderChanged`] if it has transferred leadership.
    pub(super) async fn yield_leadership_if_due(&mut self) -> Result<()> {
        let timeout = Duration::from_millis(self.io.config.election_ms / 4);
        let probe = &self.io.probe;
        let better = if probe.local().reaches_all() {
            None
        } else {
            better_connected(&self.group, probe, timeout).await
        };
        self.outdone_checks = if better.is_some() { self.outdone_checks + 1 } else { 0 };
        let better = better.filter(|_| self.outdone_checks >= OUTDONE_CHECKS);
        let Some(to) = (if better.is_some() { better } else { self.preferred_leader(timeout).await }) else {
            return Ok(());
        };
        // Batches in flight finish first, so that no outcome is unknown; unless this member may never learn of them.
        let (order, mut numbered) = (self.order, self.io.progress.numbered.subscribe());
        let finished = numbered.wait_for(|(place, _)| place.order >= order);
        if tokio::time::timeout(timeout, finished).await.is_err() && better.is_none() {
            return Ok(());
        }
        self.group.transfer_leader(to).await;
        Err(Error::LeaderChanged)
    }

    /// The preferred leader, if that is another member and it is ready. Never a member that was removed.
    async fn preferred_leader(&self, timeout: Duration) -> Option<u64> {
        let (id, me) = (self.group.id(), self.group.member());
        let voters = &self.group.configuration().voters & &self.io.applied.member_ids();
        if !voters.contains(&me) {
            // A removed member need not wait for the preferred one.
            return self.group.successor(|voter| voters.contains(&voter));
        }
        let chosen = self.io.applied.group(id).map_or(0, |group| group.leader);
        // The ids of one set's groups may all leave the same remainder.
        let rank = || self.io.other_groups.progress.all().iter().filter(|(other, _)| *other <= id).count();
        let number = if self.io.applied.is_divided() { rank() } else { id as usize };
        // Members that disagreed on this rule would pass the group back and forth.
        let is_apart = self.io.applied.is_divided() && self.io.applied.cluster_version() >= FormatVersion::V4;
        let home_leader = if is_apart { Some(self.io.to_home.group.leader()?) } else { None };
        let by_id = || voters.iter().filter(|voter| Some(**voter) != home_leader).cycle().nth(number);
        let preferred = voters.get(&chosen).or_else(by_id).copied().filter(|preferred| *preferred != me)?;
        if !self.group.progress(preferred).is_some_and(|progress| progress.is_within(LAG_ENTRIES_MAX)) {
            return None;
        }
        let theirs = self.io.probe.remote(preferred, timeout).await?;
        (!self.io.probe.local().is_better_than(&theirs)).then_some(preferred)
    }
}

/// Checks once an election timeout until there is a better connected voter than this leader, and returns it.
pub(super) async fn until_outdone(group: &Group, probe: &ReachabilityProbe, election: Duration) -> u64 {
    loop {
        tokio::time::sleep(election).await;
        if let Some(voter) = better_connected(group, probe, election / 4).await {
            return voter;
        }
    }
}

async fn better_connected(group: &Group, probe: &ReachabilityProbe, timeout: Duration) -> Option<u64> {
    let mut probed = BTreeSet::new();
    while let Some(voter) =
        group.successor(|voter| !probed.contains(&voter) && probe.applied.member(voter).is_some())
    {
        if probe.remote(voter, timeout).await.is_some_and(|theirs| theirs.is_better_than(&probe.local())) {
            return Some(voter);
        }
        probed.insert(voter);
    }
    None
}
