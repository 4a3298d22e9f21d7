//! `compression` and `ratios`: run the measurements, and write their tables.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, value_parser};

use super::{positive, print};
use crate::client::Failure;
use crate::compare::compression::{self, Case, Options, Results, page};
use crate::compare::runner::{self, Program};
use crate::files;
use crate::values::ratios::{self, Ratios, VALUES_MIN};

/// The size limit for a recording, which is read into memory.
const RECORDING_BYTES_MAX: u64 = 4 << 30;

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

pub(super) async fn compression(args: &CompressionArgs) -> Result<bool, Failure> {
    let etcd = if args.without_etcd { PathBuf::new() } else { files::etcd(&args.etcd)? };
    let unwritable =
        |path: &Path, error| Failure::Usage(format!("cannot write `{}`: {error}", path.display()));
    fs::create_dir_all(&args.directory).map_err(|error| unwritable(&args.directory, error))?;
    let mut options = Options {
        servers: runner::Options {
            etcd: Program { binary: etcd, flags: Vec::new() },
            keelson: Program { binary: files::keelson(&args.keelson)?, flags: args.keelson_flag.clone() },
            rounds: args.rounds,
            seconds: args.seconds,
            directory: fs::canonicalize(&args.directory)?,
            port: args.port,
            without_etcd: args.without_etcd,
            ..Default::default()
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
