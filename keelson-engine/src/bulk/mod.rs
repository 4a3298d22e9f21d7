//! Reads the values of a whole store at the speed of its disk.
//!
//! A job wants values by key or by revision, but files hold them in another order. Once a store exceeds the
//! page cache, following each pointer costs one disk read, and a cloud volume allows a few thousand a second.
//! So these jobs read each file once, in order and in large pieces, and reorder the values in temporary files.
//!
//! READING ORDER
//! 1. `files`: reads values in extents, and tests whether they are in the page cache.
//! 2. `scratch`: temporary files, and their limits. `sort`: an external sort in those files. `spool`: a queue.
//! 3. `staging`: distributes values to windows that each fit in memory. `windows`: reads those back.
//!
//! WHAT IT DOES NOT KNOW: keys, revisions, or what a job does with the values.

mod files;
mod scratch;
mod sort;
mod spool;
mod staging;
#[cfg(test)]
mod tests;
mod windows;

pub use files::Extent;
pub(crate) use files::{PROBES, ValueFiles, is_cold, unverified};
pub use scratch::Scratch;
pub(crate) use scratch::{FILE_END, Permit};
pub use sort::{SortKey, Sorted, Sorter};
pub use spool::Spool;
pub(crate) use staging::Staging;
pub(crate) use windows::Windows;
