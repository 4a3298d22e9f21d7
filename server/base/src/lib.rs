//! What a running member (`server-member`) and the subcommands (`server-tools`) both need.
//!
//! READING ORDER (each imports only those before it, which the test in `server/src/layers.rs` checks)
//! 1. [`util`]: wall time, a shutdown signal, redaction; [`errors`]: fatal errors; [`values`]: parsers of flag
//!    values.
//! 2. [`runtime`]: threads and executors; [`logging`]: log lines and traces.
//! 3. `net`: outgoing connections; [`descriptors`]: the file descriptor budget for accepted connections;
//!    [`data_dir`]: checks, creates and locks the data directory.
//! 4. [`tls`]: certificates; [`protocol`]: messages, status codes and limits; [`bolt`]: etcd's database format;
//!    [`health`]: the rules of `keelson doctor`.
//! 5. [`auth`]: authentication; [`client`]: a client of etcd's API; [`discovery`]: finds the initial members.
//! 6. [`config`]: flags, environment and file; [`peers`]: connections to other members.
//! 7. [`settings`]: the validated configuration that a member starts with.
//! 8. `wal`: reads etcd's write-ahead log; [`import`]: creates a data directory from etcd's files;
//!    [`recover`]: makes the survivor of a lost quorum a cluster of one. A member can do both as it starts.

#![allow(missing_docs, reason = "its `pub` items are internal to the server")]

pub mod auth;
pub mod bolt;
pub mod client;
pub mod config;
pub mod data_dir;
pub mod descriptors;
pub mod discovery;
pub mod errors;
pub mod health;
pub mod import;
pub mod logging;
#[cfg(test)]
#[path = "../../../simtest/fuzz/mutate.rs"]
mod mutate;
mod net;
pub mod peers;
pub mod protocol;
pub mod recover;
pub mod runtime;
pub mod settings;
pub mod tls;
pub mod util;
pub mod values;
mod wal;
