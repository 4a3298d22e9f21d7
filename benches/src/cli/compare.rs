//! Options of `compare`.

use std::path::PathBuf;

use clap::Args;

use super::positive;
use crate::compare::conditions::Conditions;
use crate::values::Content;

/// Options of `compare`.
#[derive(Debug, Args)]
pub(crate) struct CompareArgs {
    /// Cases to run; `put*` matches by prefix
    /// [default: all except those that start with `distance-`, `long-`, `storm` or `summary-`].
    pub(crate) cases: Vec<String>,
    /// List all cases and exit.
    #[arg(long)]
    pub(crate) list_cases: bool,
    /// Path to the etcd binary [default: $PEERS/bin/etcd; $PEERS defaults to ~/.cache/keelson-peers].
    #[arg(long)]
    pub(crate) etcd: Option<PathBuf>,
    /// Path to the keelson binary [default: keelson in this binary's directory].
    #[arg(long)]
    pub(crate) keelson: Option<PathBuf>,
    /// Extra flag for etcd, such as --etcd-flag=--quota-backend-bytes=8589934592.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true)]
    pub(crate) etcd_flag: Vec<String>,
    /// Extra flag for Keelson.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true)]
    pub(crate) keelson_flag: Vec<String>,
    /// Run only Keelson, for data sets on which etcd would take hours.
    #[arg(long)]
    pub(crate) without_etcd: bool,
    /// Number of rounds; the order of the two servers alternates.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,
    /// Duration of each load in seconds; a storm takes four times as long.
    #[arg(long, default_value_t = 5.0, value_parser = positive)]
    pub(crate) seconds: f64,
    /// Number of keys for the count, page, list, snapshot, storm and summary cases; separate several sizes
    /// with commas.
    #[arg(long, default_value = "200000", value_delimiter = ',')]
    pub(crate) keys: Vec<u64>,
    /// What the values are: pods of about 6 KB, or 1 KiB of random bytes. Storms, and cases that state their
    /// values, keep their own.
    #[arg(long, value_enum, default_value_t = Content::Random)]
    pub(crate) values: Content,
    /// Directory for both servers' data. Its disk determines the results.
    #[arg(long, default_value = "target/compare")]
    pub(crate) directory: PathBuf,
    /// Cluster size for both etcd and Keelson, all on this machine. With several members, load goes to the
    /// leader, CPU and memory are summed, and `restart` is the time from kill -9 of the leader to the first
    /// read on another member.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub(crate) members: u8,
    #[command(flatten)]
    pub(crate) conditions: Conditions,
    /// First port to use; each member of either cluster takes two ports, or four with TLS or a round trip.
    #[arg(long, default_value_t = 24890, value_parser = clap::value_parser!(u16).range(1..=65_480))]
    pub(crate) port: u16,
    /// Output directory for the table, plots and samples.
    #[arg(long, default_value = "docs/benchmarks")]
    pub(crate) out: PathBuf,
    /// Base name of the output files: NAME.md, NAME.json, NAME-ratios.svg.
    #[arg(long, default_value = "compare")]
    pub(crate) name: String,
    /// Resume an interrupted run from NAME.json.
    #[arg(long, conflicts_with = "render")]
    pub(crate) resume: bool,
    /// Regenerate the table and plots from NAME.json without running anything.
    #[arg(long)]
    pub(crate) render: bool,
    /// Instead of the cases, measure a start and a list with an empty page cache, on a volume of 500 IOPS and
    /// 100 MiB/s. Needs root.
    ///
    /// One member gets 60,000 puts of 5 KB of random bytes to 30,000 keys in random order, and a compaction.
    ///
    /// It is killed, and restarts on the volume: once for a single Range, and once for pages of 500.
    ///
    /// The volume is a loop device with direct I/O. A cgroup limits its reads and its writes separately. Both
    /// are removed afterwards.
    #[arg(long, conflicts_with_all = ["cases", "members", "keys", "values", "seconds", "resume", "render", "name", "out"])]
    #[arg(conflicts_with_all = ["tls", "all_members", "peer_round_trip_ms", "sync_delay_ms"])]
    pub(crate) cold: bool,
}
