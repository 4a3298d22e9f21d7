//! Ordered maps, sets and sorts that generate little code, for the workspace's other crates.
//!
//! The compiler generates a whole B-tree for each type of `BTreeMap` or `BTreeSet`, and a whole merge sort
//! for each call of `sort_by` and each `collect()` into a `BTreeMap`. Most of Keelson's collections are too
//! small to gain from that code, and the build pays for all of it.
//!
//! * `sort`: [`DynSort`], a stable sort that is compiled once for all types.
//! * `map`, `set`: [`VecMap`] and [`VecSet`], which keep their entries in a sorted vector.
//! * `edits`: the check that only small ones are edited.
//!
//! INVARIANT: iteration order, comparison, `Debug` output and serialized bytes equal those of the standard
//! library's counterparts, so replacing one by the other changes no stored or sent byte.

mod edits;
mod map;
mod set;
mod sort;
#[cfg(test)]
mod tests;

pub use edits::moved_entries;
pub use map::{Entry, Iter, IterMut, VecMap};
pub use set::VecSet;
pub use sort::DynSort;
