//! Value runs: files of values that outlived the log segments they were written in.
//!
//! Over time, most values in a segment become garbage. A merge copies the live ones to a run in key order and
//! updates their pointers, which frees the segment. This module knows neither keys nor which values to move:
//! a value is a byte range in a file.
//!
//! READING ORDER: `format`, the file layout; `writer`; `reader`; [`Runs`], a store's open runs.
//!
//! INVARIANT: a run is complete and synced before the manifest names it, and is then immutable. A repair only
//! restores the original bytes.

mod format;
mod reader;
mod runs;
mod unlisted;
mod writer;

pub(crate) use format::{RunRecord, file_name};
pub(crate) use reader::{Run, RunScan};
pub(crate) use runs::{RunHold, Runs};
pub(crate) use unlisted::only_block;
pub(crate) use writer::RunWriter;
