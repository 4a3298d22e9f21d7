//! Defines the peer message in which a member reports how suitable it is as a leader. `fitness` computes the
//! content.
//!
//! A response is a [`Reachability`] followed by [`Details`]. The former has a single penalty value, which
//! includes every [`Handicap`] (a reason not to lead), so that all members rank candidates alike and never
//! pass leadership back and forth.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sorted::VecMap;
use tokio::time::Instant;

use super::Tiebreakers;
use crate::replica::{AppliedState, Availability, SyncTimes};
use crate::transport::{Lane, Links, kinds};
use crate::types::sets::FIRST_SET;
use crate::types::{codec, spawn};

/// When members are ranked, a difference of up to this many applied home log entries is ignored.
const APPLIED_SLACK: u64 = 100;
/// The bit of [`Handicap::has_stalled`] in a penalty. It is in the lowest byte, which is used only
/// for ranking, never to disqualify a member.
const HAS_STALLED: u64 = 0x80;
/// The bit of [`Handicap::is_tiebreaker`] in a penalty, just above that of [`Handicap::is_slow`].
const IS_TIEBREAKER: u64 = 0x200;

/// The response to [`kinds::REACH`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Reachability {
    /// The member's rank as a leader; lower is better. The lowest seven bits count the members of its own and
    /// the first replica set that it is not connected to. The higher bits encode its [`Handicap`].
    penalty: u64,
    /// Raft index up to which the member has applied the home log.
    pub(crate) applied: u64,
}

/// The part of a probe response that lets the receiver compare its own fitness to lead with the responder's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Details {
    /// The peers that the responding member is not connected to.
    pub(crate) unreached: BTreeSet<u64>,
    pub(crate) syncs: SyncTimes,
    /// Number of other replica sets that the member could not serve as the home leader; see
    /// [`Fitness::lost_sets`].
    pub(crate) lost_sets: usize,
}

/// The reasons against a member as a leader, the most serious first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Handicap {
    /// The member is stopping or waits for a higher cluster version, its disk is stalled, or it reaches no
    /// majority of its set.
    pub(crate) cannot_lead: bool,
    /// The member receives nothing from the home leader, so its group's writes would get no revisions.
    pub(crate) lacks_home: bool,
    /// Number of members in this member's set that the home leader reaches but this member does not. They
    /// could not apply the cuts of a group that this member led.
    pub(crate) stranded_peers: usize,
    /// Number of members, in any set, that the home leader reaches but this member does not. They could not
    /// write to a group that this member led.
    pub(crate) stranded: usize,
    /// The member is one of the [`Tiebreakers`].
    pub(crate) is_tiebreaker: bool,
    /// The member's disk is much slower than those of a majority, or it is left behind. Or, while it recently
    /// led, one of these held or its link was too slow for its entries.
    pub(crate) is_slow: bool,
    /// The member's disk has recently stalled while it led. It ranks below a member without a stall, but can
    /// still take over from a slow leader.
    pub(crate) has_stalled: bool,
}

/// The result of a member's last assessment.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Fitness {
    pub(crate) handicap: Handicap,
    /// Number of replica sets in which this member reaches no connected majority.
    pub(crate) lost_sets: usize,
    /// Whether a slow disk or a missing link makes this member apply entries later than its peers.
    pub(crate) lags: bool,
    /// This member's disk is much slower than those of a majority now.
    pub(crate) is_slow: bool,
    /// This member's disk sync is stalled, and that of another voter is not.
    pub(crate) is_stalled: bool,
}

/// The result of probing a peer's reachability.
#[derive(Debug, Clone)]
pub(crate) struct Probed {
    pub(crate) theirs: Reachability,
    /// This member's own reachability when the response arrived.
    pub(crate) ours: Reachability,
    pub(crate) details: Details,
    pub(crate) round_trip: Duration,
}

