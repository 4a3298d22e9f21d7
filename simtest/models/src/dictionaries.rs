//! An exhaustive model of choosing and retiring a compression dictionary (`docs/internals/compression.md`).
//!
//! One dictionary is current, and the home log may supersede it. Two members can lead one other group, and
//! apply the home log at their own pace. Raft is taken as given: logs have only committed entries.
//!
//! Another shard of the leader's member may compress a value early. That frame can wait for any time, also
//! across leader changes, so the model keeps no queue: it offers the evaluator every frame that its member
//! could ever have made. The evaluator reads its applied index, then chooses an encoding. It keeps the frame
//! if that has the same encoding, and otherwise compresses again.
//!
//! INVARIANTS
//! * No cut passes a batch that uses the dictionary once it is retired.
//! * A batch that has seen its writer lose the permission to read the prefix uses no dictionary.
//! * A leader whose flags exclude the key does not compress its value.

use std::collections::BTreeSet;

/// Entries of the group's log at most.
const BATCHES_MAX: usize = 4;
/// The same with a revocation or an exclusion, whose invariants concern a single batch.
const RESTRICTED_BATCHES_MAX: usize = 2;

/// A rule that is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The note retires the dictionary.
    RetiredAtOnce,
    /// A batch names the index that is applied when it is proposed, not before it is compressed.
    SeenAtProposal,
    /// A new leader evaluates before it has applied the cut of its fence.
    FenceNotAwaited,
    /// The evaluator checks whether an early frame has a dictionary, but not which one.
    StaleFrameKept,
    /// The evaluator keeps an early frame of the current dictionary, whether or not the writer may still read
    /// the prefix.
    UnreadableFrameKept,
    /// The evaluator keeps an early frame without checking the exclusions.
    ExcludedFrameKept,
}

/// The invariant that a world breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Violation {
    Retired,
    Unreadable,
    Excluded,
}

