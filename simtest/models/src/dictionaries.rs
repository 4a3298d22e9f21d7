//! An exhaustive model of retiring a compression dictionary (`docs/internals/compression.md`).
//!
//! One dictionary is current, and the home log may supersede it. Two members can lead one other group, and apply the home log at their own
//! pace. Raft is taken as given: logs have only committed entries. The promise: no cut passes a batch that uses the dictionary once it is retired.

use std::collections::BTreeSet;

/// Entries of the group's log at most.
const BATCHES_MAX: usize = 4;

/// A rule that is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The note retires the dictionary.
    RetiredAtOnce,
    /// A batch names the index that is applied when it is proposed, not before it is compressed.
    SeenAtProposal,
    /// A new leader evaluates before it has applied the cut of its fence.
    FenceNotAwaited,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Entry {
    Supersede,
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
    building: Option<Batch>,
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
        let (applied, has_room) = (self.applied[self.leader], self.group.len() < BATCHES_MAX);
        let known = &self.home[..applied];
        step(!self.home.contains(&Entry::Supersede), &|world| world.home.push(Entry::Supersede));
        step(cut(&self.home) < self.group.len(), &|world| world.home.push(Entry::Cut(self.group.len())));
        for member in 0..2 {
            step(self.applied[member] < self.home.len(), &|world| world.applied[member] += 1);
        }
        step(has_room, &|world| {
            world.group.push(Batch::default());
            (world.leader, world.fence, world.building) = (1 - self.leader, self.group.len() + 1, None);
        });
        let may_evaluate = cut(known) >= self.fence || bug == Some(Bug::FenceNotAwaited);
        step(self.building.is_none() && may_evaluate, &|world| {
            world.building = Some(Batch { seen: applied, uses_dictionary: false });
        });
        if let Some(batch) = self.building {
            step(!known.contains(&Entry::Supersede), &|world| {
                world.building = Some(Batch { uses_dictionary: true, ..batch });
            });
            step(has_room, &|world| {
                let seen = if bug == Some(Bug::SeenAtProposal) { applied } else { batch.seen };
                world.group.push(Batch { seen, ..batch });
                world.building = None;
            });
        }
        next
    }

    /// Applies the whole home log. Returns whether the dictionary is retired; `None` if the promise is broken.
    fn is_retired(&self, bug: Option<Bug>) -> Option<bool> {
        let (mut superseded_at, mut is_retired) = (usize::MAX, false);
        for (at, entry) in self.home.iter().enumerate() {
            let Entry::Cut(to) = *entry else {
                (superseded_at, is_retired) = (at + 1, bug == Some(Bug::RetiredAtOnce));
                continue;
            };
            for batch in &self.group[cut(&self.home[..at])..to] {
                is_retired |= batch.seen >= superseded_at;
                if is_retired && batch.uses_dictionary {
                    return None;
                }
            }
        }
        Some(is_retired)
    }
}

/// Up to where these entries have cut the group's log.
fn cut(home: &[Entry]) -> usize {
    home.iter().map(|entry| if let Entry::Cut(to) = entry { *to } else { 0 }).max().unwrap_or(0)
}

/// The number of worlds in which the dictionary is retired, or one that breaks the promise.
fn explore(bug: Option<Bug>) -> Result<usize, Box<World>> {
    let (mut seen, mut open, mut retired) = (BTreeSet::new(), vec![World::default()], 0);
    while let Some(world) = open.pop() {
        retired += usize::from(world.is_retired(bug).ok_or_else(|| world.clone())?);
        open.extend(world.next(bug).into_iter().filter(|next| seen.insert(next.clone())));
    }
    Ok(retired)
}

#[test]
fn no_batch_uses_a_retired_dictionary() {
    assert!(explore(None).unwrap() > 1000);
}

#[test]
fn each_rule_is_needed() {
    for bug in [Bug::RetiredAtOnce, Bug::SeenAtProposal, Bug::FenceNotAwaited] {
        assert!(explore(Some(bug)).is_err(), "{bug:?}");
    }
}
