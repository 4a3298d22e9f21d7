//! An exhaustive model of raising the cluster version (`docs/operate/upgrade.md`).
//!
//! Three members are added, stopped and started with either binary, in any order, while leaders try to raise
//! the version and fail at any step. Some are founders that have yet to serve, and leaders do not wait for those.
//! PROMISE: an old binary never serves from a directory that holds new formats.

use std::collections::BTreeSet;

const MEMBERS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
enum Binary {
    #[default]
    Down,
    Old,
    New,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Member {
    is_added: bool,
    has_store: bool,
    /// A founder that has never served. It has a store, and may receive the log.
    is_unstarted: bool,
    runs: Binary,
    is_marked: bool,
    has_new_formats: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct State {
    members: [Member; MEMBERS],
    /// The members that a leader has found to announce the new version.
    attempt: Option<[bool; MEMBERS]>,
    is_raised: bool,
}

/// A rule that a run leaves out, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Omit {
    MarkBeforeRaise,
    RecheckMembers,
    RejectOldJoiner,
    MarkJoiner,
    MarkLateFounder,
}

fn successors(state: State, omit: Option<Omit>) -> Vec<State> {
    let has = |rule| omit != Some(rule);
    // A leader may fail at any time.
    let mut next = vec![State { attempt: None, ..state }];
    for (at, member) in state.members.into_iter().enumerate() {
        let mut becomes = |member| {
            let mut state = state;
            state.members[at] = member;
            next.push(state);
        };
        becomes(Member { is_added: true, ..member });
        for runs in [Binary::Down, Binary::Old, Binary::New] {
            if runs != Binary::Old || !member.is_marked {
                becomes(Member { runs, ..member });
            }
        }
        if !member.is_added || member.runs == Binary::Down {
            continue;
        }
        // A founder serves once it has applied the log. Applying the raise marks its directory, or stops an old binary.
        let is_checked = state.is_raised && has(Omit::MarkLateFounder);
        if member.is_unstarted && (!is_checked || member.runs == Binary::New) {
            becomes(Member { is_unstarted: false, is_marked: member.is_marked || is_checked, ..member });
        }
        if member.has_store {
            // Replication does not check the member's version: its connection may predate the version raise.
            becomes(Member { has_new_formats: state.is_raised, ..member });
            if member.runs == Binary::New && state.attempt.is_some_and(|asked| asked[at]) {
                becomes(Member { is_marked: true, ..member });
            }
        } else if !state.is_raised || member.runs == Binary::New || !has(Omit::RejectOldJoiner) {
            let is_marked = state.is_raised && has(Omit::MarkJoiner);
            becomes(Member { has_store: true, is_marked, has_new_formats: state.is_raised, ..member });
        }
    }
    let added = state.members.map(|member| member.is_added && !member.is_unstarted);
    let is_ready = |member: &Member| member.has_store && member.runs == Binary::New;
    if state.members.iter().zip(added).all(|(member, counts)| !counts || is_ready(member)) {
        next.push(State { attempt: Some(added), ..state });
    }
    if let Some(asked) = state.attempt {
        let are_marked = state.members.iter().zip(asked).all(|(member, asked)| !asked || member.is_marked);
        if (are_marked || !has(Omit::MarkBeforeRaise)) && (asked == added || !has(Omit::RecheckMembers)) {
            next.push(State { is_raised: true, ..state });
        }
    }
    next
}

/// Every state that a cluster of one old member can reach, with or without a second founder.
fn reachable(omit: Option<Omit>) -> BTreeSet<State> {
    let mut first = State::default();
    first.members[0] = Member { is_added: true, has_store: true, runs: Binary::Old, ..Member::default() };
    let mut founded = first;
    founded.members[1] = Member { is_added: true, has_store: true, is_unstarted: true, ..Member::default() };
    let (mut seen, mut open) = (BTreeSet::from([first, founded]), vec![first, founded]);
    while let Some(state) = open.pop() {
        open.extend(successors(state, omit).into_iter().filter(|next| seen.insert(*next)));
    }
    seen
}

fn is_broken(state: &State) -> bool {
    state
        .members
        .iter()
        .any(|member| member.runs == Binary::Old && member.has_new_formats && !member.is_unstarted)
}

#[test]
fn an_old_binary_never_meets_new_formats() {
    let states = reachable(None);
    assert_eq!(states.iter().find(|state| is_broken(state)), None);
    assert!(states.iter().any(|state| state.members.iter().all(|member| member.has_new_formats)));
}

#[test]
fn every_rule_is_needed() {
    use Omit::{MarkBeforeRaise, MarkJoiner, MarkLateFounder, RecheckMembers, RejectOldJoiner};
    for rule in [MarkBeforeRaise, RecheckMembers, RejectOldJoiner, MarkJoiner, MarkLateFounder] {
        assert!(reachable(Some(rule)).iter().any(is_broken), "{rule:?}");
    }
}
