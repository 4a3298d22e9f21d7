//! An exhaustive model of `--auto-join`: when a member may found a cluster, and under which id it joins one.
//!
//! Three members start, stop and lose their volumes in every order. Responses are collected one at a time, so
//! each may be outdated when the next one arrives. Any member with data admits a new one, without a quorum:
//! that allows more than the product does.
//!
//! THE RULE. A member founds a cluster only if it is the first of the list and empty, or is named for
//! recovery and has data; and only after two consecutive rounds in which every other member was empty, with
//! the same id in both. Each process draws its own id.
//!
//! INVARIANTS
//! * All volumes with data belong to one cluster.
//! * No member id is ever written to two volumes.

use std::collections::{HashSet, VecDeque};

const MEMBERS: usize = 3;
/// The member that may found a cluster from its data.
const SURVIVOR: usize = 2;
/// Maximum number of stops in one history, with or without the loss of the volume.
const FAULTS_MAX: u8 = 4;

/// A part of the founding rule that a run omits, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    UnreachableAgrees,
    AnyMemberFounds,
    OneRound,
    IdsNotCompared,
    IdFromFlags,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Volume {
    #[default]
    Empty,
    /// The volume has an identity in the given cluster, but no data yet.
    Joining(u8),
    Data(u8),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Member {
    volume: Volume,
    is_up: bool,
    /// Counts the member's restarts, and stands for the random id of its current process.
    process: u8,
    /// One bit for each id that was written to a volume.
    ids_used: u8,
    /// The cluster that has admitted this process; the response is still in flight.
    admitted_by: Option<u8>,
    /// The ids of the members that were empty in the previous round, and so far in this one.
    previous: Option<[Option<u8>; MEMBERS]>,
    round: [Option<u8>; MEMBERS],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct World {
    members: [Member; MEMBERS],
    faults: u8,
    is_id_reused: bool,
}

impl World {
    fn successors(&self, bug: Option<Bug>) -> Vec<World> {
        let mut all = Vec::new();
        let mut step = |change: &dyn Fn(&mut World)| {
            let mut next = *self;
            change(&mut next);
            all.push(next);
        };
        for (n, member) in self.members.iter().enumerate() {
            if !member.is_up {
                step(&|world| world.members[n].is_up = true);
                continue;
            }
            if self.faults < FAULTS_MAX {
                step(&|world| world.stop(n, member.volume));
                step(&|world| world.stop(n, Volume::Empty));
            }
            let may_found = match member.volume {
                Volume::Empty => {
                    member.admitted_by.is_none() && (n == 0 || bug == Some(Bug::AnyMemberFounds))
                }
                Volume::Joining(_) => false,
                Volume::Data(_) => n == SURVIVOR,
            };
            if may_found {
                let mut missing =
                    (0..MEMBERS).filter(|other| *other != n && member.round[*other].is_none()).peekable();
                if missing.peek().is_none() {
                    step(&|world| world.end_round(n, bug));
                }
                missing.for_each(|other| step(&|world| world.query(n, other, bug)));
            }
            if let Some(cluster) = member.admitted_by {
                step(&|world| world.write_identity(n, Volume::Joining(cluster), bug));
            }
            for source in self.members.iter().filter(|source| source.is_up) {
                // The survivor does not serve during its rounds.
                let is_querying = source.previous.is_some() || source.round != [None; MEMBERS];
                match (member.volume, source.volume) {
                    (Volume::Empty, Volume::Data(cluster))
                        if !is_querying && member.admitted_by.is_none() =>
                    {
                        step(&|world| {
                            world.forget_rounds(n);
                            world.members[n].admitted_by = Some(cluster);
                        });
                    }
                    (Volume::Joining(wanted), Volume::Data(cluster)) if !is_querying && wanted == cluster => {
                        step(&|world| world.members[n].volume = Volume::Data(cluster));
                    }
                    _ => {}
                }
            }
        }
        all
    }

    fn stop(&mut self, n: usize, volume: Volume) {
        let Member { process, ids_used, .. } = self.members[n];
        self.members[n] = Member { volume, process: process + 1, ids_used, ..Member::default() };
        self.faults += 1;
    }

    fn query(&mut self, n: usize, other: usize, bug: Option<Bug>) {
        let peer = self.members[other];
        let agrees =
            if peer.is_up { peer.volume == Volume::Empty } else { bug == Some(Bug::UnreachableAgrees) };
        if agrees {
            self.members[n].round[other] = Some(peer.process);
        } else {
            self.forget_rounds(n);
        }
    }

    fn end_round(&mut self, n: usize, bug: Option<Bug>) {
        let Member { previous, round, volume, .. } = self.members[n];
        self.forget_rounds(n);
        let founds = match bug {
            Some(Bug::OneRound) => true,
            Some(Bug::IdsNotCompared) => previous.is_some(),
            _ => previous == Some(round),
        };
        if !founds {
            self.members[n].previous = Some(round);
            return;
        }
        // Reusing the smallest unused cluster number keeps the state space finite.
        let is_used = |cluster: u8| {
            self.members.iter().enumerate().filter(|(other, _)| *other != n).any(|(_, member)| {
                member.admitted_by == Some(cluster)
                    || [Volume::Joining(cluster), Volume::Data(cluster)].contains(&member.volume)
            })
        };
        let cluster = (0..u8::MAX).find(|cluster| !is_used(*cluster)).expect("there are few");
        if volume == Volume::Empty {
            self.write_identity(n, Volume::Data(cluster), bug);
        } else {
            self.members[n].volume = Volume::Data(cluster);
        }
    }

    fn forget_rounds(&mut self, n: usize) {
        (self.members[n].previous, self.members[n].round) = (None, [None; MEMBERS]);
    }

    fn write_identity(&mut self, n: usize, volume: Volume, bug: Option<Bug>) {
        let member = &mut self.members[n];
        let id = if bug == Some(Bug::IdFromFlags) { 1 } else { 1 << member.process };
        self.is_id_reused |= member.ids_used & id != 0;
        (member.volume, member.admitted_by, member.ids_used) = (volume, None, member.ids_used | id);
    }

    /// The cluster of each volume that has data.
    fn data(&self) -> Vec<u8> {
        let cluster =
            |member: &Member| if let Volume::Data(cluster) = member.volume { Some(cluster) } else { None };
        self.members.iter().filter_map(cluster).collect()
    }
}

/// Visits every reachable state. Returns them, or the first invariant that one of them violates.
fn explore(bug: Option<Bug>) -> Result<HashSet<World>, &'static str> {
    let (mut seen, mut open) = (HashSet::from([World::default()]), VecDeque::from([World::default()]));
    while let Some(world) = open.pop_front() {
        if world.is_id_reused {
            return Err("an id on two volumes");
        }
        if world.data().windows(2).any(|pair| pair[0] != pair[1]) {
            return Err("two clusters");
        }
        open.extend(world.successors(bug).into_iter().filter(|next| seen.insert(*next)));
    }
    Ok(seen)
}

#[test]
fn no_history_has_two_clusters_or_reuses_an_id() {
    let states = explore(None).expect("the invariants hold");
    println!("{} states", states.len());
    for faults in 0..=FAULTS_MAX {
        let is_complete = |world: &World| world.faults == faults && world.data().len() == MEMBERS;
        assert!(states.iter().any(is_complete), "a cluster of all members forms after {faults} faults");
    }
}

#[test]
fn every_part_of_the_rule_is_needed() {
    for (bug, want) in [
        (Bug::UnreachableAgrees, "two clusters"),
        (Bug::AnyMemberFounds, "two clusters"),
        (Bug::OneRound, "two clusters"),
        (Bug::IdsNotCompared, "two clusters"),
        (Bug::IdFromFlags, "an id on two volumes"),
    ] {
        assert_eq!(explore(Some(bug)).err(), Some(want), "{bug:?}");
    }
}
