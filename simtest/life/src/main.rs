//! `keelson-life`, a cluster's life: real processes go through a seeded sequence of the manual's procedures
//! and of faults, under load. It shares no code with the store.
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
//! With `--rounds`, the plan is instead one new member on a real disk, which is killed again and again under
//! full load. The clients and the checks are the same, and [`rounds`] adds its own.
//!
//! Reading order: [`options`], [`plan`] (what a seed draws), [`disk`], [`client`], [`network`], [`cluster`]
//! (the members), [`history`] (the checker), [`recorder`], [`watcher`], [`workload`] (the clients),
//! [`checks`], [`kept`], [`run`] (the main loop), and its parts [`faults`], [`tools`], [`auth`],
//! [`beginnings`], [`steps`], [`rounds`], [`restore`], [`follower`], [`loss`], [`force`], [`recover`],
//! [`attempt`], [`renames`] and [`standby`].

mod attempt;
mod auth;
mod beginnings;
mod checks;
mod client;
mod cluster;
mod disk;
mod faults;
mod follower;
mod force;
mod history;
mod kept;
mod loss;
mod network;
mod options;
mod plan;
mod recorder;
mod recover;
mod renames;
mod restore;
mod rounds;
mod run;
mod standby;
mod steps;
mod tools;
mod watcher;
mod workload;

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

use clap::Parser as _;
use testbed::Process;
use tokio::signal::unix::{SignalKind, signal};

use crate::history::record::Finding;

/// A life ends at its first finding.
type Result<T = ()> = std::result::Result<T, Finding>;

fn main() -> ExitCode {
    let options = options::Options::parse();
    let seed = options.seed;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    // A signal drops the life, and with it every process that it has started.
    let result = tokio::task::LocalSet::new().block_on(&runtime, async {
        let [mut terminate, mut interrupt] =
            [SignalKind::terminate(), SignalKind::interrupt()].map(|kind| signal(kind).expect("a handler"));
        tokio::select! {
            result = Box::pin(run::run(options)) => result,
            _ = terminate.recv() => Err(Finding::new("signal", "terminated")),
            _ = interrupt.recv() => Err(Finding::new("signal", "interrupted")),
        }
    });
    let Err(finding) = result else { return ExitCode::SUCCESS };
    println!("seed {seed} failed, {}: {}", finding.rule, finding.detail);
    ExitCode::FAILURE
}

/// Starts a member or one of the operator's commands, without the caller's settings for etcdctl, and without
/// the raised priority that this process may have for its proxies.
fn start_process(program: &Path, arguments: &[String], log: &Path) -> Result<Process> {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"ETCDCTL_"))
    {
        command.env_remove(name);
    }
    // SAFETY: the closure only makes system calls, which take and return numbers.
    unsafe {
        command.pre_exec(|| {
            libc::nice(-libc::nice(0).min(0));
            Ok(())
        })
    };
    Process::start(command.args(arguments), log).map_err(|error| setup_failed("a process", error))
}

/// A failure of the test's own surroundings, such as a port in use.
fn setup_failed(what: impl std::fmt::Display, error: impl std::fmt::Display) -> Finding {
    Finding::new("setup", format!("{what}: {error}"))
}
