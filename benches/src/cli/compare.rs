//! Options of `compare`.

use std::path::PathBuf;

use clap::Args;

use super::positive;

/// Options of `compare`.
#[derive(Debug, Args)]
pub(crate) struct CompareArgs {
    /// Cases to run; `put*` is all whose name begins so [default: all but those that begin with `long-`].
    pub(crate) cases: Vec<String>,
    /// Name all cases and end.
    #[arg(long)]
    pub(crate) list_cases: bool,
    /// etcd's binary [default: $PEERS/bin/etcd, $PEERS being ~/.cache/keelson-peers if not set].
    #[arg(long)]
    pub(crate) etcd: Option<PathBuf>,
    /// Keelson's binary [default: keelson beside this program].
    #[arg(long)]
    pub(crate) keelson: Option<PathBuf>,
    /// One more flag of etcd, as --etcd-flag=--quota-backend-bytes=8589934592.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true)]
    pub(crate) etcd_flag: Vec<String>,
    /// One more flag of Keelson.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true)]
    pub(crate) keelson_flag: Vec<String>,
    /// Run Keelson alone: for stores on which etcd would take hours.
    #[arg(long)]
    pub(crate) without_etcd: bool,
    /// Rounds; which one goes first changes by round.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,
    /// Seconds of one load.
    #[arg(long, default_value_t = 5.0, value_parser = positive)]
    pub(crate) seconds: f64,
    /// Keys in the stores of the cases that count, page and list; several sizes as 100000,1000000. Values are 1 KiB.
    #[arg(long, default_value = "200000", value_delimiter = ',')]
    pub(crate) keys: Vec<u64>,
    /// Where both keep their data while it runs. What decides is its disk.
    #[arg(long, default_value = "target/compare")]
    pub(crate) directory: PathBuf,
    /// Members of etcd and of Keelson, all on this machine. With several, loads go to the leader, CPU and memory are summed,
    /// and `restart` is the time from the leader's kill -9 to the first read at another member.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub(crate) members: u8,
    /// The servers' port; those behind it are used too, two for each member of either side.
    #[arg(long, default_value_t = 24890)]
    pub(crate) port: u16,
    /// Where table, plots and samples go.
    #[arg(long, default_value = "docs/benchmarks")]
    pub(crate) out: PathBuf,
    /// Their name there: NAME.md, NAME.json, NAME-ratios.svg.
    #[arg(long, default_value = "compare")]
    pub(crate) name: String,
    /// Go on with what NAME.json has of a run that was cut off.
    #[arg(long, conflicts_with = "render")]
    pub(crate) resume: bool,
    /// Run nothing: make table and plots anew from NAME.json.
    #[arg(long)]
    pub(crate) render: bool,
}
