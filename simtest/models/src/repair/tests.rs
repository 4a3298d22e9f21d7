//! Tests that the rules preserve the invariants, and that each rule is needed.

use std::collections::BTreeSet;

use super::Bug;
use super::checker::Violation::{
    self, CommitLost, EntryIdReused, KeeperDiscarded, LastCopyDeleted, ServesDiverged, TwoDiscards,
    TwoLeaders,
};
use super::run::run;
use super::world::Step::{
    self, Append, Campaign, ForgetTail, ForgetVote, Rebuild, RequestVote, Stop, Survey, Tear,
};
use super::world::World;

#[test]
fn rebuilds_keep_votes_commits_and_last_copies() {
    let seeds = tiers::cases(5_000);
    for members in [3, 5] {
        let mut causes = BTreeSet::new();
        for seed in 0..seeds {
            let world = run(seed, members, None)
                .unwrap_or_else(|failure| panic!("seed {seed}, {members} members: {failure:?}"));
            causes.extend(world.checker.rebuilds);
        }
        assert_eq!(
            Vec::from_iter(causes),
            ["corruption", "discard", "discard by promise", "divergence", "unknown reach", "unknown vote"]
        );
    }
}

#[test]
fn every_rule_is_needed() {
    for (bug, members, want) in [
        (Bug::ReachIgnored, 3, CommitLost),
        (Bug::ReachByIndex, 3, CommitLost),
        (Bug::GapIgnored, 3, CommitLost),
        (Bug::MajorityResponds, 3, CommitLost),
        (Bug::MajorityResponds, 3, TwoLeaders),
        (Bug::SurveyBeforeStop, 3, CommitLost),
        (Bug::RunningVotersIgnored, 5, CommitLost),
        (Bug::StoppedVotersIgnored, 3, CommitLost),
        (Bug::UnknownPeersIgnored, 3, CommitLost),
        (Bug::KnownVoteDropped, 3, TwoLeaders),
        (Bug::VotesAgain, 3, TwoLeaders),
        (Bug::ResumesLeadership, 5, EntryIdReused),
        (Bug::DeleteBeforeCopy, 3, LastCopyDeleted),
        (Bug::ConsentWithoutScrub, 3, LastCopyDeleted),
        (Bug::ConsentToSeveral, 5, TwoDiscards),
        (Bug::ConsentBeforeApply, 3, LastCopyDeleted),
        (Bug::DiscardForgetsReach, 3, CommitLost),
        (Bug::PromiseIgnored, 3, KeeperDiscarded),
        (Bug::PromiseForgottenAtRestart, 3, KeeperDiscarded),
        (Bug::PromiseReleasedEarly, 3, KeeperDiscarded),
        (Bug::NoConflictCheck, 3, ServesDiverged),
        (Bug::DivergedFilesDeleted, 3, LastCopyDeleted),
    ] {
        let is_caught = |seed| run(seed, members, Some(bug)).is_err_and(|(found, _)| found == want);
        assert!((0..50_000).any(is_caught), "{bug:?} never leads to {want:?}");
    }
}

#[test]
fn one_round_misses_a_commit_during_the_survey() {
    let script: [&[Step]; 4] = [
        &[Campaign(0), RequestVote(0, 1), RequestVote(0, 2), Append(0, 1), ForgetTail(1, 0)],
        &[Survey(1, 2), Survey(1, 3), Survey(1, 4)],
        &[Append(0, 2), Stop(0), Survey(1, 0)],
        &[Rebuild { member: 1, image: 2, older: 0, tail: 2, omitted: 0 }],
    ];
    assert_needed(Bug::SingleRound, 5, &script, CommitLost);
}

#[test]
fn one_round_misses_an_election_during_the_survey() {
    let script: [&[Step]; 4] = [
        &[Campaign(0), RequestVote(0, 1), ForgetVote(1)],
        &[Survey(1, 2), Survey(1, 3), Survey(1, 4)],
        &[RequestVote(0, 2), Append(0, 2), ForgetVote(0), ForgetTail(0, 0), Survey(1, 0)],
        &[Rebuild { member: 1, image: 2, older: 0, tail: 2, omitted: 0 }],
    ];
    assert_needed(Bug::SingleRound, 5, &script, TwoLeaders);
}

#[test]
fn the_image_of_a_diverged_peer_does_not_void_later_commits() {
    let script: [&[Step]; 3] = [
        &[Campaign(0), RequestVote(0, 1), Append(0, 1), Tear(1)],
        &[Campaign(1), RequestVote(1, 2), Append(1, 2)],
        &[Stop(2), Survey(2, 0), Rebuild { member: 2, image: 0, older: 0, tail: 0, omitted: 0 }],
    ];
    assert_needed(Bug::ImageOverridesReach, 3, &script, CommitLost);
}

/// Asserts that `script` fails with `bug`, and only with it.
fn assert_needed(bug: Bug, members: usize, script: &[&[Step]], want: Violation) {
    for (bug, want) in [(None, Ok(())), (Some(bug), Err(want))] {
        let mut world = World::new(members, bug);
        assert_eq!(script.concat().into_iter().try_for_each(|step| world.step(step)), want, "{bug:?}");
    }
}
