//! An ordered set in a sorted vector.

use std::borrow::Borrow;
use std::{fmt, mem, slice, vec};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::edits::note_edit;
use super::sort::DynSort as _;

/// An ordered set with the methods of `BTreeSet`. Its costs and uses are those of [`VecMap`](super::VecMap).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VecSet<T> {
    /// Invariant: strictly ascending.
    elements: Vec<T>,
}

impl<T> VecSet<T> {
    /// An empty set. It does not allocate.
    pub const fn new() -> Self {
        VecSet { elements: Vec::new() }
    }

    /// The number of elements.
    pub fn len(&self) -> usize {
        self.elements.len()
    }

    /// Whether the set has no elements.
    pub fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    /// Removes all elements.
    pub fn clear(&mut self) {
        self.elements.clear();
    }

    /// The elements, in order.
    pub fn iter(&self) -> slice::Iter<'_, T> {
        self.elements.iter()
    }

    /// Keeps only the elements for which `keep` returns true. It visits them in order.
    pub fn retain(&mut self, keep: impl FnMut(&T) -> bool) {
        self.elements.retain(keep);
    }
}

impl<T: Ord> VecSet<T> {
    /// Whether the set has `element`.
    pub fn contains<Q: Ord + ?Sized>(&self, element: &Q) -> bool
    where
        T: Borrow<Q>,
    {
        self.search(element).is_ok()
    }

    /// Adds `element`, and returns whether it is new.
    pub fn insert(&mut self, element: T) -> bool {
        let Err(at) = self.search(&element) else { return false };
        note_edit(self.len(), at);
        self.elements.insert(at, element);
        true
    }

    /// Removes `element`, and returns whether the set had it.
    pub fn remove<Q: Ord + ?Sized>(&mut self, element: &Q) -> bool
    where
        T: Borrow<Q>,
    {
        let Ok(at) = self.search(element) else { return false };
        note_edit(self.len(), at);
        self.elements.remove(at);
        true
    }

    /// The position of `element`, or else the position at which it belongs.
    fn search<Q: Ord + ?Sized>(&self, element: &Q) -> Result<usize, usize>
    where
        T: Borrow<Q>,
    {
        self.elements.binary_search_by(|other| other.borrow().cmp(element))
    }

    fn from_unsorted(mut elements: Vec<T>) -> Self {
        elements.dyn_sort();
        elements.dedup();
        VecSet { elements }
    }
}

impl<T> IntoIterator for VecSet<T> {
    type Item = T;
    type IntoIter = vec::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        self.elements.into_iter()
    }
}

impl<'a, T> IntoIterator for &'a VecSet<T> {
    type Item = &'a T;
    type IntoIter = slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<T: Ord> FromIterator<T> for VecSet<T> {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> Self {
        let mut set = VecSet::new();
        set.extend(elements);
        set
    }
}

impl<T: Ord> Extend<T> for VecSet<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, elements: I) {
        note_edit(self.len(), 0);
        // As in `VecMap::extend`.
        let mut all = mem::take(&mut self.elements);
        for element in elements {
            all.push(element);
        }
        *self = VecSet::from_unsorted(all);
    }
}

impl<T: Ord, const N: usize> From<[T; N]> for VecSet<T> {
    fn from(elements: [T; N]) -> Self {
        VecSet::from_unsorted(elements.into())
    }
}

impl<T> Default for VecSet<T> {
    fn default() -> Self {
        VecSet::new()
    }
}

impl<T: fmt::Debug> fmt::Debug for VecSet<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self).finish()
    }
}

impl<T: Serialize> Serialize for VecSet<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.elements.serialize(serializer)
    }
}

impl<'de, T: Deserialize<'de> + Ord> Deserialize<'de> for VecSet<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(VecSet::from_unsorted)
    }
}
