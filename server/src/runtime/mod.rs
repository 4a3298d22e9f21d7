//! Starts the server's threads, and schedules each shard's tasks on them. It knows no protocols, requests or
//! store.
//!
//! * `thread`: starts a named thread.
//! * `placement`: whether shards have their own threads or share that of the home shard.
//! * `executor`: runs the tasks of a shard where `placement` says.
//! * `shard_threads`: the threads and executors of the shards other than home.
//! * `stream`: a socket that follows its task from thread to thread.

pub(crate) mod executor;
pub(crate) mod placement;
pub(crate) mod shard_threads;
pub(crate) mod stream;
pub(crate) mod thread;
