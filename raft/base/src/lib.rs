//! The layers of the `raft` crate that lie below replication: `types`, `old_formats`, `local`, `state` and `replica`.
//!
//! Use `raft`, which describes the layers and exports their public items.

#![allow(missing_docs, reason = "most `pub` items are internal; modules with public types warn again")]

pub mod local;
mod old_formats;
pub mod replica;
pub mod state;
pub mod types;
