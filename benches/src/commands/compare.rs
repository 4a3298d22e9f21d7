//! `compare`: runs the comparison, and writes its table, plots and samples.

use std::fs;
use std::path::{Path, PathBuf};

use super::json;
use crate::cli::CompareArgs;
use crate::client::Failure;
use crate::compare::cases::{self, Group};
use crate::compare::conditions::certificates;
use crate::compare::runner::{self, Options, Program};
use crate::compare::samples::Comparison;
use crate::compare::{cold, plot, table};

/// Figures plotted by the size of the store: case, figure.
const BY_SIZE: &[(&str, &str)] = &[
    ("count", "p50 ms"),
    ("count-old", "p50 ms"),
    ("page-any", "p50 ms"),
    ("list-stream", "RSS MiB after"),
    ("restart", "ms to the first read"),
];

/// The default path of the etcd binary.
pub(super) fn etcd_default() -> PathBuf {
    let peers = std::env::var_os("PEERS").map(PathBuf::from);
    let home = std::env::var_os("HOME").map(PathBuf::from).unwrap_or_default();
    peers.unwrap_or_else(|| home.join(".cache/keelson-peers")).join("bin/etcd")
}

pub(super) fn binary(given: Option<&PathBuf>, default: impl FnOnce() -> PathBuf) -> Result<PathBuf, Failure> {
    let path = given.cloned().unwrap_or_else(default);
    fs::canonicalize(&path)
        .map_err(|error| Failure::Usage(format!("cannot find `{}`: {error}", path.display())))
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
    fs::write(out.join(format!("{name}.json")), json(comparison)? + "\n")?;
    Ok(page)
}

/// Loads the samples of an earlier run.
fn kept(args: &CompareArgs) -> Result<Comparison, Failure> {
    let path = args.out.join(format!("{}.json", args.name));
    let unusable = |reason: String| Failure::Usage(format!("`{}`: {reason}", path.display()));
    let text = fs::read_to_string(&path).map_err(|error| unusable(error.to_string()))?;
    serde_json::from_str(&text).map_err(|error| unusable(error.to_string()))
}

pub(super) async fn compare(args: &CompareArgs) -> Result<bool, Failure> {
    if args.list_cases {
        cases::list().iter().for_each(|(name, title)| println!("{name:<20} {title}"));
        return Ok(true);
    }
    if args.render {
        let comparison = kept(args)?;
        let groups = cases::picked(&args.cases, comparison.seconds, &comparison.sizes, comparison.values)
            .map_err(Failure::Usage)?;
        println!("{}", write(&args.out, &args.name, &comparison, &groups)?);
        return Ok(true);
    }
    let groups = cases::picked(&args.cases, args.seconds, &args.keys, args.values).map_err(Failure::Usage)?;
    let has_distance =
        args.conditions.peer_round_trip_ms > 0 || groups.iter().any(|group| group.store.distance.is_some());
    if has_distance && args.members == 1 {
        return Err(Failure::Usage(
            "a round trip between members needs a cluster; add --members 3".to_owned(),
        ));
    }
    let beside = || std::env::current_exe().unwrap_or_default().with_file_name("keelson");
    fs::create_dir_all(&args.directory)?;
    let etcd = if args.without_etcd { PathBuf::new() } else { binary(args.etcd.as_ref(), etcd_default)? };
    let options = Options {
        etcd: Program { binary: etcd, flags: args.etcd_flag.clone() },
        keelson: Program { binary: binary(args.keelson.as_ref(), beside)?, flags: args.keelson_flag.clone() },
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
        certificates::install(&options.directory)?;
    }
    let keep = |comparison: &Comparison| write(&args.out, &args.name, comparison, &groups).map(drop);
    if args.cold {
        println!("{}", cold::run(&options).await?);
        return Ok(true);
    }
    let begun = if args.resume { Some(kept(args)?) } else { None };
    let comparison = runner::run(&options, &groups, args.values, begun, keep).await?;
    println!("{}", write(&args.out, &args.name, &comparison, &groups)?);
    Ok(comparison.failures().next().is_none())
}
