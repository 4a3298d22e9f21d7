//! The value cache's hash table, from a hash to the places of the records that may have it.
//!
//! An entry takes eight bytes, a fraction of one in a `HashMap`, and a lookup usually reads one line of the
//! CPU's cache. The table holds no keys, so the caller checks the record at each place.
//!
//! LAYOUT of a slot, from its highest bit: `| tag: the hash's highest bits, never 0 | place |`, or 0 if empty.
//!
//! INVARIANTS
//! * No slot is empty between an entry and its HOME, the slot that its tag selects (linear probing).
//! * At most three quarters of the slots are used.

/// Number of bits in a place.
pub(super) const PLACE_BITS: u32 = 36;
const TAG_BITS: u32 = u64::BITS - PLACE_BITS;
const SLOTS_MIN: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Places {
    /// Their number is 0 or a power of two.
    slots: Vec<u64>,
    len: usize,
}

impl Places {
    /// The places that were inserted with `hash`, and rarely others.
    #[inline]
    pub(super) fn find(&self, hash: u64) -> impl Iterator<Item = u64> {
        let (wanted, mut at) = (entry(hash, 0), self.home(entry(hash, 0)));
        std::iter::from_fn(move || {
            loop {
                let place = self.slots.get(at).filter(|slot| **slot != 0)? ^ wanted;
                at = self.next(at);
                if place >> PLACE_BITS == 0 {
                    return Some(place);
                }
            }
        })
    }

    /// Loads the first slot of a lookup into the CPU's cache.
    #[inline]
    pub(super) fn prefetch(&self, hash: u64) {
        std::hint::black_box(self.slots.get(self.home(entry(hash, 0))).copied());
    }

    pub(super) fn insert(&mut self, hash: u64, place: u64) {
        self.len += 1;
        if self.len > self.slots.len() / 4 * 3 {
            let slots = vec![0; SLOTS_MIN.max(2 * self.slots.len())];
            for entry in std::mem::replace(&mut self.slots, slots).into_iter().filter(|slot| *slot != 0) {
                self.put(entry);
            }
        }
        self.put(entry(hash, place));
    }

    /// # Panics
    /// If the entry is missing.
    pub(super) fn remove(&mut self, hash: u64, place: u64) {
        let entry = entry(hash, place);
        let mut hole = self.home(entry);
        while self.slots[hole] != entry {
            assert!(self.slots[hole] != 0, "the record at {place} has no entry");
            hole = self.next(hole);
        }
        let (mut at, mask) = (self.next(hole), self.slots.len() - 1);
        while self.slots[at] != 0 {
            // An entry moves into the hole unless its home is after that.
            if at.wrapping_sub(self.home(self.slots[at])) & mask >= at.wrapping_sub(hole) & mask {
                (self.slots[hole], hole) = (self.slots[at], at);
            }
            at = self.next(at);
        }
        self.slots[hole] = 0;
        self.len -= 1;
    }

    fn put(&mut self, entry: u64) {
        let mut at = self.home(entry);
        while self.slots[at] != 0 {
            at = self.next(at);
        }
        self.slots[at] = entry;
    }

    #[inline]
    fn home(&self, entry: u64) -> usize {
        (((entry >> PLACE_BITS) * self.slots.len() as u64) >> TAG_BITS) as usize
    }

    #[inline]
    fn next(&self, at: usize) -> usize {
        (at + 1) & (self.slots.len() - 1)
    }
}

#[inline]
fn entry(hash: u64, place: u64) -> u64 {
    (hash >> PLACE_BITS).max(1) << PLACE_BITS | place
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(tiers::proptest(32))]
        #[test]
        fn the_table_finds_what_a_list_has(steps in vec((any::<u8>(), proptest::bool::weighted(0.7)), 0..400)) {
            let (mut places, mut model) = (Places::default(), Vec::new());
            // Few hashes, so that they collide, also at both ends of the table.
            let hash = |number: u8| u64::from(number / 8) * (u64::MAX / 31);
            for (place, (number, is_insertion)) in (0..).zip(steps) {
                if is_insertion || model.is_empty() {
                    places.insert(hash(number), place);
                    model.push((hash(number), place));
                } else {
                    let (hash, place) = model.remove(usize::from(number) % model.len());
                    places.remove(hash, place);
                }
                let mut found: Vec<u64> = places.find(hash(number)).collect();
                found.sort_unstable();
                prop_assert!(model.iter().filter(|entry| entry.0 == hash(number)).map(|entry| entry.1).eq(found));
            }
        }
    }
}
