//! Reads files that only earlier releases wrote: the data directories of [`format1`], and the log entries that
//! a rebuild has `kept`. `raft-base` has the rules for old log entries, in a folder of the same name.

pub mod format1;
pub(super) mod kept;
