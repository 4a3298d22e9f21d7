//! `scale-out`: runs the cases, and writes the page, the plot and the samples.

use std::fs;
use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::positive;
use crate::client::Failure;
use crate::files;
use crate::scale_out::results::Results;
use crate::scale_out::slow::archive::Archive;
use crate::scale_out::slow::shape::Shape;
use crate::scale_out::{self, page, plot, slow};

/// A part of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ScaleOutCase {
    /// What a write costs each member, under the same load.
    Cost,
    /// How much data fits, with the same quota for each member.
    Capacity,
    /// `puts` and `watched`, but skipped without a writable cgroup and `cc`. This case and all below run in
    /// slow motion.
    Capped,
    /// Puts by 256 callers for each member.
    Puts,
    /// Puts by 99 callers in all.
    FewCallers,
    /// Linearizable gets by 256 callers for each member.
    Gets,
    /// `puts` with three watchers of all keys and prev_kv; repeated at the watchers' pace if they fall
    /// behind.
    Watched,
    /// Whether the watchers' lag keeps growing during --lag-seconds of saturating puts.
    Lag,
    /// `kubemix` with three API servers, for each of --nodes.
    Kubemix,
    /// Check slow motion against a real core, twice the factor, and twice the quota and period.
    Validate,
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
    /// Rounds of every case but capacity; the order of the clusters rotates.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,
    /// Duration of each load in seconds; slow seconds in slow motion.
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
    /// Clusters for slow motion, as MEMBERS or MEMBERSxGROUPS. More than three members form sets of three.
    #[arg(long, value_delimiter = ',', default_value = "3,6,9")]
    pub(crate) shapes: Vec<Shape>,
    /// Slow-motion factor of all clusters
    /// [default: the lowest, from 4, that limits the largest to two thirds of the machine].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=250))]
    pub(crate) factor: Option<u32>,
    /// Use the lowest factor that limits each member to this percentage of one core.
    #[arg(long, conflicts_with = "factor", value_parser = clap::value_parser!(u32).range(10..=10_000))]
    pub(crate) cap_percent: Option<u32>,
    /// Round trip between members, in slow microseconds.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(..=200_000))]
    pub(crate) peer_round_trip_us: u32,
    /// Duration of a sync, in slow microseconds.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(..=200_000))]
    pub(crate) sync_us: u32,
    /// Run slow motion without mutual TLS.
    #[arg(long)]
    pub(crate) no_tls: bool,
    /// Duration of the lag case, in slow seconds.
    #[arg(long, default_value_t = 10.0, value_parser = seconds)]
    pub(crate) lag_seconds: f64,
    /// Numbers of nodes for the kubemix case.
    #[arg(long, value_delimiter = ',', default_value = "50000,100000,200000", value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub(crate) nodes: Vec<u32>,
    /// A second keelson binary to measure in slow motion. The page shows its file name.
    #[arg(long, value_name = "PATH")]
    pub(crate) baseline: Option<PathBuf>,
    /// Clusters that run the baseline.
    #[arg(long, value_delimiter = ',', default_value = "3", requires = "baseline")]
    pub(crate) baseline_shapes: Vec<Shape>,
    /// Name of the build. Slow-motion samples with the same name and conditions accumulate
    /// [default: its version and checksum].
    #[arg(long)]
    pub(crate) label: Option<String>,
    /// Do not fail if the machine has no CPU to spare. Such samples are marked, and never reach the page.
    #[arg(long)]
    pub(crate) allow_busy: bool,
    /// Directory on a tmpfs, in which members in slow motion get a temporary one.
    #[arg(long, default_value = "/dev/shm", value_name = "DIR")]
    pub(crate) memory_directory: PathBuf,
    /// The cgroup in which slow motion creates one for each member [default: this process's own].
    #[arg(long, value_name = "DIR")]
    pub(crate) cgroup: Option<PathBuf>,
    /// Directory in which the members get a temporary one. Its disk determines the results.
    #[arg(long, default_value = "target/scale-out")]
    pub(crate) directory: PathBuf,
    /// First port. A member takes two, and three in slow motion.
    #[arg(long, default_value_t = 25_700, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub(crate) port: u16,
    /// Output directory for scale-out.{md,svg,json}, and for slow motion's scale-out-rates.{md,svg,json}.
    #[arg(long, default_value = "docs/benchmarks")]
    pub(crate) out: PathBuf,
    /// Regenerate the pages and the plots from the JSON files without running anything.
    #[arg(long)]
    pub(crate) render: bool,
}

fn seconds(text: &str) -> Result<f64, String> {
    positive(text)
        .ok()
        .filter(|seconds| *seconds <= 3600.0)
        .ok_or("must be above 0 and at most 3600".to_owned())
}

pub(super) async fn scale_out(args: &ScaleOutArgs) -> Result<bool, Failure> {
    let is_real_time = |case: &ScaleOutCase| matches!(case, ScaleOutCase::Cost | ScaleOutCase::Capacity);
    let (has_real_time, has_slow_motion) = if args.render {
        let has_rates = Archive::exists(&args.out);
        (!has_rates || args.out.join("scale-out.json").exists(), has_rates)
    } else {
        (args.cases.iter().any(is_real_time), !args.cases.iter().all(is_real_time))
    };
    let mut failures = Vec::new();
    if has_real_time {
        failures.extend(real_time(args).await?);
    }
    if has_slow_motion {
        let mut archive = Archive::open(&args.out)?;
        if args.render {
            archive.save()?;
        } else {
            let baseline = args.baseline.as_deref().map(files::binary).transpose()?;
            let keelson = files::keelson(&args.keelson)?;
            failures.extend(slow::run(args, &keelson, baseline.as_deref(), &mut archive).await?);
        }
    }
    failures.iter().for_each(|failure| eprintln!("keelson-load: {failure}"));
    Ok(failures.is_empty())
}

/// Runs or renders the cost and capacity cases; returns their failures.
async fn real_time(args: &ScaleOutArgs) -> Result<Vec<String>, Failure> {
    let [samples, markdown, svg] =
        ["json", "md", "svg"].map(|kind| args.out.join(format!("scale-out.{kind}")));
    let results: Results = if args.render {
        files::read_json(&samples)?
    } else {
        let keelson = files::keelson(&args.keelson)?;
        fs::create_dir_all(&args.out).map_err(|error| files::unusable(&samples, error))?;
        let results = scale_out::run(args, &keelson).await?;
        files::write_json(&samples, &results)?;
        results
    };
    let plot = plot::busiest(&results);
    if let Some(plot) = &plot {
        fs::write(svg, plot)?;
    }
    let page = page::page(&results, plot.is_some(), &fs::read_to_string(&markdown).unwrap_or_default());
    fs::write(markdown, &page)?;
    println!("{page}{}", page::costs(&results));
    let missed = results.checks().into_iter().filter_map(|check| {
        Some(format!("{}: {:.2}, but must be {}", check.name, check.ratio, check.missed_bound()?))
    });
    Ok(results.failures.iter().cloned().chain(missed).collect())
}
