//! Assesses this member as a leader: compares its disk and connections with those of its peers, and publishes
//! the result as its [`Fitness`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::probe::{Details, Fitness, Handicap, Probed, ReachabilityProbe, is_majority};
use crate::consensus::{Group, GroupSet};
use crate::replica::{SyncTimes, is_much_slower};
use crate::types::HOME;
use crate::types::sets::FIRST_SET;

/// The base cooldown during which a member that was slow or stalled as a leader keeps that handicap, so that
/// leadership does not flap. The cooldown doubles with each recurrence.
const REST_MIN: Duration = Duration::from_secs(5 * 60);
const REST_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The cooldown after a leader's first disk stall in a day, in election timeouts. It is short, since any disk
/// stalls occasionally.
const FIRST_STALL_ELECTIONS: u32 = 10;

/// Assesses this member's fitness as a leader.
pub(super) struct FitnessMonitor {
    election: Duration,
    groups: Arc<GroupSet>,
    probe: ReachabilityProbe,
    after_slowness: Cooldown,
    after_stall: Cooldown,
    /// Whether this member has led a group during the current disk stall.
    has_stalled_as_leader: bool,
}

/// The start and length of the last cooldown of one kind.
#[derive(Default)]
struct Cooldown(Option<(Instant, Duration)>);

impl Cooldown {
    /// Starts a cooldown, unless one is running. It lasts `first`, or twice as long as the previous cooldown
    /// (within `REST_MIN` and `REST_MAX`) if that ended less than [`REST_MAX`] ago.
    fn start(&mut self, first: Duration) {
        if !self.is_running() {
            let previous = self.0.filter(|(start, length)| start.elapsed() < *length + REST_MAX);
            let length = previous.map_or(first, |(_, length)| (2 * length).clamp(REST_MIN, REST_MAX));
            self.0 = Some((Instant::now(), length));
        }
    }

    fn is_running(&self) -> bool {
        self.0.is_some_and(|(start, length)| start.elapsed() < length)
    }
}

impl FitnessMonitor {
    pub(super) fn new(election: Duration, groups: Arc<GroupSet>, probe: ReachabilityProbe) -> Self {
        let (after_slowness, after_stall) = Default::default();
        FitnessMonitor { election, groups, probe, after_slowness, after_stall, has_stalled_as_leader: false }
    }

    pub(super) fn assess(&mut self) {
        let (own, groups) = (self.probe.local_details(), self.groups.all());
        let voted_in = self.groups.voted_in(self.probe.applied.own_set());
        let voters = voted_in.first().map(|group| group.configuration().voters).unwrap_or_default();
        let (is_slow, is_stalled) = (self.is_slow(own.syncs, &voters), self.is_stalled(own.syncs, &voters));
        let leads = groups.iter().any(|group| group.leads_in().is_some());
        // A long stall is one stall: its cooldown starts when it ends.
        self.has_stalled_as_leader |= leads && is_stalled;
        if !is_stalled && std::mem::take(&mut self.has_stalled_as_leader) {
            self.after_stall.start(FIRST_STALL_ELECTIONS * self.election);
        }
        groups.iter().for_each(|group| group.note_disk(own.syncs.current(), is_slow || is_stalled));

        let misses_peers = !own.unreached.is_empty();
        // A stall or a partition also leaves a member behind, and has a handicap of its own.
        let has_stalled = self.has_stalled_as_leader || self.after_stall.is_running();
        let is_behind =
            self.probe.availability.is_left_behind.load(Ordering::Relaxed) && !has_stalled && !misses_peers;
        let mut led = groups.iter().filter(|group| group.id() != HOME && group.leads_in().is_some());
        let is_congested = led.any(|group| is_behind || self.sends_slowly(group));
        if leads && is_slow || is_congested {
            self.after_slowness.start(REST_MIN);
        }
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
            // The probe adds it.
            is_tiebreaker: false,
            is_slow: is_slow || is_behind || self.after_slowness.is_running(),
            has_stalled,
        };
        let lags =
            is_slow || is_stalled || misses_peers && groups.iter().any(|group| group.status().leader == 0);
        let lost_sets = self.lost_sets(&own.unreached);
        *self.probe.fitness.lock() = Fitness { handicap, lost_sets, lags, is_slow, is_stalled };
    }

    /// Whether a majority of `voters` has much faster disks.
    fn is_slow(&self, own: SyncTimes, voters: &BTreeSet<u64>) -> bool {
        let is_faster = |voter: &u64| {
            self.details(*voter).is_some_and(|theirs| is_much_slower(own.sustained, theirs.syncs.typical))
        };
        is_much_slower(own.sustained, Duration::ZERO)
            && is_majority(&voters.iter().copied().filter(is_faster).collect(), voters)
    }

    /// Whether this member's link is too slow for the entries of `group`: all other voters take more than half
    /// an election timeout to acknowledge them, and neither their distance nor their disks explain that. With
    /// a single other voter, the link could be the other's.
    fn sends_slowly(&self, group: &Group) -> bool {
        let appends = group.sustained_appends();
        let is_explained = |voter: u64, took| match self.peer(voter) {
            Some(Probed { details: theirs, round_trip, .. }) => {
                !is_much_slower(took, round_trip + theirs.syncs.current())
            }
            _ => true,
        };
        appends.len() > 1
            && appends.values().all(|took| *took > self.election / 2)
            // Counted, so that all voters are probed at once.
            && appends.iter().filter(|(voter, took)| is_explained(**voter, **took)).count() == 0
    }

    /// Whether this member's disk sync is stalled while another voter's is not. The peers are probed from
    /// half an election timeout on, so that their responses arrive before the sync counts as stalled.
    fn is_stalled(&self, own: SyncTimes, voters: &BTreeSet<u64>) -> bool {
        own.pending > self.election / 2
            && voters
                .iter()
                .filter_map(|voter| self.peer(*voter))
                .any(|peer| is_stall(own.pending, self.election, &peer))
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

    /// A peer's recent probe result; `None` if there is none, or `member` is this member or was removed.
    fn peer(&self, member: u64) -> Option<Probed> {
        let is_peer = member != self.groups.home.member() && !self.probe.applied.is_removed(member);
        is_peer.then(|| self.probe.recent(member))?
    }

    fn details(&self, member: u64) -> Option<Details> {
        Some(self.peer(member).filter(|peer| !peer.theirs.is_withdrawn())?.details)
    }
}

/// Whether a disk sync pending for `age` is a stall: it has taken longer than an election timeout plus twice
/// the peer's current sync time.
pub(super) fn is_stall(age: Duration, election: Duration, peer: &Probed) -> bool {
    age.saturating_sub(election) / 2 > peer.details.syncs.current()
}
