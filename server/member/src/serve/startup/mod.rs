//! Prepares the process and the data directory before the store opens. It handles no client connections.
//!
//! * `decision` chooses each step of a start, from what `facts` reads.
//! * `signals` installs the signal handlers.
//! * `mlock` keeps memory out of swap. `notify` reports progress and readiness to systemd.
//! * `conversion` converts a data directory from the old on-disk format 1.
//! * `first_start` checks the cluster flags at the first start on restored or imported data.
//! * `sets` checks `--replication-factor` and `--raft-groups` against existing data.
//! * `polling` sends requests to peers before this member has a store.
//! * `switch` lets the members of a stopped etcd cluster vote on which member's log to import.
//! * `auto_join` decides whether a member without data founds a cluster or joins one.
//! * `once` holds the flags that act on one start only.

pub(super) mod auto_join;
pub(super) mod conversion;
pub(super) mod decision;
pub(super) mod facts;
pub(super) mod first_start;
pub(super) mod mlock;
pub(super) mod notify;
pub(super) mod once;
mod polling;
pub(super) mod sets;
pub(super) mod signals;
pub(super) mod switch;
