//! Defines a node of the memtable's tree: a sorted array of items, with a cache-friendly search by key.
//!
//! Keys are scattered over the heap, so reading one usually misses the CPU cache. A node therefore stores, in
//! one array, the eight bytes of each key that follow the node's common prefix. A search reads this array,
//! and usually only one full key.
//!
//! INVARIANT: a node is not empty, and its keys ascend.

use std::hint::black_box;
use std::ops::Deref;

use crate::table::key::{Key, LINE_HEADS, candidates, common, head};

/// Maximum number of keys in a leaf, and of leaves in a branch; a node with more is split. Small in tests, to
/// produce many nodes.
pub(super) const ITEMS_MAX: usize = if cfg!(test) { 6 } else { 128 };

/// An item with a sort key.
pub(super) trait Keyed {
    fn key(&self) -> &[u8];
}

#[derive(Debug)]
pub(super) struct Node<T> {
    /// The first item's key.
    first: Key,
    /// Length of the prefix that all keys share.
    shared: usize,
    /// The [`head`] of each item's key, after the shared prefix.
    heads: Vec<u64>,
    items: Vec<T>,
}

impl<T: Keyed> Node<T> {
    /// Creates a node from `items`, which must be sorted and not empty.
    pub(super) fn new(mut items: Vec<T>) -> Self {
        items.reserve_exact((ITEMS_MAX + 1).saturating_sub(items.len()));
        let first = Key::from_slice(items[0].key());
        let shared = common(&first, items[items.len() - 1].key());
        let mut node = Node { first, shared, heads: Vec::with_capacity(ITEMS_MAX + 1), items };
        node.share(shared);
        node
    }

    pub(super) fn items(&self) -> &[T] {
        &self.items
    }

    /// The item at `position`. The caller must not change its key, except as [`Node::lower_first`] allows.
    pub(super) fn item_mut(&mut self, position: usize) -> &mut T {
        &mut self.items[position]
    }

    pub(super) fn first(&self) -> &[u8] {
        &self.first
    }

    /// Binary-searches for `key`: `Ok` with its position, or `Err` with the insertion point.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let same = candidates(&self.first[..self.shared], &self.heads, key);
        let from = same.start;
        match self.items[same].binary_search_by(|item| item.key().cmp(key)) {
            Ok(position) => Ok(from + position),
            Err(position) => Err(from + position),
        }
    }

    /// Loads the memory that [`Node::search`] reads first into the CPU's cache.
    pub(super) fn prefetch_heads(&self) {
        let lines = self.heads.iter().step_by(LINE_HEADS).fold(0, |sum, head| sum ^ head);
        black_box((lines, self.first.first().copied(), self.first.last().copied()));
    }

    /// Returns the item that probably has `key`. If there is none, loads the items that an insert would move into the CPU's cache.
    pub(super) fn prefetch_items<U>(&self, key: &[u8]) -> Option<&U>
    where
        T: Deref<Target = U>,
    {
        let same = candidates(&self.first[..self.shared], &self.heads, key);
        if same.is_empty() {
            let moved = self.items[same.start..].iter().step_by(LINE_HEADS);
            black_box(moved.fold(0, |sum, item| sum ^ std::ptr::from_ref::<U>(item).addr()));
        }
        self.items[same].first().map(|item| &**item)
    }

    /// Position of the first item with a key at or above `key`.
    pub(super) fn position(&self, key: &[u8]) -> usize {
        self.search(key).unwrap_or_else(|position| position)
    }

    /// Position of the last item with a key at or below `key`; 0 if there is none.
    pub(super) fn holder(&self, key: &[u8]) -> usize {
        self.search(key).unwrap_or_else(|position| position.saturating_sub(1))
    }

    pub(super) fn insert(&mut self, position: usize, item: T) {
        let shared = common(&self.first[..self.shared], item.key());
        self.items.insert(position, item);
        if position == 0 {
            self.first = Key::from_slice(self.items[0].key());
        }
        if shared < self.shared {
            self.share(shared);
        } else {
            self.heads.insert(position, head(&self.items[position].key()[shared..]));
        }
    }

    /// Updates the node after its first item's key has decreased.
    pub(super) fn lower_first(&mut self) {
        let first = Key::from_slice(self.items[0].key());
        let shared = common(&self.first[..self.shared], &first);
        self.first = first;
        if shared < self.shared {
            self.share(shared);
        } else {
            self.heads[0] = head(&self.first[shared..]);
        }
    }

    /// Splits the node: keeps the first `at` items, and returns the rest as a new node.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let mut items = self.take();
        let upper = items.split_off(at);
        *self = Node::new(items);
        Node::new(upper)
    }

    /// Removes all items. The caller must refill or replace the node.
    pub(super) fn take(&mut self) -> Vec<T> {
        std::mem::take(&mut self.items)
    }

    /// Sets the shared prefix to `shared` bytes, and recomputes the heads.
    fn share(&mut self, shared: usize) {
        self.shared = shared;
        self.heads.clear();
        self.heads.extend(self.items.iter().map(|item| head(&item.key()[shared..])));
    }
}
