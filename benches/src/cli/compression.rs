//! Options of `compression` and `ratios`.

use std::path::PathBuf;

use clap::{Args, value_parser};

use super::positive;
use crate::compare::compression::Case;

/// Options of `compression`.
#[derive(Debug, Args)]
pub(crate) struct CompressionArgs {
    /// Cases to run.
    #[arg(value_enum, default_values = ["pods", "kubemix", "overhead"])]
    pub(crate) cases: Vec<Case>,
    /// Cluster sizes, separated by commas; all members run on this machine.
    #[arg(long, default_value = "1,3", value_delimiter = ',', value_parser = value_parser!(u8).range(1..=7))]
    pub(crate) members: Vec<u8>,
    /// Path to the etcd binary [default: $PEERS/bin/etcd; $PEERS defaults to ~/.cache/keelson-peers].
    #[arg(long)]
    pub(crate) etcd: Option<PathBuf>,
    /// Path to the keelson binary [default: keelson in this binary's directory].
    #[arg(long)]
    pub(crate) keelson: Option<PathBuf>,
    /// Extra flag for Keelson, with compression on and off.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true)]
    pub(crate) keelson_flag: Vec<String>,
    /// The flag that turns compression off. With a flag that changes nothing, the results show the noise.
    #[arg(
        long,
        value_name = "FLAG",
        allow_hyphen_values = true,
        default_value = "--value-compression=false"
    )]
    pub(crate) off_flag: String,
    /// Run only Keelson.
    #[arg(long)]
    pub(crate) without_etcd: bool,
    /// Number of rounds of `pods` and `kubemix`; the order of the servers alternates.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) rounds: u32,
    /// Number of pods of `pods`; it puts twice as many afterwards.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u64).range(500..=1_000_000))]
    pub(crate) pods: u64,
    /// Number of nodes of `kubemix`.
    #[arg(long, default_value_t = 3000, value_parser = value_parser!(u32).range(1..=100_000))]
    pub(crate) nodes: u32,
    /// Duration of `kubemix` in seconds. It lists each resource once a minute, the large ones first: a
    /// shorter run overstates lists.
    #[arg(long, default_value_t = 60.0, value_parser = positive)]
    pub(crate) seconds: f64,
    /// Number of fresh pairs of servers that `overhead` measures.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) pairs: u32,
    /// Directory for the servers' data. Its disk determines the results.
    #[arg(long, default_value = "target/compare")]
    pub(crate) directory: PathBuf,
    /// First port to use; eight ports for each member follow.
    #[arg(long, default_value_t = 24890, value_parser = value_parser!(u16).range(1..=65_000))]
    pub(crate) port: u16,
    /// The page to write.
    #[arg(long, value_name = "FILE", default_value = "docs/benchmarks/compression.md")]
    pub(crate) out: PathBuf,
}

/// Options of `ratios`.
#[derive(Debug, Args)]
pub(crate) struct RatiosArgs {
    /// Also measure this recording of a real control plane, as scripts/tests/kube/values.sh writes it.
    #[arg(long, value_name = "FILE")]
    pub(crate) recording: Option<PathBuf>,
    /// Random seed for the generated values.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}
