//! An exhaustive model of the switch in place: how the members of a stopped etcd cluster choose the one log
//! that is imported.
//!
//! In each step a member hears from any subset of the others, which covers late starts, partitions and
//! outdated responses. Everything that a member reports is durable, so a crash changes the state only with a
//! planted bug. Once, before the new cluster serves, etcd may run again on a majority and commit an entry.
//!
//! THE RULE
//! * A member votes once, for the newest log of a voter that it hears of, by term and then index. A vote for
//!   a member that has voted passes on to that one's candidate.
//! * A member votes for itself only if that completes a majority of each set of voters that its log may have
//!   in force. It is then chosen.
//! * The others copy from the chosen one. One with a newer log does so only once the new cluster has served.
//! * A member whose log has changed since it voted or copied does not start.
//!
//! INVARIANTS
//! * At most one member is ever chosen.
//! * The new cluster serves only with every entry that etcd has committed.
//! * Unless etcd runs again, every member that starts gets the store, and the cluster serves.

use std::collections::HashSet;

/// A part of the protocol that a run omits, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    LongestLogWins,
    VoteNotDurable,
    ChoiceNotDurable,
    VotesNotPassedOn,
    LearnersCount,
    OnlyLastVoters,
    LateMemberOverrides,
    NewerLogCopiesAtOnce,
    ChangedLogStarts,
}

/// One bit for each member.
type Set = u8;

/// The state of the members' logs when etcd stopped.
struct Cluster {
    /// For each member: the terms of its entries, and the sets of voters from its commit index on.
    logs: &'static [(&'static str, &'static [Set])],
    committed: &'static str,
    /// The members that never start.
    absent: Set,
}

const THREE: &[Set] = &[0b111];
const FIVE: &[Set] = &[0b11111];
const CLUSTERS: [Cluster; 9] = [
    Cluster { logs: &[("11", &[1])], committed: "11", absent: 0 },
    Cluster { logs: &[("1", THREE); 3], committed: "1", absent: 0 },
    Cluster { logs: &[("1", THREE), ("11", THREE), ("111", THREE)], committed: "11", absent: 0 },
    Cluster { logs: &[("1", THREE), ("11", THREE), ("111", THREE)], committed: "11", absent: 0b100 },
    // A deposed leader has the longest log.
    Cluster { logs: &[("1111", THREE), ("12", THREE), ("12", THREE)], committed: "12", absent: 0 },
    Cluster {
        logs: &[("1", FIVE), ("1", FIVE), ("11", FIVE), ("111", FIVE), ("1111", FIVE)],
        committed: "11",
        absent: 0,
    },
    // Two learners, one behind and one ahead.
    Cluster {
        logs: &[("11", THREE), ("111", THREE), ("111", THREE), ("1", THREE), ("1111", THREE)],
        committed: "111",
        absent: 0,
    },
    // Two leaders in turn have each proposed to remove the other.
    Cluster {
        logs: &[("1", &[0b1111]), ("1", &[0b1111]), ("11", &[0b1111, 0b0111]), ("12", &[0b1111, 0b1011])],
        committed: "1",
        absent: 0,
    },
    // A promotion that the learner has not received.
    Cluster {
        logs: &[("11", &[0b1111]), ("11", &[0b111, 0b1111]), ("1", THREE), ("1", THREE)],
        committed: "11",
        absent: 0b100,
    },
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct World {
    votes: [Option<usize>; 5],
    /// The members that were ever chosen.
    chosen: Set,
    /// The members that have the new store.
    stores: Set,
    /// The members on which etcd ran again. `rejected` has those that refuse to start because of it.
    changed: Set,
    rejected: Set,
    has_served: bool,
}

fn members(set: Set) -> impl Iterator<Item = usize> {
    (0..5).filter(move |n| set >> n & 1 == 1)
}

fn is_majority(set: Set, voters: Set) -> bool {
    2 * (set & voters).count_ones() > voters.count_ones()
}

struct Model<'a> {
    cluster: &'a Cluster,
    bug: Option<Bug>,
}

