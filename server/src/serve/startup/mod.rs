//! Prepares the process and the data directory before the store opens. It knows no client connections.
//!
//! * `mlock`: keeps memory out of swap; `notify`: reports progress and readiness to the service manager.
//! * `conversion`: converts a data directory of format 1.
//! * `first_start`: which cluster restored or imported data starts as.
//! * `sets`: the replica sets of a new cluster.
//! * `polling`: requests to peers before there is a store.
//! * `switch`: whose log the members of a stopped etcd cluster import.
//! * `auto_join`: whether an empty member founds a cluster or joins one.

pub(super) mod auto_join;
pub(super) mod conversion;
pub(super) mod first_start;
pub(super) mod mlock;
pub(super) mod notify;
mod polling;
pub(super) mod sets;
pub(super) mod switch;
