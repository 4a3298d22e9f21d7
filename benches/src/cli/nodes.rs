//! Options of `nodes`.

use std::path::PathBuf;

use clap::{Args, value_parser};

use crate::compare::samples::Side;

/// Options of `nodes`.
#[derive(Debug, Args)]
pub(crate) struct NodesArgs {
    /// Numbers of nodes, with 40 pods each. Without any, only the page and the plot are regenerated.
    #[arg(value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(crate) sizes: Vec<u32>,
    /// The server to measure.
    #[arg(long, value_enum, default_value_t = Side::Keelson)]
    pub(crate) server: Side,
    /// Path to its binary [default: as in `compare`].
    #[arg(long)]
    pub(crate) binary: Option<PathBuf>,
    /// Cluster size. All members run on this machine, and share the load.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=7))]
    pub(crate) members: u8,
    /// Duration of each run in seconds. An API server restarts halfway.
    #[arg(long, default_value_t = 480, value_parser = value_parser!(u32).range(1..=86_400))]
    pub(crate) seconds: u32,
    /// Directory for the server's data. Its disk determines the results.
    #[arg(long, default_value = "target/compare")]
    pub(crate) directory: PathBuf,
    /// First of four ports per member.
    #[arg(long, default_value_t = 24890, value_parser = value_parser!(u16).range(1..=65_480))]
    pub(crate) port: u16,
    /// Output directory for nodes.md, nodes.svg and nodes.json. Earlier runs of other servers, sizes or
    /// durations are kept.
    #[arg(long, default_value = "docs/benchmarks")]
    pub(crate) out: PathBuf,
}
