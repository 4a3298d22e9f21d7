//! Defines a node of the memtable's tree: a sorted array of items, with a cache-friendly search by key.
//!
//! Keys are scattered over the heap, so reading one usually misses the CPU cache. A node therefore stores, in
//! one array, the eight bytes of each key that follow the node's common prefix. A search reads this array,
//! and usually only one full key.
//!
//! INVARIANT: a node is not empty, and its keys ascend.

use bytes::Bytes;

/// An item with a sort key.
pub(super) trait Keyed {
    fn key(&self) -> &Bytes;
}

#[derive(Debug)]
pub(super) struct Node<T> {
    /// The first item's key.
    first: Bytes,
    /// Length of the prefix that all keys share.
    shared: usize,
    /// The [`head`] of each item's key, after the shared prefix.
    heads: Vec<u64>,
    items: Vec<T>,
}

impl<T: Keyed> Node<T> {
    /// `items` must be sorted and not empty.
    pub(super) fn new(items: Vec<T>) -> Self {
        let first = items[0].key().clone();
        let shared = common(&first, items[items.len() - 1].key());
        let heads = items.iter().map(|item| head(&item.key()[shared..])).collect();
        Node { first, shared, heads, items }
    }

    pub(super) fn items(&self) -> &[T] {
        &self.items
    }

    /// Its key must stay as it is; but see [`Node::lower_first`].
    pub(super) fn item_mut(&mut self, position: usize) -> &mut T {
        &mut self.items[position]
    }

    pub(super) fn first(&self) -> &Bytes {
        &self.first
    }

    /// Where `key` is, or would be.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(rest) = key.strip_prefix(&self.first[..self.shared]) else {
            return Err(if key < &self.first[..] { 0 } else { self.items.len() });
        };
        let head = head(rest);
        let from = self.heads.partition_point(|other| *other < head);
        let same = self.heads[from..].iter().take_while(|other| **other == head).count();
        match self.items[from..from + same].binary_search_by(|item| item.key()[..].cmp(key)) {
            Ok(position) => Ok(from + position),
            Err(position) => Err(from + position),
        }
    }

    /// The first item with a key at or above `key`.
    pub(super) fn position(&self, key: &[u8]) -> usize {
        self.search(key).unwrap_or_else(|position| position)
    }

    /// The last item with a key at or below `key`, or the first.
    pub(super) fn holder(&self, key: &[u8]) -> usize {
        self.search(key).unwrap_or_else(|position| position.saturating_sub(1))
    }

    pub(super) fn insert(&mut self, position: usize, item: T) {
        let shared = common(&self.first[..self.shared], item.key());
        self.items.insert(position, item);
        if position == 0 {
            self.first = self.items[0].key().clone();
        }
        if shared < self.shared {
            self.share(shared);
        } else {
            self.heads.insert(position, head(&self.items[position].key()[shared..]));
        }
    }

    /// Updates the node after its first item's key has decreased.
    pub(super) fn lower_first(&mut self) {
        let first = self.items[0].key().clone();
        let shared = common(&self.first[..self.shared], &first);
        self.first = first;
        if shared < self.shared {
            self.share(shared);
        } else {
            self.heads[0] = head(&self.first[shared..]);
        }
    }

    /// Leaves the first `at` items here.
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

    /// Shortens the shared prefix to `shared` bytes, and recomputes the heads.
    fn share(&mut self, shared: usize) {
        self.shared = shared;
        self.heads = self.items.iter().map(|item| head(&item.key()[shared..])).collect();
    }
}

/// The first eight bytes as a number that sorts as they do; a shorter key counts as if zeros followed.
fn head(key: &[u8]) -> u64 {
    match key.first_chunk() {
        Some(bytes) => u64::from_be_bytes(*bytes),
        None => {
            let mut bytes = [0; 8];
            bytes[..key.len()].copy_from_slice(key);
            u64::from_be_bytes(bytes)
        }
    }
}

/// Length of the common prefix.
fn common(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}
