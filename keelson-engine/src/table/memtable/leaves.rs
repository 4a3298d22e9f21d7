//! Implements the memtable's ordered tree. Branches contain leaves, and a leaf contains up to 128 keys with
//! their versions.
//!
//! INVARIANTS
//! * Keys ascend over all leaves; no leaf and no branch is empty.
//! * The versions of a key ascend by revision.
//! * A leaf's weight totals (see `totals`) are the sums over its keys, and a branch's are the sums over its
//!   leaves.
//! * No version in a leaf is above its `newest`.

use std::hint::black_box;

use bytes::Bytes;
use smallvec::SmallVec;

use super::node::{ITEMS_MAX, Keyed, Node};
use super::totals::Totals;
use crate::table::key::{Key, head};
use crate::table::{KeyRange, Version};

/// Maximum number of a key's versions that a leaf split examines. A key that is constantly created and deleted may be part of every split,
/// so beyond this limit its leaf discards its key counts for past revisions instead.
const VERSIONS_MAX: usize = if cfg!(test) { 2 } else { 256 };

/// Number of keys for one [`Leaves::prefetch`]. Their leaves fit into the CPU's first-level cache.
pub(super) const PREFETCHED_KEYS: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Leaves {
    branches: Vec<Branch>,
}

#[derive(Debug)]
struct Branch {
    leaves: Node<Leaf>,
    totals: Totals,
}

/// A leaf of the memtable's tree, which holds adjacent keys. Slots are boxed, so that an insert in the middle shifts only pointers.
#[derive(Debug)]
struct Leaf {
    slots: Node<Box<Slot>>,
    totals: Totals,
    /// The highest main revision of any version in the leaf.
    newest: i64,
}

/// A key with its versions.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) key: Key,
    /// The key's versions, ascending by revision; never empty.
    pub(super) versions: SmallVec<[Version; 1]>,
    /// Sum of the versions' weights: +1 per creation, −1 per deletion.
    weight: i32,
    /// Highest revision that created or deleted the key (a nonzero weight); 0 if there is none.
    newest_weight: i64,
}

impl Keyed for Leaf {
    fn key(&self) -> &[u8] {
        self.slots.first()
    }
}

impl Keyed for Box<Slot> {
    fn key(&self) -> &[u8] {
        &self.key
    }
}

impl Leaves {
    /// Inserts a version, and returns whether the key is new.
    ///
    /// # Panics
    /// If the version's revision is below that of the key's newest one.
    pub(super) fn insert(&mut self, key: &[u8], version: Version) -> bool {
        if self.branches.is_empty() {
            self.branches.push(Branch::new(Node::new(vec![Leaf::new(vec![Slot::new(key, version)])])));
            return true;
        }
        let at = self.branch_of(key);
        let is_last = at + 1 == self.branches.len();
        let Branch { leaves: branch, totals } = &mut self.branches[at];
        totals.add(version.main, version.weight.into());
        let below = branch.holder(key);
        let is_last = is_last && below + 1 == branch.items().len();
        let leaf = branch.item_mut(below);
        let position = match leaf.slots.search(key) {
            Ok(position) => {
                leaf.push(position, version);
                return false;
            }
            Err(position) => position,
        };
        let next = leaf.insert(position, Slot::new(key, version), is_last);
        if position == 0 {
            branch.lower_first();
        }
        if let Some(next) = next {
            branch.insert(below + 1, next);
            if branch.items().len() > ITEMS_MAX {
                let upper = branch.split_off(ITEMS_MAX / 2);
                *totals = Branch::totals(branch);
                self.branches.insert(at + 1, Branch::new(upper));
            }
        }
        true
    }

