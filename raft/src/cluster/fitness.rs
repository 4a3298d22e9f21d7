//! Compares this member's disk and connections with those of its peers, and gives up leadership that they would use better.
//!
//! | this member | hands over |
//! | --- | --- |
//! | has a stalled disk | all groups, at once |
//! | has a disk that stays much slower than those of a majority | the home group, after its batches in flight |
//! | reaches fewer replica sets than another voter | the same |
//!
//! The leaders of the other groups act on the [`Handicap`] that is published here (`leader::group::placement`). A member with a fast disk
//! and all its connections sends no requests.
//!
//! INVARIANT: every action is a leadership transfer, so no decision here can affect safety.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::router::Router;
use crate::consensus::GroupSet;
use crate::leader::{Details, Fitness, Handicap, Probed, ReachabilityProbe};
use crate::replica::{SyncTimes, is_much_slower};
use crate::types::sets::FIRST_SET;

/// How long a member that was slow as a leader still counts as slow, since leading may be the cause. It doubles each time.
const REST_MIN: Duration = Duration::from_secs(5 * 60);
const REST_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Consecutive checks that must find a better home leader: two election timeouts, in which a peer that has returned is connected again.
const OUTDONE_CHECKS: u32 = 8;

/// Assesses this member four times per election timeout.
pub(crate) struct FitnessMonitor {
    election: Duration,
    groups: Arc<GroupSet>,
    probe: ReachabilityProbe,
    router: Arc<Router>,
    /// The start and the length of the last rest.
    rest: Option<(Instant, Duration)>,
    outdone_checks: u32,
}

impl FitnessMonitor {
    pub(crate) fn new(
        election: Duration,
        groups: Arc<GroupSet>,
        probe: ReachabilityProbe,
        router: Arc<Router>,
    ) -> Self {
        FitnessMonitor { election, groups, probe, router, rest: None, outdone_checks: 0 }
    }

    /// Runs for ever.
    pub(crate) async fn run(mut self) {
        loop {
            tokio::time::sleep(self.election / 4).await;
            self.check().await;
        }
    }

    async fn check(&mut self) {
        let (own, groups) = (self.probe.local_details(), self.groups.all());
        let voted_in = self.groups.voted_in(self.probe.applied.own_set());
        let voters = voted_in.first().map(|group| group.configuration().voters).unwrap_or_default();
        let (is_slow, is_stalled) = (self.is_slow(own.syncs, &voters), self.is_stalled(own.syncs, &voters));
        if is_slow && groups.iter().any(|group| group.leads_in().is_some()) {
            self.start_rest();
        }
        groups.iter().for_each(|group| group.note_disk(own.syncs.current(), is_slow || is_stalled));

        let misses_peers = !own.unreached.is_empty();
        let stranded = self.stranded(&own.unreached);
        let handicap = Handicap {
            cannot_lead: is_stalled || misses_peers && !is_majority(&(&voters - &own.unreached), &voters),
            lacks_home: misses_peers && self.groups.home.status().leader == 0,
            stranded_peers: self
                .probe
                .applied
                .set_peers()
                .iter()
                .filter(|peer| stranded.contains(peer))
                .count(),
            stranded: stranded.len(),
            is_slow: is_slow || self.is_resting(),
        };
        let lags =
            is_slow || is_stalled || misses_peers && groups.iter().any(|group| group.status().leader == 0);
        let lost_sets = self.lost_sets(&own.unreached);
        *self.probe.fitness.lock() = Fitness { handicap, lost_sets, lags };

        if is_stalled {
            self.leave_stalled_disk(own.syncs).await;
        } else {
            self.yield_home_if_due(is_slow.then_some(own.syncs), lost_sets);
        }
    }

    /// Whether a majority of `voters` has much faster disks.
    fn is_slow(&self, own: SyncTimes, voters: &BTreeSet<u64>) -> bool {
        let is_faster = |voter: &u64| {
            self.details(*voter).is_some_and(|theirs| is_much_slower(own.sustained, theirs.syncs.typical))
        };
        is_much_slower(own.sustained, Duration::ZERO)
            && is_majority(&voters.iter().copied().filter(is_faster).collect(), voters)
    }

    /// Whether this member's sync is stalled, and that of another voter is not. Polling starts early, so that the responses are there in time.
    fn is_stalled(&self, own: SyncTimes, voters: &BTreeSet<u64>) -> bool {
        own.pending > self.election / 2
            && voters
                .iter()
                .filter_map(|voter| self.peer(*voter))
                .any(|peer| self.outlasts(own.pending, &peer))
    }

