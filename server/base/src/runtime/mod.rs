//! Starts the server's threads, and schedules each shard's tasks on them. A shard is a subset of the client
//! connections, and shard 0 is called the home shard. This module does not depend on protocols, requests or
//! the store.
//!
//! * `thread` starts a named thread.
//! * `placement` decides whether each shard runs on its own thread, or all share the home shard's thread.
//! * `executor` runs the tasks of a shard on the thread that `placement` has selected.
//! * `shard_threads` owns the threads and executors of all shards except the home shard, and the TLS threads.
//! * `stream` wraps a socket so that it can move to another thread with its task.

pub mod executor;
pub mod placement;
pub mod shard_threads;
pub mod stream;
pub mod thread;
