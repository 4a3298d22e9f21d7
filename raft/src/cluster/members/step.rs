//! Computes the next raft configuration change toward the desired member list. It is a pure function, so a
//! new leader resumes an interrupted change.

use std::collections::BTreeSet;

use sorted::VecMap;

use crate::consensus::{Configuration, Progress};
use crate::types::request::Member;

/// Maximum lag, in entries, at which a learner is promoted.
const LACKS_MAX: u64 = 100;

/// A leader's next reconciliation step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Next {
    /// Do nothing until the state changes.
    Rest,
    /// Check again soon: a member is still catching up.
    Wait,
    /// Change to this configuration.
    Reconfigure(Configuration),
    /// The leader itself is being removed: transfer leadership, and the new leader continues.
    HandOver,
}

/// The kind of group, which determines when a departing member may be dropped.
#[derive(Debug, Clone, Copy)]
pub(super) enum Of<'a> {
    /// The home group. It keeps a member that votes in another group until that group has committed the
    /// removal.
    Home {
        /// The members that vote in another group.
        voters_elsewhere: &'a BTreeSet<u64>,
    },
    /// A group other than home. It demotes departing voters, and keeps them as learners while they are in the
    /// home group, since they need its entries to apply cuts.
    Other {
        /// The members of the home group.
        in_home: &'a BTreeSet<u64>,
    },
}

impl Of<'_> {
    fn may_leave(&self, member: u64) -> bool {
        match self {
            Of::Home { voters_elsewhere } => !voters_elsewhere.contains(&member),
            Of::Other { in_home } => !in_home.contains(&member),
        }
    }
}

