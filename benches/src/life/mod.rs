//! A cluster's life: real processes go through a seeded sequence of the manual's procedures and of faults,
//! under load.
//!
//! The simulator does not run start-up, and other system tests run one procedure on a fresh cluster. This
//! finds what goes wrong where one procedure meets another. The seed fixes the beginning, the steps and the
//! faults, but not their timing.
//!
//! The seed draws:
//! * A beginning: new, restored, imported from etcd, switched in place, forced, salvaged, or on the last
//!   release.
//! * A topology: one raft group, three groups, or two replica sets.
//! * Security: none, mutual TLS for clients and peers, or that with authentication.
//! * Steps of every kind: add, replace or remove a member or set; restart; upgrade; back up; restore;
//!   defragment; lose a quorum or a set, and then run `keelson recover`, force a new cluster or restore an
//!   offline backup.
//! * In some lives, or in all with `--standby`, a standby for each set. Later all voters are lost, and
//!   `keelson recover` promotes it.
//! * In every second life, or in all with `--follower`, a `keelson backup --follow`. It is killed, paused or
//!   replaced between steps.
//! * Faults of one member, during and between steps: a kill; a pause until the log is purged; silent peer
//!   links; a flipped bit; a truncated or deleted file; a nearly full disk.
//!
//! Writers, a watcher and a lease run throughout, also while a quorum or a set is lost. A life fails unless:
//! * The clients' history is linearizable, and every member serves it. Only a restore or a recovery from
//!   quorum loss may lose writes, and only those that the manual names.
//! * While one member has a fault, an intact majority serves within a bound. Afterwards every member does,
//!   and a corrupt one passes a scrub again.
//! * No member exits unless it was stopped or removed, or is new and reaches no peer or has no room for its
//!   identity. The lease does not expire, but a restore or a recovery ends its session.
//! * A standby catches up after every step and fault.
//! * A follower's location reaches the cluster after every step, and restores what the clients saw.
//! * Users keep their rights, and old members that return after a recovery change nothing, nor do their
//!   backups. They exit with 0, unless the cluster was forced and the survivor never knew one of them.
//!
//! The time limits assume half a core per life in a debug build. Lives do not use `--auto-join`.
//!
//! Reading order: [`plan`] (what a seed draws), [`disk`], [`network`], [`cluster`] (the
//! members), [`workload`] (the clients), [`checks`], [`kept`], [`run`] (the main loop), and its parts
//! [`faults`], [`tools`], [`auth`], [`beginnings`], [`steps`], [`restore`], [`follower`], [`loss`], [`force`],
//! [`recover`], [`attempt`], [`renames`] and [`standby`].

mod attempt;
mod auth;
mod beginnings;
mod checks;
mod cluster;
mod disk;
mod faults;
mod follower;
mod force;
mod kept;
mod loss;
mod network;
mod plan;
mod recover;
mod renames;
mod restore;
pub(crate) mod run;
mod standby;
mod steps;
mod tools;
mod workload;

use std::path::Path;

use crate::launch::Process;
use crate::rounds::record::Finding;

/// A life ends at its first finding.
type Result<T = ()> = std::result::Result<T, Finding>;

/// Starts a member or one of the operator's commands.
fn start_process(program: &Path, arguments: &[String], log: &Path) -> Result<Process> {
    Process::start(program, arguments, log).map_err(|error| setup_failed(program.display(), error))
}

/// A failure of the test's own surroundings, such as a port in use.
fn setup_failed(what: impl std::fmt::Display, error: impl std::fmt::Display) -> Finding {
    Finding::new("setup", format!("{what}: {error}"))
}
