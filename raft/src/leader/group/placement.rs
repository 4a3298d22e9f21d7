//! Which member should lead a group other than home. Its leader checks periodically, and transfers leadership.
//!
//! A member with a lower penalty comes first (see `reachability`). Otherwise the preferred leader does: the one that an operator has set,
//! or else the one that the group's id selects, which spreads the groups over the voters. With several sets the home leader is the busiest
//! member, and is left out.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::GroupEvaluator;
use crate::consensus::Group;
use crate::leader::reachability::ReachabilityProbe;
use crate::leader::terms::check_interval;
use crate::types::{Error, FormatVersion, Result};

/// Entries that the preferred leader may lag by when it takes over.
const LAG_ENTRIES_MAX: u64 = 64;
/// Consecutive checks that must find a fitter member: one election timeout.
const OUTDONE_CHECKS: u32 = 4;

/// The members that could take over.
pub(super) struct Successors {
    fitter: Option<u64>,
    preferred: Option<u64>,
}

impl GroupEvaluator {
    /// Probes other members if need be. Requests are evaluated meanwhile.
    pub(super) fn find_successors(&self) -> BoxFuture<'static, Successors> {
        let (group, probe, timeout) =
            (self.group.clone(), self.io.probe.clone(), check_interval(&self.io.config));
        let mut preferred = self.preferred_leader();
        let is_removed = self.is_removed();
        Box::pin(async move {
            let fitter = if probe.local().penalty() == 0 { None } else { fitter_voter(&group, &probe) };
            if let Some(member) = preferred.filter(|_| !is_removed)
                && probe
                    .remote(member, timeout)
                    .await
                    .is_none_or(|theirs| probe.local().is_better_than(&theirs))
            {
                preferred = None;
            }
            Successors { fitter, preferred }
        })
    }

    /// # Errors
    /// [`Error::LeaderChanged`] if it has transferred leadership.
    pub(super) async fn yield_leadership_if_due(&mut self, successors: Successors) -> Result<()> {
        let (better, timeout) = (successors.fitter, check_interval(&self.io.config));
        self.outdone_checks = if better.is_some() { self.outdone_checks + 1 } else { 0 };
        let better = better.filter(|_| self.outdone_checks >= OUTDONE_CHECKS);
        let Some(to) = better.or(successors.preferred) else {
            return Ok(());
        };
        // Batches in flight finish first, so that no outcome is unknown; unless this member may never learn of them.
        let (order, mut numbered) = (self.order, self.io.progress.numbered.subscribe());
        let finished = numbered.wait_for(|(place, _)| place.order >= order);
        let gets_cuts = better.is_some() && !self.io.probe.fitness.lock().handicap.lacks_home;
        if tokio::time::timeout(if gets_cuts { 4 * timeout } else { timeout }, finished).await.is_err()
            && better.is_none()
        {
            return Ok(());
        }
        self.group.transfer_leader(to).await;
        Err(Error::LeaderChanged)
    }

    /// The preferred leader, if that is another member and it has the log. Never a member that was removed.
    fn preferred_leader(&self) -> Option<u64> {
        let (id, me) = (self.group.id(), self.group.member());
        let voters = &self.group.configuration().voters & &self.io.applied.member_ids();
        if self.is_removed() {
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
        self.group.progress(preferred)?.is_within(LAG_ENTRIES_MAX).then_some(preferred)
    }

    fn is_removed(&self) -> bool {
        let me = self.group.member();
        !self.group.configuration().voters.contains(&me) || !self.io.applied.member_ids().contains(&me)
    }
}

/// Waits until there has been a fitter voter than this leader for an election timeout, and returns it.
pub(super) async fn until_outdone(group: &Group, probe: &ReachabilityProbe, election: Duration) -> u64 {
    let mut checks = 0;
    loop {
        tokio::time::sleep(election / OUTDONE_CHECKS).await;
        let fitter = fitter_voter(group, probe);
        checks = fitter.map_or(0, |_| checks + 1);
        if let Some(voter) = fitter.filter(|_| checks >= OUTDONE_CHECKS) {
            return voter;
        }
    }
}

/// The fittest active voter, if it is fitter than this leader.
fn fitter_voter(group: &Group, probe: &ReachabilityProbe) -> Option<u64> {
    let penalty = |voter: u64| {
        group.progress(voter).filter(|progress| progress.is_active && voter != group.member())?;
        let probed = probe.recent(voter)?;
        (probed.theirs.can_lead() && probed.theirs.is_better_than(&probed.ours))
            .then(|| (voter, probed.theirs.penalty()))
    };
    let voters = &group.configuration().voters & &probe.applied.member_ids();
    let fitter: BTreeMap<u64, u64> = voters.into_iter().filter_map(penalty).collect();
    let lowest = fitter.values().min()?;
    group.successor(|voter| fitter.get(&voter) == Some(lowest))
}
