//! An exhaustive model of where leaders end up in a lasting partial partition (`docs/internals/groups.md`).
//!
//! Five members have any set of links, and any of them may lead the home group and another group. Up to two
//! are tiebreakers. Logs are equally long. A leader that steps down only votes for a candidate that loses, so
//! safety is raft's.
//!
//! PROMISES: a connected majority gets a leader with a quorum. The other group's transfers end, at a member
//! that reaches the home leader and all members that this one reaches. That member is a tiebreaker only if it
//! reaches no other such member. A tiebreaker that leads the home group hands it over by the same ranking.

const MEMBERS: usize = 5;
/// The sets of tiebreakers, as bit masks. All others are the same but for the members' numbers.
const TIEBREAKERS: [u8; 3] = [0, 0b1, 0b11];

/// For each member, a bit mask of the members that it reaches, including itself.
type Links = [u8; MEMBERS];

/// A rule that a run leaves out, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Omit {
    CheckQuorum,
    ReachHomeLeader,
    StrandNoMember,
    RankTiebreakers,
    /// A tiebreaker ranks above a member that strands others.
    StrandedBeforeTiebreaker,
}

fn all_links() -> impl Iterator<Item = Links> {
    let pairs = Vec::from_iter((0..MEMBERS).flat_map(|a| (0..a).map(move |b| (a, b))));
    (0..1_u32 << pairs.len()).map(move |chosen| {
        let mut links = std::array::from_fn(|member| 1 << member);
        for (_, &(a, b)) in pairs.iter().enumerate().filter(|(at, _)| chosen >> at & 1 == 1) {
            links[a] |= 1 << b;
            links[b] |= 1 << a;
        }
        links
    })
}

fn members(set: u8) -> impl Iterator<Item = usize> {
    (0..MEMBERS).filter(move |member| set >> member & 1 == 1)
}

fn is_quorum(set: u8) -> bool {
    2 * members(set).count() > MEMBERS
}

/// Whether `leader` has a quorum, or another member can be elected. A member that hears a leader votes for no
/// other.
fn gets_leader(links: Links, leader: usize, omit: Option<Omit>) -> bool {
    let bound = if omit == Some(Omit::CheckQuorum) { links[leader] } else { 0 };
    is_quorum(links[leader]) || members(!bound).any(|candidate| is_quorum(links[candidate] & !bound))
}

/// Whether every sequence of transfers from `leader` ends at a member that reaches all members that `home`
/// does, and that is among the `tiebreakers` only if it must be. Each lowers the penalty, so all end.
fn ends_well(links: Links, tiebreakers: u8, home: usize, leader: usize, omit: Option<Omit>) -> bool {
    let is_tiebreaker = |member: usize| tiebreakers >> member & 1 == 1;
    let stranded = |member: usize| (links[home] & !links[member]).count_ones();
    let penalty = |member: usize| {
        let hears_home = links[home] >> member & 1 == 1;
        // Only the home leader can report which members it reaches.
        let known = if hears_home && omit != Some(Omit::StrandNoMember) { stranded(member) } else { 0 };
        (
            !is_quorum(links[member]),
            !hears_home && omit != Some(Omit::ReachHomeLeader),
            is_tiebreaker(member) && omit == Some(Omit::StrandedBeforeTiebreaker),
            known,
            is_tiebreaker(member) && omit != Some(Omit::RankTiebreakers),
            members(!links[member]).count(),
        )
    };
    let mut fitter = members(links[leader]).filter(|other| penalty(*other) < penalty(leader)).peekable();
    if fitter.peek().is_none() {
        let is_needless =
            is_tiebreaker(leader) && members(links[leader] & !tiebreakers).any(|other| stranded(other) == 0);
        stranded(leader) == 0 && !is_needless
    } else {
        fitter.all(|next| ends_well(links, tiebreakers, home, next, omit))
    }
}

fn counterexample(omit: Option<Omit>) -> Option<Links> {
    all_links().find(|links| {
        let able = || members(!0).filter(|member| is_quorum(links[*member]));
        able().any(|home| {
            members(!0).any(|old| !gets_leader(*links, old, omit))
                || TIEBREAKERS
                    .iter()
                    .any(|set| able().any(|leader| !ends_well(*links, *set, home, leader, omit)))
        })
    })
}

#[test]
fn every_member_that_reaches_the_home_leader_reaches_all_leaders() {
    assert_eq!(counterexample(None), None);
}

#[test]
fn every_rule_is_needed() {
    for rule in [
        Omit::CheckQuorum,
        Omit::ReachHomeLeader,
        Omit::StrandNoMember,
        Omit::RankTiebreakers,
        Omit::StrandedBeforeTiebreaker,
    ] {
        assert!(counterexample(Some(rule)).is_some(), "{rule:?}");
    }
}
