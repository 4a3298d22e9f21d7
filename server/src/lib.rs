//! The `keelson` program: etcd's API on Keelson's store.
//!
//! READING ORDER
//! 1. [`config`]: flags, environment and file; [`logging`]: log lines; `clock`: wall time; [`flag`]: signals shutdown to many tasks;
//!    [`redact`]: masks credentials in output.
//! 2. [`pb`]: the protobuf messages and service traits. [`error`]: the one table of status codes and texts; `limits`: limits on requests
//!    that etcd does not have.
//! 3. [`tls`]: certificates; [`auth`]: authentication by password, token or certificate.
//! 4. `dns`, `dial` and `egress`: outgoing TCP connections; `descriptors`: the budget of accepted ones;
//!    [`client`]: a client of etcd's API; [`discovery`]: finds the initial members; `peers`: connections to other members.
//! 5. `serve_error`: why a server does not start; `runtime`: threads and executors; [`traces`]: exports spans.
//! 6. `bolt`: etcd's database format, which snapshots write and imports read; `checkpoints`: a running member's files for a backup;
//!    `taken`: detects clients that stall during a copy; [`space`]: space usage as messages and JSON.
//! 7. [`api`]: the gRPC services; [`http`]: health, version, metrics; `gateway`: the services as JSON.
//! 8. `settings`: what a member is started with; `data_dir`: checks, creates and locks its data directory.
//! 9. `tools`: the offline tools [`backup`], [`import`], [`migrate`], [`mirror`], [`diff`], and [`follow`] under them.
//! 10. [`serve`]: start-up, requests, connections, the member and its background work.
//!
//! Nothing imports `serve`. Only its start-up imports a tool, `import`, for `--import-etcd-data`. The test in `layers` checks both.
//!
//! A request goes: socket → `serve::connection` → `serve::request` → `api` → [`raft::Store`], and back.
//!
//! WHAT IT DOES NOT KNOW: what a key is worth. Every rule of etcd about keys, revisions, leases and watches is
//! behind [`raft::Store`]; here is only how it is asked and answered.

pub mod api;
pub mod auth;
mod bolt;
mod checkpoints;
pub mod client;
mod clock;
pub mod config;
mod data_dir;
mod descriptors;
mod dial;
pub mod discovery;
mod dns;
mod egress;
pub mod error;
pub mod flag;
#[cfg(test)]
mod fuzz;
mod gateway;
pub mod http;
#[cfg(test)]
mod layers;
mod limits;
pub mod logging;
pub mod pb;
mod peers;
pub mod redact;
mod runtime;
pub mod serve;
mod serve_error;
mod settings;
pub mod space;
mod taken;
pub mod tls;
mod tools;
pub mod traces;

pub use tools::{backup, diff, follow, import, migrate, mirror};
