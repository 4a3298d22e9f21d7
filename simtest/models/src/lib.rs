//! A model of the protocol that gives several raft groups one revision order without gaps
//! (`docs/internals/groups.md`).
//!
//! It has the server's rules and none of its code. Each member has its own raft logs and one applied
//! position. A seed decides what happens next. Promises are checked at every step; at the end faults stop,
//! and everything must finish.
//!
//! It leaves out changes of the member list, large deletions, splits and merges, watches, disk loss and
//! `--force-new-cluster`. It has no clock, so it treats the expiry of a lease as a revocation.
//!
//! READING ORDER
//! 1. `set`, `request`, `entry`: what clients send, and what logs hold. `state`: what follows from the logs.
//! 2. `log`, `member`: one member. `raft`: elections and replication. `retention`: purges and installs.
//! 3. `group`, `home`: the evaluators. `across`: cross-group transactions. `retire`: the end of a group.
//!    `client`: routing and reads.
//! 4. `plain`, `checker`: what must hold. `world`: the cluster. `run`, `mix`: what happens next. `runner`:
//!    the loop, also of [`sets`].
//! 5. `planted`: rules that a run can leave out, to show that a promise needs them. `probe`, `tally`: the
//!    record of a run.
//!
//! [`sets`] is a model of replica sets, on top of these rules. Seven separate models are exhaustive:
//! `founding`, of `--auto-join`; `switch`, of choosing the etcd log that `--import-etcd-data` imports;
//! `forks`, of the peers that a member admits after `--force-new-cluster`;
//! `placement`, of leaders in a partial partition; `versions` and `oldest_version`, of raising the cluster version;
//! `dictionaries`, of retiring a compression dictionary; and `read_index`, of linearizable reads. `repair`,
//! of rebuilding a corrupt store, and `claims` and `overlap`, of transactions that share keys, are seeded.

mod across;
mod checker;
#[cfg(test)]
mod claims;
mod client;
#[cfg(test)]
mod dictionaries;
mod entry;
#[cfg(test)]
mod forks;
#[cfg(test)]
mod founding;
mod group;
mod home;
mod log;
mod member;
mod mix;
#[cfg(test)]
mod oldest_version;
#[cfg(test)]
mod overlap;
#[cfg(test)]
mod placement;
mod plain;
mod planted;
mod probe;
mod raft;
#[cfg(test)]
mod read_index;
#[cfg(test)]
mod repair;
mod request;
mod retention;
mod retire;
mod run;
mod runner;
mod set;
pub mod sets;
mod state;
#[cfg(test)]
mod switch;
mod tally;
#[cfg(test)]
mod versions;
mod world;

pub use planted::Bug;
pub use run::{Outcome, Plan, run};
pub use tally::{Event, Tally};
