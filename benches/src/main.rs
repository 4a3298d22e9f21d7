//! `keelson-load`: load from the outside, for any server that speaks etcd's API.
//!
//! It shares only the protobuf messages with the store, on purpose: it measures Keelson and etcd by the same means.
//! One thread: a current-thread runtime, so that the client costs little on a machine that the server shares.
//!
//! Reading order: [`cli`], [`client`] (gRPC on h2), [`values`] (Kubernetes objects), [`load`] (throughput and latency),
//! [`watch`] (fan-out), [`beside`] (puts beside background work), [`kube`] (a cluster),
//! [`compare`] (etcd and Keelson in turn), [`scale_out`] (3, 6 and 9 members),
//! [`stalls`] (operations on a million keys), [`files`].

mod beside;
mod cli;
mod client;
mod clock;
mod compare;
mod files;
mod kube;
mod load;
mod scale_out;
mod stalls;
mod values;
mod watch;

use std::process::ExitCode;

use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};

use crate::client::Failure;

/// glibc's took a quarter of the client's time, on cores that the server needs.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let command = cli::CommandLine::parse().command;
    match run(command) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(failure) => {
            eprintln!("keelson-load: {failure}");
            ExitCode::from(if matches!(failure, Failure::Usage(_)) { 2 } else { 1 })
        }
    }
}

/// Runs a subcommand; a signal drops it, and with it a server that it has started.
fn run(command: cli::Command) -> Result<bool, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        tokio::select! {
            done = cli::run(command) => done,
            _ = terminate.recv() => Err(Failure::Transport("terminated".to_owned())),
            _ = interrupt.recv() => Err(Failure::Transport("interrupted".to_owned())),
        }
    })
}
