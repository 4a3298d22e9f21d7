//! Decides for which groups this member transfers its leadership, and to which voters. The decision is a pure
//! function of one [`View`].
//!
//! Members of different releases must apply the same conditions for [`Reason::Fitter`] and
//! [`Reason::Preferred`], or they would pass a group's leadership back and forth.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::log::GroupId;
use sorted::VecMap;

use super::fitness::is_stall;
use super::probe::{Fitness, Probed, is_majority};
use crate::replica::{SyncTimes, is_much_slower};
use crate::types::HOME;

/// This member, the groups that it leads, and its peers' health.
#[derive(Default)]
pub(super) struct View {
    pub(super) member: u64,
    pub(super) election: Duration,
    pub(super) fitness: Fitness,
    pub(super) syncs: SyncTimes,
    /// The member is stopping, or has withdrawn with a full disk.
    pub(super) is_leaving: bool,
    pub(super) groups: Vec<LedGroup>,
    pub(super) peers: VecMap<u64, Probed>,
}

/// A group that this member leads.
#[derive(Default)]
pub(super) struct LedGroup {
    pub(super) id: GroupId,
    pub(super) voters: BTreeSet<u64>,
    /// The voters that could take over, best-replicating first.
    pub(super) candidates: Vec<u64>,
    /// The preferred leader, if that is another member and has caught up with the log.
    pub(super) preferred: Option<u64>,
    /// The member that an operator has chosen as the leader. Being a tiebreaker does not count against it.
    pub(super) requested: Option<u64>,
    /// The candidates that have not caught up with the log. Writes would pause until they have, so they
    /// come last, and are never [`Reason::Fitter`].
    pub(super) lagging: BTreeSet<u64>,
    /// Whether this member must give up the group's leadership now because it was removed from the cluster.
    /// It leaves the home group last.
    pub(super) is_removed: bool,
    /// Whether this leader is new: no cut has included a batch of its term yet.
    pub(super) is_starting: bool,
}

/// Why a group is handed over, in the order of precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    Stalled,
    Leaving,
    /// Another voter is a better leader. For the home group, it reaches more replica sets, has a much
    /// faster disk, or can replace a tiebreaker; for other groups, it has a lower penalty.
    Fitter,
    Preferred,
}

/// Chooses a new leader for each group whose leadership should move.
pub(super) fn place(view: &View) -> VecMap<GroupId, (u64, Reason)> {
    view.groups.iter().filter_map(|group| Some((group.id, successor(view, group)?))).collect()
}

fn successor(view: &View, group: &LedGroup) -> Option<(u64, Reason)> {
    let probed = |id: u64| {
        let mut peer = view.peers.get(&id)?.clone();
        if group.requested == Some(id) {
            peer.theirs.ignore_tiebreaker();
        }
        if group.requested == Some(view.member) {
            peer.ours.ignore_tiebreaker();
        }
        Some(peer)
    };
    let best = |reason, qualifies: &dyn Fn(&Probed) -> bool| {
        let peers = group.candidates.iter().filter_map(|id| Some((*id, probed(*id)?)));
        let able = peers.filter(|(_, peer)| peer.theirs.can_lead() && qualifies(peer));
        let (id, _) = able.min_by_key(|(id, peer)| (group.lagging.contains(id), peer.theirs.penalty()))?;
        (reason != Reason::Fitter || !group.lagging.contains(&id)).then_some((id, reason))
    };
    if view.fitness.is_stalled {
        // This member cannot record its vote, so the successor needs a majority without it.
        return best(Reason::Stalled, &|peer| {
            let mut quorum = &group.voters - &peer.details.unreached;
            quorum.remove(&view.member);
            is_stall(view.syncs.pending, view.election, peer) && is_majority(&quorum, &group.voters)
        });
    }
    if view.is_leaving || group.is_removed {
        let unknown = || group.candidates.iter().find(|id| !view.peers.contains_key(id));
        return best(Reason::Leaving, &|_| true).or_else(|| Some((*unknown()?, Reason::Leaving)));
    }
    if group.id == HOME {
        return best(Reason::Fitter, &|peer| is_better_home(view, peer));
    }
    let is_fitter = |peer: &Probed| {
        (peer.ours.penalty() > 0 || group.is_starting) && peer.theirs.is_better_than(&peer.ours)
    };
    let is_as_fit = |id: &u64| probed(*id).is_some_and(|peer| !peer.ours.is_better_than(&peer.theirs));
    let preferred = group.preferred.filter(|id| !group.is_starting && is_as_fit(id));
    best(Reason::Fitter, &is_fitter).or(preferred.map(|id| (id, Reason::Preferred)))
}

