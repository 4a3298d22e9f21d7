//! Put latency during background work, such as a large list, a lease revocation, a watcher's catch-up or a
//! compaction, compared with an idle window of the same run.
//!
//! The puts run in an open loop through both windows. A put counts as *beside* if it was scheduled during
//! background work, and as *idle* if it was scheduled in the idle window. The background work has its own
//! thread, runtime and connection, so that reading a large response does not delay the puts in this process.
//!
//! Reading order: [`spans`] (when the background work ran), [`background`], [`run`], [`report`].

pub(crate) mod background;
pub(crate) mod report;
pub(crate) mod run;
pub(crate) mod spans;
