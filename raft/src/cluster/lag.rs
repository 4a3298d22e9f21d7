//! Detects that this member has fallen behind a working majority, so that its clients should use another
//! member.
//!
//! The check measures the lag itself, so it covers every cause: a stalled or slow disk, a log tail that is
//! not known to be committed, entries that do not arrive, a long catch-up. The member asks the other voters
//! how far they have applied the home log. The MARK is the highest index that a majority of the voters of
//! each of its groups has applied, not counting the member itself. The member is LEFT BEHIND if it takes too
//! long to reach a mark, or has stopped replicating because its disk is full (see `disk_guard`).
//!
//! Without such a majority there is no mark. So a member is never left behind if it is the only one, is
//! needed for a quorum, or is the last one running. Neither is a partitioned member, which cannot know
//! whether its peers still run.
//!
//! For a member outside the first replica set, only the home group's majority counts. Those voters can serve
//! every available key, whatever the state of this member's own set.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use sorted::{DynSort as _, VecMap};
use tokio::time::{sleep, timeout};

use super::leaders::ReachabilityProbe;
use crate::consensus::GroupSet;
use crate::types::sets::FIRST_SET;
use crate::types::{Boxed, HOME, boxed};

/// The minimum interval between lag checks, even with a shorter election timeout: a brief lag is not worth
/// moving the clients.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Compares this member's applied index with those of the other voters.
pub(crate) struct LagMonitor<'a> {
    groups: &'a GroupSet,
    probe: &'a ReachabilityProbe,
    /// Time between two checks, and for a peer's response.
    interval: Duration,
}

impl<'a> LagMonitor<'a> {
    pub(crate) fn new(groups: &'a GroupSet, probe: &'a ReachabilityProbe, election: Duration) -> Self {
        LagMonitor { groups, probe, interval: election.max(INTERVAL_MIN) }
    }

    /// Waits until this member suspends replication, or lags by two check intervals. A leader gets a third
    /// interval to transfer its leadership, since until then the majority cannot serve without it.
    pub(crate) fn until_left_behind(&self) -> Boxed<'_, ()> {
        boxed(async move {
            let lags = async {
                loop {
                    sleep(self.interval).await;
                    let intervals = 2 + u32::from(self.groups.home.leads_in().is_some());
                    if let Some(mark) = self.mark().await
                    && !self.reaches(mark, intervals * self.interval).await
                    // The majority may have been lost meanwhile.
                    && self.mark().await.is_some()
                    && self.probe.applied.index() < mark
                    {
                        return;
                    }
                }
            };
            tokio::select! {
                biased;
                () = self.probe.availability.until(|now| now.participation().is_withdrawn()) => {}
                () = lags => {}
            }
        })
    }

    /// Waits until the member replicates, and either lags by less than half an interval or is needed for a
    /// majority.
    pub(crate) fn until_back(&self) -> Boxed<'_, ()> {
        boxed(async move {
            let availability = &self.probe.availability;
            loop {
                availability.until(|now| !now.participation().is_withdrawn()).await;
                let is_back = match self.mark().await {
                    Some(mark) => self.reaches(mark, self.interval / 2).await,
                    None => true,
                };
                if is_back && !availability.participation().is_withdrawn() {
                    return;
                }
            }
        })
    }

    async fn reaches(&self, mark: u64, time: Duration) -> bool {
        timeout(time, self.probe.applied.until_index(mark)).await.is_ok()
    }

    async fn mark(&self) -> Option<u64> {
        let mut groups = self.groups.all();
        groups.retain(|group| group.id() == HOME || self.probe.applied.own_set() == FIRST_SET);
        let mut groups: Vec<_> = groups.iter().map(|group| group.configuration().voters).collect();
        // A group whose log has not arrived yet.
        groups.retain(|voters| !voters.is_empty());
        let mut others: BTreeSet<u64> = groups.iter().flatten().copied().collect();
        others.remove(&self.groups.home.member());
        let request = |voter| async move {
            let report = self.probe.remote(voter, self.interval).await?;
            (!report.is_withdrawn()).then_some((voter, report.applied))
        };
        let applied: VecMap<u64, u64> =
            join_all(others.into_iter().map(request)).await.into_iter().flatten().collect();
        // `None` is less than any index.
        groups.iter().map(|voters| applied_by_majority(voters, &applied)).min()?
    }
}

/// The highest index that a majority of `voters` has applied; `None` if too few are in `applied`.
fn applied_by_majority(voters: &BTreeSet<u64>, applied: &VecMap<u64, u64>) -> Option<u64> {
    let mut indexes: Vec<u64> = voters.iter().filter_map(|voter| applied.get(voter).copied()).collect();
    indexes.dyn_sort();
    indexes.into_iter().nth_back(voters.len() / 2)
}