/// Measures this member's [`Reachability`], and requests that of others.
#[derive(Clone)]
pub(crate) struct ReachabilityProbe {
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) availability: Arc<Availability>,
    pub(crate) links: Arc<Links>,
    pub(crate) fitness: Arc<Mutex<Fitness>>,
    pub(super) is_stopping: Arc<AtomicBool>,
    /// The last term in which an operator has requested this member as the home leader; 0 for none.
    pub(super) requested_term: Arc<AtomicU64>,
    polls: Arc<Mutex<VecMap<u64, Poll>>>,
}

/// The state of [`ReachabilityProbe::recent`] for one peer.
#[derive(Default)]
struct Poll {
    is_running: bool,
    last: Option<(Instant, Probed)>,
}

impl Handicap {
    fn penalty(self, missed: usize) -> u64 {
        let Handicap {
            cannot_lead,
            lacks_home,
            stranded_peers,
            stranded,
            is_tiebreaker,
            is_slow,
            has_stalled,
        } = self;
        let digits = [cannot_lead.into(), lacks_home.into(), stranded_peers, stranded, is_slow.into()];
        let penalty =
            digits.into_iter().fold(0, |penalty, digit: usize| penalty << 8 | digit.min(0xff) as u64);
        let bits = if is_tiebreaker { IS_TIEBREAKER } else { 0 } | if has_stalled { HAS_STALLED } else { 0 };
        penalty << 8 | bits | (missed as u64).min(HAS_STALLED - 1)
    }
}

impl Reachability {
    pub(super) fn new(handicap: Handicap, missed: usize, applied: u64) -> Self {
        Reachability { penalty: handicap.penalty(missed), applied }
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.penalty == u64::MAX
    }

    pub(crate) fn can_lead(&self) -> bool {
        self.penalty < Handicap { cannot_lead: true, ..Handicap::default() }.penalty(0)
    }

    /// Whether the member has a handicap other than an earlier stall.
    pub(crate) fn has_handicap(&self) -> bool {
        self.penalty > Handicap { has_stalled: true, ..Handicap::default() }.penalty(usize::MAX)
    }

    pub(super) fn is_tiebreaker(&self) -> bool {
        self.penalty & IS_TIEBREAKER != 0 && !self.is_withdrawn()
    }

    /// Ranks the member as if it were no tiebreaker.
    pub(super) fn ignore_tiebreaker(&mut self) {
        if self.is_tiebreaker() {
            self.penalty -= IS_TIEBREAKER;
        }
    }

    /// Encodes the handicap as a number that ranks leader candidates. Lower is better, and 0 is the best.
    pub(super) fn penalty(&self) -> u64 {
        self.penalty
    }

    pub(super) fn is_better_than(&self, other: &Reachability) -> bool {
        self.penalty < other.penalty
            || self.penalty == other.penalty && self.applied > other.applied.saturating_add(APPLIED_SLACK)
    }
}

impl ReachabilityProbe {
    pub(crate) fn new(
        applied: Arc<AppliedState>,
        availability: Arc<Availability>,
        links: Arc<Links>,
    ) -> Self {
        let (fitness, is_stopping, requested_term, polls) = Default::default();
        ReachabilityProbe { applied, availability, links, fitness, is_stopping, requested_term, polls }
    }

    pub(crate) fn local(&self) -> Reachability {
        let placement = self.applied.placement();
        let sets = [FIRST_SET, placement.own_set].map(|set| placement.members(set));
        let missed = self.unreached(sets.into_iter().flatten().copied().collect());
        // A member that is about to stop replicating is the worst choice.
        if self.availability.participation().is_withdrawn() {
            return Reachability { penalty: u64::MAX, applied: self.applied.index() };
        }
        let Fitness { mut handicap, is_stalled, .. } = *self.fitness.lock();
        // A stopping leader decides once, so connections since the last assessment count, as after a restart.
        if handicap.cannot_lead && !is_stalled {
            let voters = self.applied.voters_of(placement.own_set);
            handicap.cannot_lead = !is_majority(&(&voters - &missed), &voters);
        }
        handicap.cannot_lead |=
            self.is_stopping.load(Ordering::Relaxed) || self.availability.check_version().is_err();
        // Also not from the last assessment, or a tiebreaker would be given groups just after its start.
        handicap.is_tiebreaker = self.tiebreakers().members.contains(&self.links.us.member_id);
        Reachability::new(handicap, missed.len(), self.applied.index())
    }