    /// Loads the memory that inserting `keys` will touch into the CPU's cache, unless the tree is small or the keys are adjacent.
    ///
    /// An insert follows up to five pointers, and each misses the cache. Here each step is taken for all keys before the next, so that
    /// their misses overlap.
    pub(super) fn prefetch<'k>(&self, keys: impl DoubleEndedIterator<Item = &'k [u8]> + Clone) {
        if self.branches.len() < 2 {
            return;
        }
        let mut ends = keys.clone().map(|key| std::ptr::from_ref(self.leaf_of(key)));
        if ends.next().zip(ends.next_back()).is_none_or(|(first, last)| first == last) {
            return;
        }
        let leaves: SmallVec<[_; PREFETCHED_KEYS]> = keys.map(|key| (self.leaf_of(key), key)).collect();
        leaves.iter().for_each(|(leaf, _)| _ = black_box((leaf.newest, leaf.slots.items().len())));
        for (leaf, _) in &leaves {
            leaf.slots.prefetch_heads();
            leaf.totals.prefetch();
        }
        let slots: SmallVec<[_; PREFETCHED_KEYS]> =
            leaves.iter().filter_map(|(leaf, key)| leaf.slots.prefetch_items(key)).collect();
        slots.iter().for_each(|slot| _ = black_box((slot.key.len(), slot.versions.len(), slot.weight)));
        slots.iter().for_each(|slot| _ = black_box((slot.key.first().copied(), slot.newest())));
    }

    pub(super) fn slot(&self, key: &[u8]) -> Option<&Slot> {
        let branch = &self.branches.get(self.branch_of(key))?.leaves;
        let slots = &branch.items()[branch.holder(key)].slots;
        slots.search(key).ok().map(|position| &*slots.items()[position])
    }

    /// The net change in the key count of `range` (the sum of weights) from the versions at or below revision `main`. `range` must not be
    /// empty.
    pub(super) fn weight(&self, range: &KeyRange, main: i64) -> i64 {
        // The branch that contains a bound, and the weight before the bound within that branch.
        let bound = |key: &[u8]| {
            let at = self.branch_of(key);
            (at, self.branches.get(at).map_or(0, |branch| branch.weight_below(key, main)))
        };
        let (from, before_start) = bound(&range.start);
        let (to, before_end) = range.end.as_deref().map_or((self.branches.len(), 0), bound);
        let whole: i64 = self.branches[from..to].iter().map(|branch| branch.weight_at(main)).sum();
        whole - before_start + before_end
    }

    /// Whether `range` has a version with a revision in `from..=to`, ignoring transfers between stores. Skips leaves whose versions are all
    /// older than `from`.
    pub(super) fn has_changed(&self, range: &KeyRange, (from, to): (i64, i64)) -> bool {
        self.slots_since(&range.start, range, from).any(|slot| {
            let mut newer = slot.versions.iter().rev().take_while(|version| version.main >= from);
            slot.newest() >= from
                && range.contains(&slot.key)
                && newer.any(|version| version.main <= to && !version.is_transfer())
        })
    }

    /// A key that splits `range` about evenly: the first key of its middle branch, or of its middle leaf if the range lies within one
    /// branch.
    pub(super) fn middle(&self, range: &KeyRange) -> Option<Bytes> {
        range.middle(&self.branches, |branch| branch.leaves.first()).or_else(|| {
            let branch = self.branches.get(self.branch_of(&range.start))?;
            range.middle(branch.leaves.items(), Leaf::key)
        })
    }

    /// Slots with a key at or above `start`, ascending.
    pub(super) fn slots_from(&self, start: &[u8]) -> impl Iterator<Item = &Slot> + Clone {
        let mut leaves = self.leaves_from(start);
        let first = leaves.next().map(|leaf| &leaf.slots.items()[leaf.slots.position(start)..]);
        first.into_iter().chain(leaves.map(|leaf| leaf.slots.items())).flatten().map(|slot| &**slot)
    }

    /// As [`Leaves::slots_from`], but skips the leaves that are past `range`, or have no version at or above revision `main`.
    pub(super) fn slots_since<'a>(
        &'a self,
        start: &'a [u8],
        range: &'a KeyRange,
        main: i64,
    ) -> impl Iterator<Item = &'a Slot> + Clone {
        let leaves = self.leaves_from(start).take_while(|leaf| !range.is_past(leaf.key()));
        leaves.filter(move |leaf| leaf.newest >= main).flat_map(move |leaf| {
            let first = if leaf.key() < start { leaf.slots.position(start) } else { 0 };
            leaf.slots.items()[first..].iter().map(|slot| &**slot)
        })
    }

    /// Slots with a key below `end`, descending.
    pub(super) fn slots_before(&self, end: Option<&[u8]>) -> impl Iterator<Item = &Slot> {
        let branches = match end {
            None => &self.branches[..],
            Some(end) => {
                &self.branches[..self.branches.partition_point(|branch| branch.leaves.first() < end)]
            }
        };
        let (mut leaves_skipped, mut slots_skipped) = (0, 0);
        if let (Some(end), Some(Branch { leaves: branch, .. })) = (end, branches.last()) {
            let leaves = branch.position(end);
            leaves_skipped = branch.items().len() - leaves;
            let slots = &branch.items()[leaves - 1].slots;
            slots_skipped = slots.items().len() - slots.position(end);
        }
        let leaves =
            branches.iter().rev().flat_map(|branch| branch.leaves.items().iter().rev()).skip(leaves_skipped);
        leaves.flat_map(|leaf| leaf.slots.items().iter().rev()).skip(slots_skipped).map(|slot| &**slot)
    }

    /// The leaf that would contain `start`, and all later leaves.
    fn leaves_from(&self, start: &[u8]) -> impl Iterator<Item = &Leaf> + Clone {
        let at = self.branch_of(start);
        let skip = self.branches.get(at).map_or(0, |branch| branch.leaves.holder(start));
        self.branches[at..].iter().flat_map(|branch| branch.leaves.items()).skip(skip)
    }

    /// The leaf that would contain `key`. The tree must not be empty.
    fn leaf_of(&self, key: &[u8]) -> &Leaf {
        let branch = &self.branches[self.branch_of(key)].leaves;
        &branch.items()[branch.holder(key)]
    }

    /// The branch that would contain `key`.
    fn branch_of(&self, key: &[u8]) -> usize {
        let key = (head(key), key);
        let later = self.branches.get(1..).unwrap_or_default();
        later.partition_point(|branch| (head(branch.leaves.first()), branch.leaves.first()) <= key)
    }
}