impl Model<'_> {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn present(&self) -> Set {
        ((1 << self.cluster.logs.len()) - 1) & !self.cluster.absent
    }

    fn voters(&self, n: usize) -> Set {
        *self.cluster.logs[n].1.last().expect("one at least")
    }

    fn is_voter(&self, n: usize) -> bool {
        self.voters(n) >> n & 1 == 1
    }

    /// Term and index of the last entry.
    fn last(&self, world: &World, n: usize) -> (Option<char>, usize) {
        let log = if world.changed >> n & 1 == 1 { "99999" } else { self.cluster.logs[n].0 };
        (log.chars().last().filter(|_| !self.has(Bug::LongestLogWins)), log.len())
    }

    fn is_quorum(&self, set: Set, candidate: usize) -> bool {
        match self.bug {
            Some(Bug::LearnersCount) => 2 * set.count_ones() > self.voters(candidate).count_ones(),
            Some(Bug::OnlyLastVoters) => is_majority(set, self.voters(candidate)),
            _ => self.cluster.logs[candidate].1.iter().all(|voters| is_majority(set, *voters)),
        }
    }

    /// The vote of member `n` when it hears from `heard`, which includes itself.
    fn vote(&self, world: &World, n: usize, heard: Set) -> Option<usize> {
        let mut support: Set = 1 << n;
        for _ in 0..if self.has(Bug::VotesNotPassedOn) { 1 } else { 5 } {
            let supports = |m: &usize| world.votes[*m].is_some_and(|to| support >> to & 1 == 1);
            support = members(heard).filter(supports).fold(support, |set, m| set | 1 << m);
        }
        if self.is_voter(n) && self.is_quorum(support, n) {
            return Some(n);
        }
        let best = members(heard).filter(|m| self.is_voter(*m)).max_by_key(|m| (self.last(world, *m), *m))?;
        (best != n && self.last(world, best) >= self.last(world, n) && self.is_quorum(heard, best))
            .then_some(best)
    }

    /// The states that one protocol step can reach from `world`.
    fn steps(&self, world: &World) -> Vec<World> {
        let (mut all, running) = (Vec::new(), self.present() & !world.rejected);
        let source = members(world.chosen).next().filter(|_| world.stores & running != 0);
        for n in members(running & !world.stores) {
            let with_store = World { stores: world.stores | 1 << n, ..*world };
            match world.votes[n] {
                Some(vote) if vote == n => all.push(with_store),
                Some(_) => {}
                None => {
                    let subsets = (0..=running).filter(|set| set & !running == 0 && set >> n & 1 == 1);
                    for vote in subsets.filter_map(|heard| self.vote(world, n, heard)) {
                        let mut next = World { chosen: world.chosen | Set::from(vote == n) << n, ..*world };
                        next.votes[n] = Some(vote);
                        all.push(next);
                    }
                }
            }
            let Some(source) = source else { continue };
            let is_newer = self.last(world, n) > self.last(&self.at_import(world), source);
            if is_newer && self.has(Bug::LateMemberOverrides) {
                all.push(World { chosen: world.chosen | 1 << n, ..with_store });
            } else if !is_newer || world.has_served || self.has(Bug::NewerLogCopiesAtOnce) {
                all.push(with_store);
            }
        }
        if !world.has_served
            && source.is_some_and(|source| is_majority(self.serving(world), self.voters(source)))
        {
            all.push(World { has_served: true, ..*world });
        }
        all
    }

    fn serving(&self, world: &World) -> Set {
        if self.has(Bug::ChangedLogStarts) { world.stores } else { world.stores & !world.rejected }
    }

    /// `world` with the chosen log as it was when it was chosen.
    fn at_import(&self, world: &World) -> World {
        World { changed: world.changed & !world.rejected, ..*world }
    }

    /// The states that a crash or an action of etcd can reach from `world`.
    fn faults(&self, world: &World) -> Vec<World> {
        let mut all = Vec::new();
        for n in members(self.present() & !world.stores) {
            if self.has(if world.votes[n] == Some(n) { Bug::ChoiceNotDurable } else { Bug::VoteNotDurable }) {
                let mut next = *world;
                next.votes[n] = None;
                all.push(next);
            }
        }
        let has_fixed_voters = self.cluster.logs.iter().all(|(_, sets)| **sets == [self.voters(0)]);
        if has_fixed_voters && world.changed == 0 && !world.has_served {
            let voted = members(self.present()).filter(|n| world.votes[*n].is_some());
            let begun = voted.fold(world.stores, |set, n| set | 1 << n);
            let majorities = (0..=self.voters(0)).filter(|set| is_majority(*set, self.voters(0)));
            all.extend(majorities.map(|changed| World { changed, rejected: changed & begun, ..*world }));
        }
        all
    }

    fn has_committed(&self, world: &World, n: usize) -> bool {
        if world.changed == 0 {
            self.cluster.logs[n].0.starts_with(self.cluster.committed)
        } else {
            self.at_import(world).changed >> n & 1 == 1
        }
    }

    /// Visits every reachable state. Returns their number, or the first invariant that one of them violates.
    fn explore(&self) -> Result<usize, &'static str> {
        let (mut seen, mut open) = (HashSet::from([World::default()]), vec![World::default()]);
        while let Some(world) = open.pop() {
            if world.chosen.count_ones() > 1 {
                return Err("chosen twice");
            }
            if world.has_served && !members(world.chosen).all(|n| self.has_committed(&world, n)) {
                return Err("a committed entry is lost");
            }
            let steps = self.steps(&world);
            if steps.is_empty() && world.changed == 0 && !(world.has_served && world.stores == self.present())
            {
                return Err("stuck");
            }
            open.extend(steps.into_iter().chain(self.faults(&world)).filter(|next| seen.insert(*next)));
        }
        Ok(seen.len())
    }
}

#[test]
fn one_log_is_chosen_and_has_all_that_was_committed() {
    for (n, cluster) in CLUSTERS.iter().enumerate() {
        let states = Model { cluster, bug: None }.explore();
        assert!(states.is_ok(), "cluster {n}: {states:?}");
        println!("cluster {n}: {states:?} states");
    }
}

#[test]
fn every_part_of_the_rule_is_needed() {
    let (twice, lost) = ("chosen twice", "a committed entry is lost");
    for (bug, cluster, want) in [
        (Bug::LongestLogWins, 4, &[lost][..]),
        (Bug::VoteNotDurable, 2, &[twice]),
        (Bug::ChoiceNotDurable, 2, &[twice]),
        (Bug::VotesNotPassedOn, 5, &["stuck"]),
        (Bug::LearnersCount, 6, &[twice, lost]),
        (Bug::OnlyLastVoters, 7, &[twice]),
        (Bug::LateMemberOverrides, 2, &[twice]),
        (Bug::NewerLogCopiesAtOnce, 2, &[lost]),
        (Bug::ChangedLogStarts, 2, &[lost]),
    ] {
        let got = Model { cluster: &CLUSTERS[cluster], bug: Some(bug) }.explore();
        assert!(got.is_err_and(|got| want.contains(&got)), "{bug:?}: {got:?}");
    }
}