    /// Whether a sync of this `age` is a stall, compared with a peer's.
    fn outlasts(&self, age: Duration, peer: &Probed) -> bool {
        let theirs = peer.details.as_ref().map_or(Duration::ZERO, |details| details.syncs.current());
        age.saturating_sub(self.election) / 2 > theirs
    }

    /// The members among `unreached` that the home leader reaches.
    fn stranded(&self, unreached: &BTreeSet<u64>) -> BTreeSet<u64> {
        let leader = self.groups.home.leader().filter(|_| !unreached.is_empty());
        leader
            .and_then(|leader| self.details(leader))
            .map(|home| unreached - &home.unreached)
            .unwrap_or_default()
    }

    /// The number of other replica sets whose groups this member could not serve as the home leader.
    fn lost_sets(&self, unreached: &BTreeSet<u64>) -> usize {
        let applied = &self.probe.applied;
        if unreached.is_empty() || applied.own_set() != FIRST_SET {
            return 0;
        }
        let is_lost = |voters: &BTreeSet<u64>| {
            let reached = voters - unreached;
            // Without a report, a member counts as well connected.
            let could_lead = |member: &u64| {
                is_majority(&(&reached - &self.details(*member).unwrap_or_default().unreached), voters)
            };
            !reached.iter().any(could_lead)
        };
        let sets = applied.sets_with_groups().into_iter().filter(|set| *set != FIRST_SET);
        sets.map(|set| applied.voters_of(set)).filter(is_lost).count()
    }

    /// Hands each group to a voter that has a majority without this member. Batches in flight cannot finish here.
    async fn leave_stalled_disk(&self, own: SyncTimes) {
        for group in
            self.groups.all().iter().filter(|group| group.leads_in().is_some() && !group.is_handing_over())
        {
            let voters = group.configuration().voters;
            let can_take_over = |peer: Probed| {
                let is_healthy = peer.theirs.can_lead() && self.outlasts(own.pending, &peer);
                let mut quorum = &voters - &peer.details.unwrap_or_default().unreached;
                quorum.remove(&group.member());
                is_healthy && is_majority(&quorum, &voters)
            };
            if let Some(to) = group.successor(|voter| self.peer(voter).is_some_and(can_take_over)) {
                tracing::warn!(
                    group = group.id(),
                    to = %format_args!("{to:x}"),
                    "log sync is slower than the election timeout; transferring leadership"
                );
                group.transfer_leader(to).await;
            }
        }
    }

    /// `slow` has this member's sync times, if it is slow.
    fn yield_home_if_due(&mut self, slow: Option<SyncTimes>, lost_sets: usize) {
        let is_better = |peer: Probed| {
            let Some(theirs) = peer.details else { return false };
            let is_faster = slow.is_some_and(|own| is_much_slower(own.sustained, theirs.syncs.typical));
            theirs.lost_sets < lost_sets && peer.theirs.can_lead()
                || theirs.lost_sets == lost_sets && is_faster && !peer.theirs.has_handicap()
        };
        let has_reason = slow.is_some() || lost_sets > 0;
        let successor =
            self.groups.home.successor(|voter| has_reason && self.peer(voter).is_some_and(is_better));
        self.outdone_checks = successor.map_or(0, |_| self.outdone_checks + 1);
        let Some(successor) = successor.filter(|_| self.outdone_checks >= OUTDONE_CHECKS) else { return };
        self.outdone_checks = 0;
        let to = format_args!("{successor:x}");
        match slow {
            Some(own) => tracing::warn!(
                %to,
                sync_ms = own.typical.as_millis(),
                "log syncs are much slower than on a majority of the members; transferring leadership"
            ),
            None => tracing::warn!(%to, "another member reaches more replica sets; transferring leadership"),
        }
        // If the evaluator is gone, so is this leader.
        let _ = self.router.transfer_leader(successor);
    }

    fn start_rest(&mut self) {
        if !self.is_resting() {
            let previous = self.rest.filter(|(start, length)| start.elapsed() < *length + REST_MAX);
            self.rest =
                Some((Instant::now(), previous.map_or(REST_MIN, |(_, length)| REST_MAX.min(2 * length))));
        }
    }

    fn is_resting(&self) -> bool {
        self.rest.is_some_and(|(start, length)| start.elapsed() < length)
    }

    /// `None` for this member, and for one that was removed.
    fn peer(&self, member: u64) -> Option<Probed> {
        let is_peer = member != self.groups.home.member() && !self.probe.applied.is_removed(member);
        is_peer.then(|| self.probe.recent(member))?
    }

    fn details(&self, member: u64) -> Option<Details> {
        self.peer(member).filter(|peer| !peer.theirs.is_withdrawn())?.details
    }
}

fn is_majority(some: &BTreeSet<u64>, voters: &BTreeSet<u64>) -> bool {
    2 * some.len() > voters.len()
}
