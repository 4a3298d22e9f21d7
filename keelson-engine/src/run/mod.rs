//! Value runs: files of values that outlived the log segments they were written in.
//!
//! A segment ends up with a few values that are still pointed to among many that are not. A merge copies those to a
//! run, in the order of their keys, and points there; then the segment is free. Whoever moves values, and which, is
//! not known here, nor what a key is: a value is bytes at an offset.
//!
//! READING ORDER: `format`, the bytes; `writer`; `reader`; [`Runs`], those of a store.
//!
//! INVARIANT: a run is complete and synced before the manifest names it, and never changes: what is damaged is written again as it
//! was.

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