/// How a value is stored. An invariant that forbids one variant also forbids the later ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Encoding {
    Uncompressed,
    NoDictionary,
    Successor,
    /// With the dictionary that is current at first.
    Original,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Entry {
    Supersede,
    /// The writer may no longer read the prefix.
    Revoke,
    /// Up to this length of the group's log.
    Cut(usize),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Batch {
    /// Home entries that its leader had applied.
    seen: usize,
    uses_dictionary: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    home: Vec<Entry>,
    group: Vec<Batch>,
    /// Home entries that each member has applied.
    applied: [usize; 2],
    leader: usize,
    /// Length of the group's log with the leader's fence.
    fence: usize,
    /// The member whose flags exclude the key.
    excluding: Option<usize>,
    /// The open batch's `seen`, and the greatest encoding of its values.
    building: Option<(usize, Encoding)>,
}

impl World {
    fn next(&self, bug: Option<Bug>) -> Vec<World> {
        let mut next = Vec::new();
        let mut step = |is_possible: bool, change: &dyn Fn(&mut World)| {
            if is_possible {
                next.push(self.clone());
                change(next.last_mut().expect("it was pushed"));
            }
        };
        let is_restricted = self.excluding.is_some() || self.home.contains(&Entry::Revoke);
        let batches_max = if is_restricted { RESTRICTED_BATCHES_MAX } else { BATCHES_MAX };
        let (applied, has_room) = (self.applied[self.leader], self.group.len() < batches_max);
        let known = &self.home[..applied];
        step(!self.home.contains(&Entry::Supersede), &|world| world.home.push(Entry::Supersede));
        let may_revoke = !self.home.contains(&Entry::Revoke) && self.group.len() <= RESTRICTED_BATCHES_MAX;
        step(may_revoke, &|world| world.home.push(Entry::Revoke));
        step(cut(&self.home) < self.group.len(), &|world| world.home.push(Entry::Cut(self.group.len())));
        // A follower's progress has no effect until it leads, and it can make the same progress then.
        step(applied < self.home.len(), &|world| world.applied[self.leader] += 1);
        step(has_room, &|world| {
            world.group.push(Batch::default());
            (world.leader, world.fence, world.building) = (1 - self.leader, self.group.len() + 1, None);
        });
        let may_evaluate = cut(known) >= self.fence || bug == Some(Bug::FenceNotAwaited);
        step(self.building.is_none() && may_evaluate, &|world| {
            world.building = Some((applied, Encoding::Uncompressed));
        });
        if let Some((seen, greatest)) = self.building {
            // The other shard is not trusted to check permissions or exclusions.
            for early in [Encoding::Uncompressed, Encoding::NoDictionary, Encoding::Original, current(known)]
            {
                let stored = self.evaluate(early, bug);
                step(stored > greatest, &|world| world.building = Some((seen, stored)));
            }
            step(has_room, &|world| {
                let seen = if bug == Some(Bug::SeenAtProposal) { applied } else { seen };
                world.group.push(Batch { seen, uses_dictionary: greatest == Encoding::Original });
                world.building = None;
            });
        }
        next
    }

    /// How the leader stores a value that reaches its evaluator as `early`.
    fn evaluate(&self, early: Encoding, bug: Option<Bug>) -> Encoding {
        let known = &self.home[..self.applied[self.leader]];
        let choose = |is_excluded, may_read| match (is_excluded, may_read) {
            (true, _) => Encoding::Uncompressed,
            (false, false) => Encoding::NoDictionary,
            (false, true) => current(known),
        };
        let (is_excluded, may_read) = (self.excluding == Some(self.leader), !known.contains(&Entry::Revoke));
        let chosen = choose(is_excluded, may_read);
        let is_kept = match bug {
            Some(Bug::StaleFrameKept) => early.min(chosen) > Encoding::NoDictionary,
            Some(Bug::UnreadableFrameKept) => early == choose(is_excluded, true),
            Some(Bug::ExcludedFrameKept) => early == choose(false, may_read),
            _ => early == chosen,
        };
        if is_kept { early } else { chosen }
    }

    fn check_open_batch(&self) -> Result<(), Violation> {
        let Some((seen, greatest)) = self.building else { return Ok(()) };
        if greatest > Encoding::NoDictionary && self.home[..seen].contains(&Entry::Revoke) {
            return Err(Violation::Unreadable);
        }
        if greatest > Encoding::Uncompressed && self.excluding == Some(self.leader) {
            return Err(Violation::Excluded);
        }
        Ok(())
    }

    /// Applies the whole home log. Returns whether the dictionary is retired.
    fn is_retired(&self, bug: Option<Bug>) -> Result<bool, Violation> {
        let (mut superseded_at, mut is_retired) = (usize::MAX, false);
        for (at, entry) in self.home.iter().enumerate() {
            if *entry == Entry::Supersede {
                (superseded_at, is_retired) = (at + 1, bug == Some(Bug::RetiredAtOnce));
            }
            let Entry::Cut(to) = *entry else { continue };
            for batch in &self.group[cut(&self.home[..at])..to] {
                is_retired |= batch.seen >= superseded_at;
                if is_retired && batch.uses_dictionary {
                    return Err(Violation::Retired);
                }
            }
        }
        Ok(is_retired)
    }
}

/// The dictionary that is current after these entries.
fn current(home: &[Entry]) -> Encoding {
    if home.contains(&Entry::Supersede) { Encoding::Successor } else { Encoding::Original }
}

/// Up to where these entries have cut the group's log.
fn cut(home: &[Entry]) -> usize {
    home.iter().map(|entry| if let Entry::Cut(to) = entry { *to } else { 0 }).max().unwrap_or(0)
}

/// The number of worlds in which the dictionary is retired, or one that breaks an invariant.
fn explore(bug: Option<Bug>) -> Result<usize, (Violation, Box<World>)> {
    let mut open = vec![World::default(), World { excluding: Some(1), ..World::default() }];
    let (mut seen, mut retired) = (BTreeSet::new(), 0);
    while let Some(world) = open.pop() {
        let is_retired = world.check_open_batch().and_then(|()| world.is_retired(bug));
        retired += usize::from(is_retired.map_err(|violation| (violation, Box::new(world.clone())))?);
        open.extend(world.next(bug).into_iter().filter(|next| seen.insert(next.clone())));
    }
    Ok(retired)
}

#[test]
fn no_batch_has_a_forbidden_encoding() {
    assert!(explore(None).unwrap() > 1000);
}

#[test]
fn each_rule_is_needed() {
    for (bug, want) in [
        (Bug::RetiredAtOnce, Violation::Retired),
        (Bug::SeenAtProposal, Violation::Retired),
        (Bug::FenceNotAwaited, Violation::Retired),
        (Bug::StaleFrameKept, Violation::Retired),
        (Bug::UnreadableFrameKept, Violation::Unreadable),
        (Bug::ExcludedFrameKept, Violation::Excluded),
    ] {
        assert_eq!(explore(Some(bug)).map_err(|(violation, _)| violation), Err(want), "{bug:?}");
    }
}
