//! Finds a key's HOLDER: the replica set that stores it at a given revision. Reads, watches, apply and replay
//! all use this lookup.
//!
//! The holder is the set of the group that owns the key, unless the key has moved since. All results are
//! valid from the compaction revision on. The watch event of revision R is stored by the holder at R − 1.
//! That holder is known even if R is the compaction revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use engine::KeyRange;
use engine::log::GroupId;
use sorted::VecMap;

use super::{Moved, Sets};
use crate::state::groups::{Ranges, meet};
use crate::state::home::HomeState;
use crate::types::sets::SetId;

/// A snapshot of the assignment of keys, groups and members to replica sets.
#[derive(Debug, Clone)]
pub struct Placement {
    /// This member's set.
    pub own_set: SetId,
    pub sets: Sets,
    pub ranges: Ranges,
    /// The members of each set, by id. Standbys are left out, so that no request is sent to them.
    members: VecMap<SetId, Vec<u64>>,
}

impl Placement {
    pub fn of(state: &HomeState) -> Placement {
        let mut members = VecMap::<SetId, Vec<u64>>::new();
        for (member, _) in state.members.iter().filter(|(_, member)| !member.is_standby()) {
            members.entry(state.sets.of_member(*member)).or_default().push(*member);
        }
        Placement { own_set: state.own_set, sets: state.sets.clone(), ranges: state.ranges.clone(), members }
    }

    pub fn members(&self, set: SetId) -> &[u64] {
        self.members.get(&set).map_or(&[], Vec::as_slice)
    }

    /// Whether a group is in this member's set.
    pub fn is_own(&self, group: GroupId) -> bool {
        self.sets.of_group(group) == self.own_set
    }

    pub fn holder(&self, key: &[u8], revision: i64) -> SetId {
        self.sets.holder(&self.ranges, key, revision)
    }

    /// The sets that have held any of `keys` at `revision` or later. Together they have all later changes.
    pub fn holders_since(&self, keys: &KeyRange, revision: i64) -> BTreeSet<SetId> {
        let now = self.ranges.parts(keys).into_iter().map(|(_, group)| self.sets.of_group(group));
        let moves = self.sets.moved_after(revision).filter(|moved| meet(&moved.keys, keys));
        now.chain(moves.map(|moved| moved.from)).collect()
    }

    /// Splits `keys` by the replica set that holds them at `revision`, in key order. Adjacent parts have
    /// different holders.
    pub fn holders(&self, keys: &KeyRange, revision: i64) -> Vec<(KeyRange, SetId)> {
        if keys.is_empty() {
            return Vec::new();
        }
        let owners = self.ranges.parts(keys).into_iter();
        let mut starts = BTreeMap::<Bytes, SetId>::new();
        starts.extend(owners.map(|(part, group)| (part.start, self.sets.of_group(group))));
        // Undoes the later moves, the newest first.
        for moved in self.sets.moved_after(revision).rev() {
            let start = keys.start.clone().max(moved.keys.start.clone());
            if !keys.contains(&start) || !moved.keys.contains(&start) {
                continue;
            }
            if let Some(end) = moved.keys.end.as_ref().filter(|end| keys.contains(end)) {
                let holder =
                    *starts.range(..=end.clone()).next_back().expect("the first part starts before").1;
                starts.insert(end.clone(), holder);
            }
            let inside =
                starts.range_mut(start.clone()..).take_while(|(start, _)| moved.keys.contains(start));
            inside.for_each(|(_, holder)| *holder = moved.from);
            starts.insert(start, moved.from);
        }
        let mut parts: Vec<(KeyRange, SetId)> = Vec::new();
        for (start, holder) in starts {
            match parts.last_mut() {
                Some((_, last)) if *last == holder => continue,
                Some((last, _)) => last.end = Some(start.clone()),
                None => {}
            }
            parts.push((KeyRange { start, end: keys.end.clone() }, holder));
        }
        parts
    }
}

impl Sets {
    pub fn holder(&self, ranges: &Ranges, key: &[u8], revision: i64) -> SetId {
        let next_move = self.moved_after(revision).find(|moved| moved.keys.contains(key));
        next_move.map_or_else(|| self.of_group(ranges.owner(key)), |moved| moved.from)
    }

    /// Whether the keys that `set` holds at `revision` are unaffected by the moves after placement epoch
    /// `epoch`.
    pub(crate) fn is_unchanged(&self, set: SetId, revision: i64, epoch: u32) -> bool {
        let changes = |moved: &Moved| moved.revision <= revision && (moved.from == set || moved.to == set);
        !self.moved.iter().rev().take_while(|moved| moved.epoch > epoch).any(changes)
    }

    /// The moves that take effect above `revision`, oldest first.
    pub(crate) fn moved_after(&self, revision: i64) -> impl DoubleEndedIterator<Item = &Moved> {
        self.moved.range(self.moved.partition_point(|moved| moved.revision <= revision)..)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    #[test]
    fn holders_agree_with_a_record_of_each_key() {
        let key = |number: u8| Bytes::copy_from_slice(&[number]);
        for seed in 0..50 {
            let mut random = SmallRng::seed_from_u64(seed);
            let mut state = HomeState::default();
            state.sets.groups.extend([(1, 1), (2, 2)]);
            // The holders of keys 0 to 15, for each revision.
            let mut record = vec![[0; 16]];
            for revision in 1..10 {
                let mut now = record[record.len() - 1];
                for _ in 0..random.random_range(0..3) {
                    let (first, to) = (random.random_range(0..16), random.random_range(0..3));
                    let from = now[first];
                    let run = now[first..].iter().take_while(|holder| **holder == from).count();
                    let end = first + random.random_range(1..=run);
                    let keys = KeyRange { start: key(first as u8), end: (end < 16).then(|| key(end as u8)) };
                    now[first..end].fill(to);
                    state.ranges.assign(&keys, to);
                    state.sets.moved.push_back(Moved { keys, from, to, revision, epoch: 0 });
                }
                record.push(now);
            }
            let placement = Placement::of(&state);
            for (revision, want) in (0..).zip(&record) {
                let (first, end) = (random.random_range(0..8), random.random_range(8..16));
                let parts = placement.holders(&KeyRange { start: key(first), end: Some(key(end)) }, revision);
                assert!(parts.windows(2).all(|pair| pair[0].1 != pair[1].1), "seed {seed}: {parts:?}");
                for number in 0..16 {
                    let want = want[usize::from(number)];
                    assert_eq!(placement.holder(&key(number), revision), want, "seed {seed}");
                    let found: Vec<_> = parts
                        .iter()
                        .filter(|part| part.0.contains(&key(number)))
                        .map(|part| part.1)
                        .collect();
                    assert_eq!(
                        found,
                        Vec::from_iter((first..end).contains(&number).then_some(want)),
                        "seed {seed}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_later_move_at_the_same_revision_invalidates_a_read() {
        let moved = |from, to, revision, epoch| Moved { keys: KeyRange::all(), from, to, revision, epoch };
        let sets = Sets { epoch: 5, moved: [moved(0, 1, 7, 4), moved(1, 2, 9, 5)].into(), ..Sets::default() };
        for (set, revision, epoch, want, why) in [
            (1, 9, 5, true, "no later move"),
            (1, 9, 4, false, "it has released keys at that revision"),
            (2, 9, 4, false, "it has adopted keys at that revision"),
            (0, 9, 4, true, "the move concerns other sets"),
            (1, 8, 4, true, "the move is above the revision"),
        ] {
            assert_eq!(sets.is_unchanged(set, revision, epoch), want, "{why}");
        }
    }
}
