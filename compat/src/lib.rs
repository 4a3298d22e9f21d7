//! A user of every public item of `engine`, `client`, `raft` and `workqueue` in each release. The test is that it compiles.
//!
//! An error here means that a change breaks code written against that release; the comment at the end of the line names the item.
//! `scripts/upgrade/api.py` generates the included files.
//!
//! `file_format` checks the file format pages of the manual against what a release wrote.

#![allow(
    unused,
    deprecated,
    irrefutable_let_patterns,
    clippy::all,
    reason = "generated code that is never run"
)]

#[cfg(test)]
mod release_c6e6d92 {
    include!("../releases/c6e6d92/api.rs");
}

#[cfg(test)]
mod release_1068678 {
    include!("../releases/1068678/api.rs");
}

#[cfg(test)]
#[warn(unused, clippy::all)]
mod file_format;
