//! The layers of the `raft` crate that heartbeats run: `transport` and `consensus`.
//!
//! Heartbeats take most of the time of every test that has a cluster, so this crate is optimized even in a
//! debug build. Code that they do not run compiles faster in `raft` or `raft-base`.
//!
//! Use `raft`, which describes the layers and exports their public items.

#![allow(missing_docs, reason = "most `pub` items are internal")]

mod consensus;
#[cfg(test)]
mod golden;
mod transport;

use raft_base::internal::{local, replica, state, types};

/// Public only for the workspace's other crates. This module is no interface: any release may change it.
#[doc(hidden)]
pub mod internal {
    pub mod consensus {
        pub use crate::consensus::*;
    }
    pub mod transport {
        pub use crate::transport::*;
    }
}