/// The next step for `leader`, given the committed configuration `now` and the desired members `wanted`.
pub(super) fn next(
    of: Of<'_>,
    leader: u64,
    wanted: &VecMap<u64, Member>,
    now: &Configuration,
    progress: impl Fn(u64) -> Option<Progress>,
) -> Next {
    if wanted.is_empty() {
        // The log has no members yet.
        return Next::Rest;
    }
    let with = |change: &dyn Fn(&mut Configuration)| {
        let mut to = now.clone();
        change(&mut to);
        Next::Reconfigure(to)
    };
    let members = now.members();
    // Catching up takes the longest, so new members are added as learners first.
    if let Some(&new) = wanted.keys().find(|member| !members.contains(member)) {
        return with(&|to| _ = to.learners.insert(new));
    }
    let goes = |member: &&u64| !wanted.contains_key(member);
    if let Some(gone) = now.learners.iter().filter(goes).find(|learner| of.may_leave(**learner)) {
        return with(&|to| _ = to.learners.remove(gone));
    }
    // At least one voter must remain.
    let stays = now.voters.iter().any(|voter| wanted.contains_key(voter));
    if stays {
        let is_home = matches!(of, Of::Home { .. });
        let mut gone = now.voters.iter().filter(|voter| **voter != leader).filter(goes);
        if let Some(gone) = gone.find(|voter| !is_home || of.may_leave(**voter)) {
            return with(&|to| {
                to.voters.remove(gone);
                if !is_home {
                    to.learners.insert(*gone);
                }
            });
        }
        if !wanted.contains_key(&leader) {
            return Next::HandOver;
        }
    }
    let is_to_vote = |learner: &&u64| wanted.get(learner).is_some_and(|member| !member.is_learner);
    let mut waiting = now.learners.iter().filter(is_to_vote).peekable();
    if waiting.peek().is_none() {
        return if members.iter().any(|member| goes(&member)) { Next::Wait } else { Next::Rest };
    }
    let has_log = |member: &&u64| progress(**member).is_some_and(|progress| progress.is_within(LACKS_MAX));
    match waiting.find(has_log) {
        None => Next::Wait,
        Some(ready) => with(&|to| {
            to.learners.remove(ready);
            to.voters.insert(*ready);
        }),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn wanted(voters: &[u64], learners: &[u64]) -> VecMap<u64, Member> {
        let member = |is_learner| move |&id: &u64| (id, Member { id, is_learner, ..Member::default() });
        voters.iter().map(member(false)).chain(learners.iter().map(member(true))).collect()
    }

    fn configuration(voters: &[u64], learners: &[u64]) -> Configuration {
        Configuration {
            voters: voters.iter().copied().collect(),
            learners: learners.iter().copied().collect(),
        }
    }

    const ALONE: Of<'_> = Of::Home { voters_elsewhere: &BTreeSet::new() };

    fn there(has: u64) -> Option<Progress> {
        Some(Progress { has, last: 1_000, is_active: true })
    }

    #[test]
    fn one_step_after_the_other() {
        let to = |voters: &[u64], learners: &[u64]| Next::Reconfigure(configuration(voters, learners));
        for (members, now, has, want, why) in [
            (wanted(&[], &[]), configuration(&[1], &[]), 0, Next::Rest, "nobody is named yet"),
            (wanted(&[1], &[]), configuration(&[1], &[]), 0, Next::Rest, "all is well"),
            (wanted(&[1, 2], &[]), configuration(&[1], &[]), 0, to(&[1], &[2]), "a new voter learns first"),
            (wanted(&[1, 2], &[]), configuration(&[1], &[2]), 899, Next::Wait, "it lacks the log"),
            (wanted(&[1, 2], &[]), configuration(&[1], &[2]), 900, to(&[1, 2], &[]), "it has it"),
            (wanted(&[1], &[2]), configuration(&[1], &[2]), 1_000, Next::Rest, "a learner stays one"),
            (wanted(&[1], &[]), configuration(&[1], &[2]), 0, to(&[1], &[]), "a learner goes"),
            (wanted(&[1, 3], &[]), configuration(&[1, 2, 3], &[]), 0, to(&[1, 3], &[]), "a voter goes"),
            (wanted(&[2, 3], &[]), configuration(&[1, 2, 3], &[]), 0, Next::HandOver, "the leader goes"),
            (wanted(&[3], &[]), configuration(&[1, 2, 3], &[]), 0, to(&[1, 3], &[]), "the leader goes last"),
            (wanted(&[2], &[]), configuration(&[1], &[2]), 0, Next::Wait, "nobody else could decide yet"),
            (wanted(&[2], &[]), configuration(&[1], &[2]), 950, to(&[1, 2], &[]), "now somebody can"),
            (
                wanted(&[1, 2, 4], &[]),
                configuration(&[1, 2, 3], &[4]),
                0,
                to(&[1, 2], &[4]),
                "one is replaced",
            ),
        ] {
            assert_eq!(next(ALONE, 1, &members, &now, |_| there(has)), want, "{why}");
        }
        let silent = |_| Some(Progress { has: 1_000, last: 1_000, is_active: false });
        assert_eq!(next(ALONE, 1, &wanted(&[1, 2], &[]), &configuration(&[1], &[2]), silent), Next::Wait);
    }

    #[test]
    fn who_goes_keeps_the_logs_until_nobody_needs_its_vote() {
        let to = |voters: &[u64], learners: &[u64]| Next::Reconfigure(configuration(voters, learners));
        let (three, none) = (BTreeSet::from([3]), BTreeSet::new());
        let (home, other) =
            (|voters_elsewhere| Of::Home { voters_elsewhere }, |in_home| Of::Other { in_home });
        for (of, now, want, why) in [
            (home(&three), configuration(&[1, 2, 3], &[]), Next::Wait, "another group needs its vote"),
            (other(&three), configuration(&[1, 2, 3], &[]), to(&[1, 2], &[3]), "it votes there no more"),
            (other(&three), configuration(&[1, 2], &[3]), Next::Wait, "it needs the log"),
            (home(&none), configuration(&[1, 2, 3], &[]), to(&[1, 2], &[]), "it leaves the home group"),
            (other(&none), configuration(&[1, 2], &[3]), to(&[1, 2], &[]), "then the other"),
            (other(&none), configuration(&[1, 2], &[]), Next::Rest, "it has gone"),
        ] {
            assert_eq!(next(of, 1, &wanted(&[1, 2], &[]), &now, |_| there(1_000)), want, "{why}");
        }
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn any_membership_becomes_the_wanted_one_by_safe_steps(
            voters in proptest::collection::btree_set(1u64..8, 1..5),
            learners in proptest::collection::btree_set(1u64..8, 0..3),
            members in proptest::collection::btree_map(1u64..8, any::<bool>(), 1..6),
        ) {
            // Learners never become of voters.
            let is_learner = |id: u64, learns: bool| learns && !voters.contains(&id);
            let members: VecMap<u64, Member> = members.into_iter()
                .map(|(id, learns)| (id, Member { id, is_learner: is_learner(id, learns), ..Member::default() }))
                .collect();
            let voting: BTreeSet<u64> = members.values().filter(|member| !member.is_learner).map(|member| member.id).collect();
            prop_assume!(!voting.is_empty());
            let learners = learners.difference(&voters).copied().collect();
            let mut now = Configuration { voters: voters.clone(), learners };
            let mut leader = *now.voters.first().expect("one at least");
            for _ in 0..40 {
                match next(ALONE, leader, &members, &now, |_| there(1_000)) {
                    Next::Rest => {
                        prop_assert_eq!(&now.voters, &voting);
                        prop_assert_eq!(now.members(), members.keys().copied().collect::<BTreeSet<u64>>());
                        return Ok(());
                    }
                    Next::Wait => prop_assert!(false, "everybody has the log"),
                    Next::HandOver => {
                        leader = *now.voters.iter().find(|voter| members.contains_key(voter)).expect("somebody stays");
                    }
                    Next::Reconfigure(to) => {
                        prop_assert!(!to.voters.is_empty());
                        prop_assert!(to.voters.symmetric_difference(&now.voters).count() <= 1, "{:?} to {:?}", now, to);
                        prop_assert!(to.voters.contains(&leader), "a leader takes itself out");
                        now = to;
                    }
                }
            }
            prop_assert!(false, "it never ends: {:?}", now);
        }
    }
}
