//! Options of `transfers`.

use std::path::PathBuf;

use clap::{Args, value_parser};

use super::positive;
use crate::compare::conditions::Conditions;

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
