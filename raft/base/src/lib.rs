//! The layers of the `raft` crate that lie below replication: `types`, `local`, `state` and `replica`.
//!
//! Use `raft`, which describes the layers and exports their public items.

#![allow(missing_docs, reason = "most `pub` items are internal; modules with public types warn again")]

mod local;
mod replica;
mod state;
mod types;

/// Public only for the workspace's other crates. This module is no interface: any release may change it.
#[doc(hidden)]
pub mod internal {
    pub mod local {
        pub use crate::local::*;
    }
    pub mod replica {
        pub use crate::replica::*;
    }
    pub mod state {
        pub use crate::state::*;
    }
    pub mod types {
        pub use crate::types::*;
    }
}
