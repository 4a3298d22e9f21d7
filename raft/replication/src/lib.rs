//! The layers of the `raft` crate that heartbeats run: `transport` and `consensus`.
//!
//! Heartbeats take most of the time of every test that has a cluster, so this crate is optimized even in a
//! debug build. Code that they do not run compiles faster in `raft` or `raft-base`.
//!
//! Use `raft`, which describes the layers and exports their public items.

#![allow(missing_docs, reason = "most `pub` items are internal")]

pub mod consensus;
#[cfg(test)]
mod golden;
pub mod transport;

use raft_base::{local, replica, state, types};
