//! `compare`: runs the comparison, and writes its table, plots and samples.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use super::positive;
use crate::client::{Failure, tls};
use crate::compare::cases::{self, Group};
use crate::compare::conditions::Conditions;
use crate::compare::resume::Backlog;
use crate::compare::runner::{self, Options, Program};
use crate::compare::samples::Comparison;
use crate::compare::{cold, plot, table};
use crate::files;
use crate::values::Content;

/// Figures plotted by the size of the store: case, figure.
const BY_SIZE: &[(&str, &str)] = &[
    ("count", "p50 ms"),
    ("count-old", "p50 ms"),
    ("page-any", "p50 ms"),
    ("list-stream", "RSS MiB after"),
    ("restart", "ms to the first read"),
];

/// Options of `compare`.
#[derive(Debug, Args)]
pub(crate) struct CompareArgs {
    /// Cases to run; `put*` matches by prefix
    /// [default: all except those that start with `distance-`, `long-`, `resume-`, `storm` or `summary-`].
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
    #[command(flatten)]
    pub(crate) backlog: Backlog,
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
    #[arg(conflicts_with_all = ["tls", "all_members", "peer_round_trip_ms", "sync_delay_ms", "clients", "changes"])]
    pub(crate) cold: bool,
}

/// Writes samples, table and plots; returns the table.
fn write(out: &Path, name: &str, comparison: &Comparison, groups: &[Group]) -> Result<String, Failure> {
    let mut groups = groups.to_vec();
    for group in &mut groups {
        group.cases.retain(|case| comparison.samples.iter().any(|sample| sample.case == case.id()));
    }
    fs::create_dir_all(out)?;
    let mut plots = Vec::new();
    if let Some(svg) = plot::ratios(comparison, &groups) {
        let file = format!("{name}-ratios.svg");
        fs::write(out.join(&file), svg)?;
        plots.push((file, "how many times better Keelson is than etcd, by figure"));
    }
    for (case, figure) in BY_SIZE {
        if let Some(svg) = plot::by_size(comparison, &groups, case, figure) {
            let file = format!("{name}-{case}.svg");
            fs::write(out.join(&file), svg)?;
            plots.push((file, figure));
        }
    }
    let page = table::page(comparison, &groups, &plots);
    fs::write(out.join(format!("{name}.md")), &page)?;
    files::write_json(&out.join(format!("{name}.json")), comparison)?;
    Ok(page)
}

pub(super) async fn compare(args: &CompareArgs) -> Result<bool, Failure> {
    if args.list_cases {
        cases::list().iter().for_each(|(name, title)| println!("{name:<20} {title}"));
        return Ok(true);
    }
    let kept = || files::read_json::<Comparison>(&args.out.join(format!("{}.json", args.name)));
    if args.render {
        let comparison = kept()?;
        let Comparison { seconds, values, backlog, .. } = comparison;
        let groups = cases::picked(&args.cases, seconds, &comparison.sizes, values, backlog)
            .map_err(Failure::Usage)?;
        println!("{}", write(&args.out, &args.name, &comparison, &groups)?);
        return Ok(true);
    }
    let groups = cases::picked(&args.cases, args.seconds, &args.keys, args.values, args.backlog)
        .map_err(Failure::Usage)?;
    let has_distance =
        args.conditions.peer_round_trip_ms > 0 || groups.iter().any(|group| group.store.distance.is_some());
    if has_distance && args.members == 1 {
        return Err(Failure::Usage(
            "a round trip between members needs a cluster; add --members 3".to_owned(),
        ));
    }
    fs::create_dir_all(&args.directory)?;
    let etcd = if args.without_etcd { PathBuf::new() } else { files::etcd(&args.etcd)? };
    let options = Options {
        etcd: Program { binary: etcd, flags: args.etcd_flag.clone() },
        keelson: Program { binary: files::keelson(&args.keelson)?, flags: args.keelson_flag.clone() },
        rounds: args.rounds,
        seconds: args.seconds,
        sizes: args.keys.clone(),
        directory: fs::canonicalize(&args.directory)?,
        port: args.port,
        members: args.members,
        without_etcd: args.without_etcd,
        quota_bytes: None,
        conditions: args.conditions,
    };
    if args.conditions.tls {
        tls::install(&options.directory)?;
    }
    let keep = |comparison: &Comparison| write(&args.out, &args.name, comparison, &groups).map(drop);
    if args.cold {
        println!("{}", cold::run(&options).await?);
        return Ok(true);
    }
    let begun = if args.resume { Some(kept()?) } else { None };
    let comparison = runner::run(&options, &groups, args.values, args.backlog, begun, keep).await?;
    println!("{}", write(&args.out, &args.name, &comparison, &groups)?);
    Ok(comparison.failures().next().is_none())
}
