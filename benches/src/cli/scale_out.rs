//! Options of `scale-out`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::positive;

/// A part of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ScaleOutCase {
    /// What a write costs each member, under the same load.
    Cost,
    /// How much data fits, with the same quota for each member.
    Capacity,
    /// The highest rate, with the same CPU limit for each member. Needs a writable cgroup.
    Capped,
}

/// Options of `scale-out`.
#[derive(Debug, Args)]
pub(crate) struct ScaleOutArgs {
    /// Cases to run.
    #[arg(value_enum, default_values = ["cost", "capacity", "capped"])]
    pub(crate) cases: Vec<ScaleOutCase>,
    /// Path to the keelson binary [default: keelson in this binary's directory].
    #[arg(long)]
    pub(crate) keelson: Option<PathBuf>,
    /// Extra flag for every member.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true)]
    pub(crate) keelson_flag: Vec<String>,
    /// Rounds of the cost case; the order of the clusters rotates.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,
    /// Duration of each load in seconds.
    #[arg(long, default_value_t = 4.0, value_parser = seconds)]
    pub(crate) seconds: f64,
    /// Updates per second for the whole cluster, in the cost case.
    #[arg(long, default_value_t = 4500, value_parser = clap::value_parser!(u32).range(3..))]
    pub(crate) rate: u32,
    /// Number of keys that are updated. Values are 1 KiB.
    #[arg(long, default_value_t = 18_000, value_parser = clap::value_parser!(u64).range(3_000..=10_000_000))]
    pub(crate) keys: u64,
    /// Each member's quota in the capacity case, in MiB.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u64).range(2..=65_536))]
    pub(crate) quota_mib: u64,
    /// Each member's CPU limit in the capped case, in percent of one core.
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u32).range(10..=10_000))]
    pub(crate) cap_percent: u32,
    /// The cgroup in which the capped case creates one for each member [default: this process's own].
    #[arg(long, value_name = "DIR")]
    pub(crate) cgroup: Option<PathBuf>,
    /// Directory in which the members get a temporary one. Its disk determines the results.
    #[arg(long, default_value = "target/scale-out")]
    pub(crate) directory: PathBuf,
    /// First of 18 ports.
    #[arg(long, default_value_t = 25_700, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub(crate) port: u16,
    /// Output directory for scale-out.md, scale-out.svg and scale-out.json.
    #[arg(long, default_value = "docs/benchmarks")]
    pub(crate) out: PathBuf,
    /// Regenerate the page and the plot from scale-out.json without running anything.
    #[arg(long)]
    pub(crate) render: bool,
}

fn seconds(text: &str) -> Result<f64, String> {
    positive(text)
        .ok()
        .filter(|seconds| *seconds <= 3600.0)
        .ok_or("must be above 0 and at most 3600".to_owned())
}