    pub(super) fn tiebreakers(&self) -> Tiebreakers {
        Tiebreakers::find(&self.applied, &self.links)
    }

    /// Records that an operator has requested this member as the home leader in `term`.
    pub(crate) fn note_requested(&self, term: u64) {
        self.requested_term.fetch_max(term, Ordering::Relaxed);
    }

    pub(crate) fn local_details(&self) -> Details {
        let unreached = self.unreached(self.applied.member_ids());
        let syncs = self.availability.syncs.lock().times(Instant::now());
        Details { unreached, syncs, lost_sets: self.fitness.lock().lost_sets }
    }

    /// Encodes this member's response to a peer's probe.
    pub(crate) fn respond(&self) -> Bytes {
        codec::encode(&(self.local(), self.local_details()))
    }

    /// Requests a peer's reachability; `None` if it does not respond within `timeout`.
    pub(crate) async fn remote(&self, member: u64, timeout: Duration) -> Option<Reachability> {
        Some(self.request(member, timeout).await?.theirs)
    }

    /// The member's last probe response, if it is at most an election timeout old. Requests the next one
    /// without waiting for it.
    pub(crate) fn recent(&self, member: u64) -> Option<Probed> {
        let (mut polls, election) = (self.polls.lock(), self.links.silence);
        let poll = polls.entry(member).or_default();
        let within = |age| poll.last.as_ref().filter(|(at, _)| at.elapsed() <= age);
        // The checks of one assessment share one request.
        if !poll.is_running && within(election / 8).is_none() {
            poll.is_running = true;
            let probe = self.clone();
            spawn(async move {
                let last = probe.request(member, election).await.map(|probed| (Instant::now(), probed));
                probe.polls.lock().insert(member, Poll { is_running: false, last });
            });
        }
        within(election).map(|(_, probed)| probed.clone())
    }

    pub(super) async fn request(&self, member: u64, timeout: Duration) -> Option<Probed> {
        let (link, sent_at) = (self.links.to(member, Lane::Control), Instant::now());
        let response = tokio::time::timeout(timeout, link.call(kinds::REACH, Vec::new())).await;
        let (theirs, details) = codec::decode(&response.ok()?.ok()?)?;
        Some(Probed { theirs, ours: self.local(), details, round_trip: sent_at.elapsed() })
    }

    /// The peers among `members` without a connection. Standbys are left out, so that a broken link to
    /// another site moves no leader.
    fn unreached(&self, mut members: BTreeSet<u64>) -> BTreeSet<u64> {
        members.retain(|member| {
            *member != self.links.us.member_id
                && self.links.connected_since(*member).is_none()
                && !self.applied.is_standby(*member)
        });
        members
    }
}

pub(super) fn is_majority(some: &BTreeSet<u64>, voters: &BTreeSet<u64>) -> bool {
    2 * some.len() > voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_follow_the_reachability() {
        let [sustained, typical, last, pending] = [1, 2, 3, 4].map(Duration::from_secs);
        let details = Details {
            unreached: [7].into(),
            syncs: SyncTimes { sustained, typical, last, pending },
            lost_sets: 5,
        };
        let response = codec::encode(&(Reachability { penalty: 1, applied: 9 }, &details));
        assert_eq!(response[..], [1, 9, 1, 7, 1, 0, 2, 0, 3, 0, 4, 0, 5]);
    }
}
