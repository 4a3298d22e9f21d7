//! `transfers`: runs the comparison, and prints its table.

use std::fs;
use std::path::PathBuf;

use clap::{Args, value_parser};

use super::positive;
use crate::client::{Failure, tls};
use crate::compare::conditions::Conditions;
use crate::compare::runner::{Options, Program};
use crate::compare::transfers;
use crate::files;

/// Options of `transfers`.
#[derive(Debug, Args)]
pub(crate) struct TransfersArgs {
    /// Path to the etcd binary [default: as in `compare`].
    #[arg(long)]
    pub(crate) etcd: Option<PathBuf>,
    /// Path to the keelson binary [default: keelson in this binary's directory].
    #[arg(long)]
    pub(crate) keelson: Option<PathBuf>,
    /// Cluster size. All members run on this machine.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u8).range(1..=7))]
    pub(crate) members: u8,
    /// Number of rounds.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,
    /// Duration of each case in seconds.
    #[arg(long, default_value_t = 5.0, value_parser = positive)]
    pub(crate) seconds: f64,
    /// Directory for the servers' data. Its disk determines the results.
    #[arg(long, default_value = "target/compare")]
    pub(crate) directory: PathBuf,
    /// First of eight ports per member.
    #[arg(long, default_value_t = 24890, value_parser = value_parser!(u16).range(1..=65_470))]
    pub(crate) port: u16,
    #[command(flatten)]
    pub(crate) conditions: Conditions,
}

pub(super) async fn transfers(args: &TransfersArgs) -> Result<bool, Failure> {
    fs::create_dir_all(&args.directory)?;
    let options = Options {
        etcd: Program { binary: files::etcd(&args.etcd)?, flags: Vec::new() },
        keelson: Program { binary: files::keelson(&args.keelson)?, flags: Vec::new() },
        rounds: args.rounds,
        seconds: args.seconds,
        directory: fs::canonicalize(&args.directory)?,
        port: args.port,
        members: args.members,
        conditions: args.conditions,
        ..Options::default()
    };
    if args.conditions.tls {
        tls::install(&options.directory)?;
    }
    let (table, is_clean) = transfers::run(&options).await?;
    println!("{table}");
    Ok(is_clean)
}