impl Branch {
    fn new(leaves: Node<Leaf>) -> Self {
        Branch { totals: Branch::totals(&leaves), leaves }
    }

    fn totals(leaves: &Node<Leaf>) -> Totals {
        Totals::joined(leaves.items().iter().map(|leaf| &leaf.totals))
    }

    fn weight_at(&self, main: i64) -> i64 {
        self.totals
            .at(main)
            .unwrap_or_else(|| self.leaves.items().iter().map(|leaf| leaf.weight_at(main)).sum())
    }

    /// The net change in key count (the sum of weights) from the branch's versions with a key below `key` and a revision at or below
    /// `main`.
    fn weight_below(&self, key: &[u8], main: i64) -> i64 {
        let (before, from) = self.leaves.items().split_at(self.leaves.holder(key));
        let slots = &from[0].slots;
        let slots = slots.items()[..slots.position(key)].iter().map(|slot| slot.weight_at(main));
        before.iter().map(|leaf| leaf.weight_at(main)).chain(slots).sum()
    }
}

impl Leaf {
    #[allow(clippy::vec_box, reason = "see the type")]
    fn new(slots: Vec<Box<Slot>>) -> Self {
        let (mut weights, mut known_from) = (Vec::with_capacity(slots.len()), 0);
        for slot in &slots {
            let weighing = slot.versions.partition_point(|version| version.main <= slot.newest_weight);
            if weighing > VERSIONS_MAX {
                weights.push((slot.newest_weight, slot.weight.into()));
                known_from = slot.newest_weight.max(known_from);
            } else {
                let versions = slot.versions[..weighing].iter();
                weights.extend(versions.map(|version| (version.main, version.weight.into())));
            }
        }
        let totals = Totals::of(weights, known_from);
        let newest = slots.iter().map(|slot| slot.newest()).fold(i64::MIN, i64::max);
        Leaf { slots: Node::new(slots), totals, newest }
    }

    /// Inserts a slot. If the leaf overflows, returns a new leaf to place after it.
    fn insert(&mut self, position: usize, slot: Box<Slot>, is_last: bool) -> Option<Leaf> {
        let len = self.slots.items().len();
        if len == ITEMS_MAX && is_last && position == len {
            // Ascending inserts are common. Starting a new leaf keeps this one full, where a split would leave it half empty.
            return Some(Leaf::new(vec![slot]));
        }
        self.totals.add(slot.newest_weight, slot.weight.into());
        self.newest = self.newest.max(slot.newest());
        self.slots.insert(position, slot);
        if len < ITEMS_MAX {
            return None;
        }
        let mut lower = self.slots.take();
        // The slots are scattered in memory. Their cache misses overlap in this loop.
        black_box(
            lower
                .iter()
                .fold(0, |sum, slot| sum ^ slot.newest() ^ slot.newest_weight ^ slot.key.len() as i64),
        );
        let upper = lower.split_off(ITEMS_MAX / 2);
        *self = Leaf::new(lower);
        Some(Leaf::new(upper))
    }

