//! `scale-out`: runs the cases, and writes the page, the plot and the samples.

use std::fs;
use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::positive;
use crate::client::Failure;
use crate::files;
use crate::scale_out::results::Results;
use crate::scale_out::{self, page, plot};

/// A part of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ScaleOutCase {
    /// What a write costs each member, under the same load.
    Cost,
    /// How much data fits, with the same quota for each member.
    Capacity,
}

/// Options of `scale-out`.
#[derive(Debug, Args)]
pub(crate) struct ScaleOutArgs {
    /// Cases to run.
    #[arg(value_enum, default_values = ["cost", "capacity"])]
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
    /// Directory in which the members get a temporary one. Its disk determines the results.
    #[arg(long, default_value = "target/scale-out")]
    pub(crate) directory: PathBuf,
    /// First port. A member takes two.
    #[arg(long, default_value_t = 25_700, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub(crate) port: u16,
    /// Output directory for scale-out.{md,svg,json}.
    #[arg(long, default_value = "docs/benchmarks")]
    pub(crate) out: PathBuf,
    /// Regenerate the page and the plot from the JSON file without running anything.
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
    let failures = Vec::from_iter(results.failures.iter().cloned().chain(missed));
    failures.iter().for_each(|failure| eprintln!("keelson-load: {failure}"));
    Ok(failures.is_empty())
}
