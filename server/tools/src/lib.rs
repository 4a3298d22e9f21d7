//! The subcommands of `keelson`, and the tools behind them. They work on files, or as clients of a running
//! cluster, and know nothing of `server-member`.
//!
//! READING ORDER
//! 1. [`backup`]: save a running member, and restore a data directory or some keys.
//! 2. [`follow`]: a watch of all changes of another store.
//! 3. [`migrate`]: copy a running etcd into a new data directory; [`mirror`]: replicate the changes back.
//! 4. [`diff`]: what changed between two revisions.
//! 5. `salvage`: create a data directory from the intact parts of a corrupt one. `doctor`: examine a cluster.
//! 6. [`commands`]: parses the flags of each subcommand, and prints its result.
//!
//! `scan` reads key ranges, and `kube` reads Kubernetes objects, for `diff` and `backup`. `leases` reads a
//! cluster's leases, and `accounts` its users and roles. `exporter` serves a command's metrics. `import` and
//! `recover` are in `server-base`, because a member runs them too.

mod accounts;
pub mod backup;
pub mod commands;
pub mod diff;
mod doctor;
mod exporter;
pub mod follow;
mod kube;
mod leases;
pub mod migrate;
pub mod mirror;
#[cfg(test)]
#[path = "../../../simtest/fuzz/mutate.rs"]
mod mutate;
mod salvage;
mod scan;

use server_base::{
    bolt, client, config, data_dir, errors, health, import, logging, protocol, recover, settings, tls, util,
};
