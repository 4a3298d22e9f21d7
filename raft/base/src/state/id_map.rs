//! Implements a copy-on-write hash map, keyed by lease ID, that is cloned in O(1). An ordered map would be
//! slower: IDs are scattered, so a lookup would miss the CPU cache at every level.
//!
//! The map is divided into shards by hash. Clones share the shards, and a change copies the shard that it
//! touches. The order within a shard is random, and no result may depend on it.

use std::collections::HashMap;
use std::sync::Arc;

/// The base-2 logarithm of the number of shards. With a million leases, a shard has about 200 KiB.
const SHARD_BITS: u32 = 8;
pub(super) const SHARDS: usize = 1 << SHARD_BITS;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct IdMap<V> {
    shards: Arc<[Arc<HashMap<i64, V>>]>,
    len: usize,
}

impl<V> Default for IdMap<V> {
    fn default() -> Self {
        IdMap { shards: std::iter::repeat_n(Arc::default(), SHARDS).collect(), len: 0 }
    }
}

impl<V: Clone> IdMap<V> {
    pub(super) fn get(&self, id: i64) -> Option<&V> {
        self.shards[shard_of(id)].get(&id)
    }

    pub(super) fn get_mut(&mut self, id: i64) -> Option<&mut V> {
        self.shard_mut(id).get_mut(&id)
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn insert(&mut self, id: i64, value: V) -> Option<V> {
        let replaced = self.shard_mut(id).insert(id, value);
        self.len += usize::from(replaced.is_none());
        replaced
    }

    pub(super) fn remove(&mut self, id: i64) -> Option<V> {
        let shard = self.shard_mut(id);
        let removed = shard.remove(&id);
        if shard.len() < shard.capacity() / 8 {
            shard.shrink_to_fit();
        }
        self.len -= usize::from(removed.is_some());
        removed
    }

    pub(super) fn shard(&self, shard: usize) -> impl ExactSizeIterator<Item = (i64, &V)> {
        self.shards[shard].iter().map(|(id, value)| (*id, value))
    }

    /// All entries, by id.
    pub(super) fn sorted(&self) -> impl ExactSizeIterator<Item = (i64, &V)> {
        let mut entries = Vec::with_capacity(self.len);
        entries.extend((0..SHARDS).flat_map(|shard| self.shard(shard)));
        entries.sort_unstable_by_key(|(id, _)| *id);
        entries.into_iter()
    }

    fn shard_mut(&mut self, id: i64) -> &mut HashMap<i64, V> {
        Arc::make_mut(&mut Arc::make_mut(&mut self.shards)[shard_of(id)])
    }
}

/// The shard of `id`. It uses Fibonacci hashing, since clients may choose consecutive ids.
pub(super) fn shard_of(id: i64) -> usize {
    (id.cast_unsigned().wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - SHARD_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_copies_one_small_shard() {
        let mut map = IdMap::default();
        (-1000..1000).for_each(|id| assert_eq!(map.insert(id, id), None));
        let copy = map.clone();
        assert_eq!((map.remove(7), map.get(7), copy.get(7)), (Some(7), None, Some(&7)));
        let copied = map.shards.iter().zip(&*copy.shards).filter(|(new, old)| !Arc::ptr_eq(new, old));
        assert_eq!(copied.count(), 1);
        assert!(map.shards.iter().all(|shard| shard.len() < 16));
        assert!(copy.sorted().map(|(id, _)| id).eq(-1000..1000));
    }
}
