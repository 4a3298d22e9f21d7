//! Threads, and which of them runs a task. It knows no connections, requests or store.
//!
//! * `thread`: starts a named thread.
//! * `placement`: whether shards have their own threads or share that of the home shard.
//! * `executor`: runs the tasks of a shard where `placement` says.

pub(crate) mod executor;
pub(crate) mod placement;
pub(crate) mod thread;
