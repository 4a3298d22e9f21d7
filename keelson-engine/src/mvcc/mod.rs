//! Reads at a revision, over memtables and tables; and etcd's compaction rule.
//!
//! READING ORDER
//! 1. `rule`: which versions a compaction revision leaves.
//! 2. `view`: the sources of one moment, and get, scan, count and history over them. `live`: how a scan skips tombstones.
//!    `changes`: a bounded search for the changes of a few keys.
//! 3. `pages`: every version of a moment, oldest first, by way of an external sort of `record`s; `prefetch` reads their
//!    values. `digest`: a sum over all of them.
//!
//! WHAT IT DOES NOT KNOW: the log, how sources come to be, which revision is the latest.

mod changes;
mod digest;
pub(crate) mod live;
pub(crate) mod pages;
mod prefetch;
mod record;
pub(crate) mod rule;
pub(crate) mod view;

pub use changes::ChangeLimits;
pub use digest::Digest;
pub use pages::{HistoryPages, PageStep, PastVersion};

pub use crate::table::{Direction, KeyMeta, KeyRange, Write};