fn is_better_home(View { fitness, syncs, .. }: &View, peer: &Probed) -> bool {
    let theirs = &peer.details;
    let is_faster = fitness.is_slow && is_much_slower(syncs.sustained, theirs.syncs.typical);
    let replaces_tiebreaker =
        peer.ours.is_tiebreaker() && !peer.theirs.is_tiebreaker() && peer.theirs.is_better_than(&peer.ours);
    theirs.lost_sets < fitness.lost_sets
        || theirs.lost_sets == fitness.lost_sets
            && (is_faster && !peer.theirs.has_handicap() || replaces_tiebreaker)
}

#[test]
fn a_group_goes_to_the_fittest_voter_that_stays() {
    use super::probe::{Details, Handicap, Reachability};
    use Reason::{Fitter, Leaving, Preferred};
    let fit = Handicap::default();
    let (slow, stopping) = (Handicap { is_slow: true, ..fit }, Handicap { cannot_lead: true, ..fit });
    let stalled = Handicap { has_stalled: true, ..fit };
    for ([own, second, third], want, why) in [
        ([fit, fit, fit], [None, Some((3, Preferred))], "all are healthy"),
        ([fit, fit, stopping], [None, None], "no group returns to a member that stops"),
        ([stopping, fit, fit], [Some((2, Leaving)); 2], "a stop hands over every group"),
        ([stopping, slow, fit], [Some((3, Leaving)); 2], "to the fittest"),
        ([stopping; 3], [None, None], "the whole cluster stops"),
        ([slow, fit, slow], [None, Some((2, Fitter))], "fitness comes before preference"),
        ([stopping, stalled, fit], [Some((3, Leaving)); 2], "an earlier stall ranks lower"),
        ([slow, stalled, stalled], [None, Some((2, Fitter))], "but above a slow disk"),
    ] {
        let [ours, second, third] = [own, second, third].map(|handicap| Reachability::new(handicap, 0, 0));
        let peers = [(2, second), (3, third)].map(|(id, theirs)| {
            (id, Probed { theirs, ours, details: Details::default(), round_trip: Duration::ZERO })
        });
        let group = |id| LedGroup { id, candidates: vec![2, 3], preferred: Some(3), ..LedGroup::default() };
        let groups = vec![group(HOME), group(1)];
        let placed =
            place(&View { is_leaving: own == stopping, groups, peers: peers.into(), ..View::default() });
        assert_eq!([HOME, 1].map(|id| placed.get(&id).copied()), want, "{why}");
    }
}

#[test]
fn a_tiebreaker_leads_only_if_no_other_member_can_or_on_request() {
    use super::probe::{Details, Handicap, Reachability};
    use Reason::{Fitter, Leaving, Preferred};
    let fit = Handicap::default();
    let (far, slow) = (Handicap { is_tiebreaker: true, ..fit }, Handicap { is_slow: true, ..fit });
    let (stopping, cut_off) = (Handicap { cannot_lead: true, ..fit }, Handicap { stranded: 1, ..fit });
    for ([own, second, third], requested, lagging, want, why) in [
        ([fit, fit, far], None, None, [None, None], "it is not preferred"),
        ([fit, fit, far], Some(3), None, [None, Some((3, Preferred))], "except on request"),
        ([slow, slow, far], None, None, [None, None], "a slow disk is the lesser fault"),
        ([cut_off, cut_off, far], None, None, [None, Some((3, Fitter))], "only it serves all members"),
        ([stopping, far, slow], None, None, [Some((3, Leaving)); 2], "a stop passes it over"),
        ([stopping, far, stopping], None, None, [Some((2, Leaving)); 2], "unless it alone is left"),
        ([far, slow, fit], None, None, [Some((3, Fitter)); 2], "it hands over to the fittest"),
        ([far, fit, fit], None, Some(2), [Some((3, Fitter)); 2], "that has caught up"),
        ([far, fit, stopping], None, Some(2), [None, None], "and waits until one has"),
        ([stopping, fit, slow], None, Some(2), [Some((3, Leaving)); 2], "a stop prefers one that has"),
        ([far, cut_off, stopping], None, None, [None, None], "no other member can lead"),
        ([far, fit, slow], Some(1), None, [None, None], "it keeps what was requested"),
    ] {
        let [ours, second, third] = [own, second, third].map(|handicap| Reachability::new(handicap, 0, 0));
        let peers = [(2, second), (3, third)].map(|(id, theirs)| {
            (id, Probed { theirs, ours, details: Details::default(), round_trip: Duration::ZERO })
        });
        let group = |id| LedGroup {
            id,
            candidates: vec![2, 3],
            preferred: Some(3),
            requested,
            lagging: lagging.into_iter().collect(),
            ..LedGroup::default()
        };
        let (is_leaving, groups) = (own == stopping, vec![group(HOME), group(1)]);
        let placed = place(&View { member: 1, is_leaving, groups, peers: peers.into(), ..View::default() });
        assert_eq!([HOME, 1].map(|id| placed.get(&id).copied()), want, "{why}");
    }
}
