//! Ordered maps, sets and sorts that generate little code, for the workspace's other crates.
//!
//! The compiler generates a whole B-tree for each type of `BTreeMap` or `BTreeSet`, and a whole merge sort
//! for each call of `sort_by` and each `collect()` into a `BTreeMap`. Most of Keelson's collections are too
//! small to gain from that code, and the build pays for all of it.

#[doc(hidden)]
pub mod internal;