    /// Adds a version to the slot at `position`.
    fn push(&mut self, position: usize, version: Version) {
        self.totals.add(version.main, version.weight.into());
        self.newest = self.newest.max(version.main);
        self.slots.item_mut(position).push(version);
    }

    fn weight_at(&self, main: i64) -> i64 {
        self.totals
            .at(main)
            .unwrap_or_else(|| self.slots.items().iter().map(|slot| slot.weight_at(main)).sum())
    }
}

impl Slot {
    fn new(key: &[u8], version: Version) -> Box<Self> {
        let newest_weight = if version.weight == 0 { 0 } else { version.main };
        let weight = version.weight;
        let mut versions = SmallVec::new();
        versions.push(version);
        Box::new(Slot { key: Key::from_slice(key), versions, weight, newest_weight })
    }

    fn push(&mut self, version: Version) {
        self.weight += version.weight;
        if version.weight != 0 {
            self.newest_weight = version.main;
        }
        let newest = self.versions.last_mut().expect("a slot has versions");
        assert!(
            newest.revision() <= version.revision(),
            "a write at {:?} after one at {:?} of the same key",
            version.revision(),
            newest.revision()
        );
        if newest.revision() == version.revision() {
            *newest = Version { weight: newest.weight + version.weight, ..version };
        } else {
            self.versions.push(version);
        }
    }

    fn newest(&self) -> i64 {
        self.versions.last().expect("a slot has versions").main
    }

    /// The newest version at or below `main`.
    pub(super) fn at(&self, main: i64) -> Option<&Version> {
        let newest = self.versions.last()?;
        if newest.main <= main {
            return Some(newest);
        }
        let upto = self.versions.partition_point(|version| version.main <= main);
        self.versions[..upto].last()
    }

    fn weight_at(&self, main: i64) -> i64 {
        if self.newest_weight <= main {
            return i64::from(self.weight);
        }
        let older = self.versions.iter().take_while(|version| version.main <= main);
        older.map(|version| i64::from(version.weight)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    /// Keys that begin alike for more and for less than eight bytes, end in zeros, or begin another one.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let byte = proptest::sample::select(vec![0u8, 1, b'a', 255]);
        let parts = proptest::sample::select(vec!["", "/registry/", "/registry/pods/"]);
        (parts, proptest::collection::vec(byte, 0..12))
            .prop_map(|(part, rest)| [part.as_bytes(), &rest].concat())
    }

    proptest! {
        #![proptest_config(tiers::proptest(64))]
        #[test]
        fn keys_are_in_order_and_found(keys in proptest::collection::vec(key(), 1..1000), others in proptest::collection::vec(key(), 50)) {
            let (mut leaves, mut model) = (Leaves::default(), BTreeSet::new());
            for (main, key) in (1..).zip(&keys) {
                let version = Version { main, sub: 0, origin: None, create: main, version: 1, lease: 0, weight: 1, value: None };
                prop_assert_eq!(leaves.insert(key, version), model.insert(key.clone()));
            }
            prop_assert!(leaves.slots_from(b"").map(|slot| &slot.key[..]).eq(model.iter().map(|key| &key[..])));
            for key in keys.iter().chain(&others) {
                prop_assert_eq!(leaves.slot(key).map(|slot| &slot.key[..]), model.get(key).map(|key| &key[..]));
                let from = model.range(key.clone()..).map(|key| &key[..]);
                prop_assert!(leaves.slots_from(key).map(|slot| &slot.key[..]).eq(from));
                let before = model.range(..key.clone()).rev().map(|key| &key[..]);
                prop_assert!(leaves.slots_before(Some(key)).map(|slot| &slot.key[..]).eq(before));
            }
        }
    }
}
