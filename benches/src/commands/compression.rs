//! `compression` and `ratios`: run the measurements, and write their tables.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::compare::{binary, etcd_default};
use super::print;
use crate::cli::{CompressionArgs, RatiosArgs};
use crate::client::Failure;
use crate::compare::compression::{self, Options, Results, page};
use crate::compare::runner::{self, Program};
use crate::values::ratios::{self, Ratios, VALUES_MIN};

/// The size limit for a recording, which is read into memory.
const RECORDING_BYTES_MAX: u64 = 4 << 30;

pub(super) async fn compression(args: &CompressionArgs) -> Result<bool, Failure> {
    let beside = || std::env::current_exe().unwrap_or_default().with_file_name("keelson");
    let etcd = if args.without_etcd { PathBuf::new() } else { binary(args.etcd.as_ref(), etcd_default)? };
    let unwritable =
        |path: &Path, error| Failure::Usage(format!("cannot write `{}`: {error}", path.display()));
    fs::create_dir_all(&args.directory).map_err(|error| unwritable(&args.directory, error))?;
    let mut options = Options {
        servers: runner::Options {
            etcd: Program { binary: etcd, flags: Vec::new() },
            keelson: Program {
                binary: binary(args.keelson.as_ref(), beside)?,
                flags: args.keelson_flag.clone(),
            },
            rounds: args.rounds,
            seconds: args.seconds,
            sizes: Vec::new(),
            directory: fs::canonicalize(&args.directory)?,
            port: args.port,
            members: 1,
            without_etcd: args.without_etcd,
            quota_bytes: None,
            conditions: Default::default(),
        },
        off_flag: args.off_flag.clone(),
        pods: args.pods,
        nodes: args.nodes as usize,
        pairs: args.pairs,
    };
    let head = page::head(&options, &command(args))?;
    let mut results = Results::default();
    for &members in &args.members {
        options.servers.members = members;
        for &case in &args.cases {
            compression::run(&options, case, &mut results).await?;
            let text = format!("{head}{}\n{}", page::disk_tables(&results), page::METHOD);
            fs::write(&args.out, text).map_err(|error| unwritable(&args.out, error))?;
        }
    }
    println!("{}", page::tables(&results));
    let beyond = results.beyond_bounds();
    beyond.iter().for_each(|line| eprintln!("{line}"));
    Ok(beyond.is_empty())
}

/// The options that shape the results, without paths.
fn command(
    CompressionArgs { rounds, pods, nodes, seconds, pairs, keelson_flag, .. }: &CompressionArgs,
) -> String {
    let sizes =
        format!("--rounds {rounds} --pods {pods} --nodes {nodes} --seconds {seconds} --pairs {pairs}");
    keelson_flag
        .iter()
        .fold(format!("keelson-load compression {sizes}"), |line, flag| line + " --keelson-flag=" + flag)
}

pub(super) fn ratios(args: &RatiosArgs) -> Result<bool, Failure> {
    let mut sources = BTreeMap::new();
    if let Some(path) = &args.recording {
        sources.insert("recorded", recorded(path)?);
    }
    sources.insert("generated", ratios::measure(&ratios::generated(args.seed))?);
    print(&sources, args.json, table)?;
    Ok(true)
}

fn recorded(path: &Path) -> Result<Vec<Ratios>, Failure> {
    let unusable = |reason: String| {
        Failure::Usage(format!(
            "cannot use `{}`: {reason}; scripts/tests/kube/values.sh writes a recording",
            path.display()
        ))
    };
    let metadata = fs::metadata(path).map_err(|error| unusable(error.to_string()))?;
    if !metadata.is_file() || metadata.len() > RECORDING_BYTES_MAX {
        return Err(unusable("not a regular file of at most 4 GiB".to_owned()));
    }
    let file = fs::read(path).map_err(|error| unusable(error.to_string()))?;
    let history = ratios::recorded(file.into())
        .map_err(|offset| unusable(format!("the record at byte {offset} is longer than the file")))?;
    let measured = ratios::measure(&history)?;
    if measured.is_empty() {
        return Err(unusable(format!("no resource has {VALUES_MIN} values")));
    }
    Ok(measured)
}

fn table(sources: &BTreeMap<&str, Vec<Ratios>>) -> String {
    let mut lines = vec![format!(
        "{:<10} {:<20} {:>7} {:>10} {:>6} {:>9} {:>11}",
        "source", "resource", "values", "mean bytes", "alone", "previous", "dictionary"
    )];
    let share = |share: Option<f64>| share.map_or("-".to_owned(), |share| format!("{share:.3}"));
    for (source, resources) in sources {
        for Ratios { resource, values, mean_bytes, alone, previous, dictionary } in resources {
            let (previous, dictionary) = (share(*previous), share(*dictionary));
            lines.push(format!(
                "{source:<10} {resource:<20} {values:>7} {mean_bytes:>10} {alone:>6.3} {previous:>9} {dictionary:>11}"
            ));
        }
    }
    lines.join("\n")
}
