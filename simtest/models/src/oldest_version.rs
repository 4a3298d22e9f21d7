//! An exhaustive model of how a cluster below the oldest supported version reaches it. `versions` has the
//! raises above that.
//!
//! Three members start with any of three binaries, in any order. No member is asked before this raise: the
//! fence of a current leader carries it, and a majority commits it.
//! PROMISE: nothing of the oldest supported version reaches an old binary, or is logged before the raise. And a
//! majority of current binaries can always raise the version, whatever the third member does.

use std::collections::BTreeSet;

const MEMBERS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
enum Binary {
    #[default]
    Down,
    /// Runs only below the oldest supported version.
    Old,
    /// The previous release, which runs on both sides of it.
    Previous,
    Current,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Member {
    runs: Binary,
    is_marked: bool,
    /// A current binary has run here. It writes the member's own files in the new formats at once.
    has_new_files: bool,
    has_applied_raise: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct State {
    members: [Member; MEMBERS],
    /// The home leader, once its fence is committed.
    leader: Option<usize>,
    is_raised: bool,
    /// A request was evaluated by the new rules, and logged before the raise.
    has_early_entry: bool,
}

/// A rule that a run leaves out, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Omit {
    MarkAtStart,
    RejectOldPeer,
    AwaitRaise,
    RaiseInFence,
}

fn are_connected(a: Binary, b: Binary, omit: Option<Omit>) -> bool {
    match (a.min(b), a.max(b)) {
        (Binary::Down, _) => false,
        (Binary::Old, Binary::Current) => omit == Some(Omit::RejectOldPeer),
        // A connection between the two earlier binaries may predate the raise.
        _ => true,
    }
}

fn restarts(state: State, omit: Option<Omit>) -> Vec<State> {
    let mut next = Vec::new();
    for (at, member) in state.members.into_iter().enumerate() {
        for runs in [Binary::Down, Binary::Old, Binary::Previous, Binary::Current] {
            if runs == Binary::Old && member.is_marked {
                continue;
            }
            let (mut state, is_current) = (state, runs == Binary::Current);
            state.members[at] = Member {
                runs,
                is_marked: member.is_marked || is_current && omit != Some(Omit::MarkAtStart),
                has_new_files: member.has_new_files || is_current,
                ..member
            };
            state.leader.take_if(|leader| *leader == at);
            next.push(state);
        }
    }
    next
}

fn steps(state: State, omit: Option<Omit>) -> Vec<State> {
    let mut next = Vec::new();
    for (at, member) in state.members.into_iter().enumerate() {
        let reaches = |other: usize| are_connected(member.runs, state.members[other].runs, omit);
        let is_current = member.runs == Binary::Current;
        let applies = |mut state: State| {
            if state.is_raised && member.runs == Binary::Old {
                // It stops at the raise.
                state.members[at].runs = Binary::Down;
                state.leader.take_if(|leader| *leader == at);
            } else if state.is_raised {
                state.members[at] = Member { is_marked: true, has_applied_raise: true, ..member };
            }
            state
        };
        if (0..MEMBERS).any(|other| other != at && reaches(other)) {
            let is_raised = state.is_raised || is_current && omit != Some(Omit::RaiseInFence);
            next.push(applies(State { leader: Some(at), is_raised, ..state }));
        }
        if state.leader.is_some_and(reaches) {
            next.push(applies(state));
            // It evaluates a request as the leader of any group, or submits one.
            if is_current && (member.has_applied_raise || omit == Some(Omit::AwaitRaise)) {
                next.push(State { has_early_entry: state.has_early_entry || !state.is_raised, ..state });
            }
        }
        // The previous release raises the version only with all members.
        if state.leader == Some(at) && state.members.iter().all(|it| it.runs >= Binary::Previous) {
            next.push(applies(State { is_raised: true, ..state }));
        }
    }
    next
}

fn reachable(first: State, successors: impl Fn(State) -> Vec<State>) -> BTreeSet<State> {
    let (mut seen, mut open) = (BTreeSet::from([first]), vec![first]);
    while let Some(state) = open.pop() {
        open.extend(successors(state).into_iter().filter(|next| seen.insert(*next)));
    }
    seen
}

/// A reachable state that breaks the promise.
fn violation(omit: Option<Omit>) -> Option<State> {
    let states = reachable(State::default(), |state| [restarts(state, omit), steps(state, omit)].concat());
    states.into_iter().find(|state| {
        let current = state.members.iter().filter(|it| it.runs == Binary::Current).count();
        let meets_new_formats = |old: &Member| {
            old.has_new_files
                || old.has_applied_raise
                || current > 0 && are_connected(old.runs, Binary::Current, omit)
        };
        state.has_early_entry
            || state.members.iter().filter(|it| it.runs == Binary::Old).any(meets_new_formats)
            || 2 * current > MEMBERS && !reachable(*state, |it| steps(it, omit)).iter().any(|it| it.is_raised)
    })
}

#[test]
fn a_majority_raises_the_version_before_anything_else() {
    assert_eq!(violation(None), None);
}

#[test]
fn every_rule_is_needed() {
    for rule in [Omit::MarkAtStart, Omit::RejectOldPeer, Omit::AwaitRaise, Omit::RaiseInFence] {
        assert!(violation(Some(rule)).is_some(), "{rule:?}");
    }
}
