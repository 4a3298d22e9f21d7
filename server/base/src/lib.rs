//! The `keelson` binary: etcd's API on Keelson's store.
//!
//! READING ORDER (each imports only those before it, which the test in `layers` checks)
//! 1. `util`: wall time, a shutdown signal, redaction; `errors`: fatal errors; `values`: parsers of flag
//!    values.
//! 2. `runtime`: threads and executors; [`logging`]: log lines and traces.
//! 3. `net`: outgoing connections; `descriptors`: the file descriptor budget for accepted connections;
//!    `data_dir`: checks, creates and locks the data directory.
//! 4. [`tls`]: certificates; `protocol`: messages, status codes and limits; `bolt`: etcd's database format.
//! 5. [`auth`]: authentication; [`client`]: a client of etcd's API; [`discovery`]: finds the initial members.
//! 6. [`config`]: flags, environment and file; `peers`: connections to other members.
//! 7. `metrics`; [`api`]: the gRPC services; `gateway`: their JSON gateway; [`http`]: health, version and the
//!    status page.
//! 8. `settings`: the validated configuration that a member starts with.
//! 9. `tools`: the offline tools [`backup`], [`import`], [`migrate`], [`mirror`], [`salvage`], [`recover`]
//!    and [`diff`]. [`follow`] streams another cluster's changes for the tools.
//! 10. [`serve`]: start-up, requests, connections, the member and its background work.
//!
//! A request goes: socket → `serve::connection` → `serve::request` → `api` → [`raft::Store`], and back. Every
//! rule of etcd about keys, revisions, leases and watches is implemented by [`raft::Store`].

pub mod api;
pub mod auth;
mod bolt;
pub mod client;
pub mod config;
mod data_dir;
mod descriptors;
pub mod discovery;
mod errors;
mod gateway;
pub mod http;
#[cfg(test)]
mod layers;
pub mod logging;
mod metrics;
mod net;
mod peers;
mod protocol;
mod runtime;
pub mod serve;
mod settings;
pub mod tls;
mod tools;
mod util;
mod values;

pub use protocol::{error, pb, space};
pub use tools::{backup, diff, follow, import, migrate, mirror, recover, salvage};
pub use util::{flag, redact};

/// Traces of requests, sent to an OpenTelemetry collector.
pub mod traces {
    pub use crate::logging::traces::{TraceSettings, Traces};
}
