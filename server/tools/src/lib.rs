//! The offline tools: what the subcommands of `keelson` do. They work on files, or as clients of a running
//! store, and import nothing from `serve`. The binary's `commands` parses their flags and prints their
//! results.
//!
//! READING ORDER
//! 1. [`backup`]: save a running member, and restore a data directory or some keys.
//! 2. [`import`]: create a data directory from etcd's files; `wal`: reads etcd's write-ahead log.
//! 3. [`follow`]: a watch of all changes of another store.
//! 4. [`migrate`]: copy a running etcd into a new data directory; [`mirror`]: replicate the changes back.
//! 5. [`diff`]: what changed between two revisions.
//! 6. [`salvage`]: create a data directory from the intact parts of a corrupt one.
//! 7. [`recover`]: make the survivor of a lost quorum a cluster of one.
//!
//! `scan` reads key ranges, and `kube` reads Kubernetes objects, for `diff` and `backup`. `leases` reads a
//! cluster's leases, and `accounts` its users and roles.
//!
//! The crate root re-exports the public modules: users write `server::backup`.

mod accounts;
pub mod backup;
pub mod diff;
pub mod follow;
pub mod import;
mod kube;
mod leases;
pub mod migrate;
pub mod mirror;
pub mod recover;
pub mod salvage;
mod scan;
pub(crate) mod wal;
