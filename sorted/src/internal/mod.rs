//! Public only for the workspace's other crates. This module is no interface: any release may change it.
//!
//! * `sort`: [`DynSort`], a stable sort that is compiled once for all types.
//! * `map`, `set`: [`VecMap`] and [`VecSet`], which keep their entries in a sorted vector.
//!
//! INVARIANT: iteration order, comparison, `Debug` output and serialized bytes equal those of the standard
//! library's counterparts, so replacing one by the other changes no stored or sent byte.

mod map;
mod set;
mod sort;
#[cfg(test)]
mod tests;

pub use map::{Entry, Iter, IterMut, VecMap};
pub use set::VecSet;
pub use sort::DynSort;
