//! The `keelson` program: etcd's API on Keelson's store.
//!
//! READING ORDER
//! 1. [`config`]: flags, environment and file; [`logging`]: log lines.
//! 2. [`pb`]: what is generated from `proto/`.
//! 3. [`error`]: the one table of codes and texts; `limits`: limits on requests that etcd does not have.
//! 4. [`api`]: the gRPC services. [`http`]: health, version, metrics; `gateway`: the services as JSON.
//! 5. [`flag`]: telling many tasks that something ends; `clock`: the calendar.
//! 6. [`tls`]: certificates, and who shows which. [`auth`]: who is calling, by a password, a token or a certificate.
//! 7. [`serve`]: sockets, shards, threads; start and end.
//! 8. [`backup`]: backups and what is made from them; `checkpoints`: a running member's files for one;
//!    `taken`: clients that stop in the middle of a copy.
//! 9. [`import`], [`migrate`]: moving in from etcd, from files (`bolt`, `wal`) or from one that serves; [`mirror`]: and back.
//!    [`client`]: asking another store; [`follow`]: hearing of all its changes; [`diff`]: what changed there.
//!
//! A request walks: socket → `serve::connection` → `serve::front` → `api` → [`raft::Store`], and back.
//!
//! WHAT IT DOES NOT KNOW: what a key is worth. Every rule of etcd about keys, revisions, leases and watches is
//! behind [`raft::Store`]; here is only how it is asked and answered.

pub mod api;
pub mod auth;
pub mod backup;
mod bolt;
mod checkpoints;
pub mod client;
mod clock;
pub mod config;
pub mod diff;
pub mod discovery;
pub mod error;
pub mod flag;
pub mod follow;
#[cfg(test)]
mod fuzz;
mod gateway;
pub mod http;
pub mod import;
mod limits;
pub mod logging;
pub mod migrate;
pub mod mirror;
pub mod pb;
pub mod serve;
mod taken;
pub mod tls;
pub mod traces;
mod wal;
