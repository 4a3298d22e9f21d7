//! `nodes`: runs the sizes, and adds them to the page, the plot and the samples.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use clap::{Args, value_parser};

use crate::client::Failure;
use crate::compare::conditions::Conditions;
use crate::compare::nodes::{self, Run, page, plot};
use crate::compare::runner::{Options, Program};
use crate::compare::samples::Side;
use crate::files;

/// Options of `nodes`.
#[derive(Debug, Args)]
pub(crate) struct NodesArgs {
    /// Numbers of nodes, with 40 pods each. Without any, only the page and the plot are regenerated.
    #[arg(value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(crate) sizes: Vec<u32>,
    /// The server to measure.
    #[arg(long, value_enum, default_value_t = Side::Keelson)]
    pub(crate) server: Side,
    /// Path to its binary [default: as in `compare`].
    #[arg(long)]
    pub(crate) binary: Option<PathBuf>,
    /// Cluster size. All members run on this machine, and share the load.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=7))]
    pub(crate) members: u8,
    /// Duration of each run in seconds. An API server restarts halfway.
    #[arg(long, default_value_t = 480, value_parser = value_parser!(u32).range(1..=86_400))]
    pub(crate) seconds: u32,
    /// Directory for the server's data. Its disk determines the results.
    #[arg(long, default_value = "target/compare")]
    pub(crate) directory: PathBuf,
    /// First of four ports per member.
    #[arg(long, default_value_t = 24890, value_parser = value_parser!(u16).range(1..=65_480))]
    pub(crate) port: u16,
    /// Output directory for nodes.md, nodes.svg and nodes.json. Earlier runs of other servers, sizes or
    /// durations are kept.
    #[arg(long, default_value = "docs/benchmarks")]
    pub(crate) out: PathBuf,
}

pub(super) async fn nodes(args: &NodesArgs) -> Result<bool, Failure> {
    let [samples, markdown, svg] = ["json", "md", "svg"].map(|kind| args.out.join(format!("nodes.{kind}")));
    let unusable =
        |reason: String| Failure::Usage(format!("`{}`: {reason}; choose another --out", samples.display()));
    let mut runs: Vec<Run> = match fs::read_to_string(&samples) {
        Ok(text) => serde_json::from_str(&text).map_err(|error| unusable(error.to_string()))?,
        Err(error) if error.kind() == ErrorKind::NotFound && !args.sizes.is_empty() => Vec::new(),
        Err(error) => return Err(unusable(error.to_string())),
    };
    fs::create_dir_all(&args.out).map_err(|error| unusable(error.to_string()))?;
    let mut sizes = args.sizes.clone();
    sizes.sort_unstable();
    for size in sizes {
        eprintln!("{}: {size} nodes", args.server.name());
        let run = nodes::run(&options(args)?, args.server, size, args.seconds).await?;
        let holds = run.holds();
        runs.retain(|earlier| earlier.setup != run.setup);
        runs.push(run);
        runs.sort_by_key(|run| run.setup);
        files::write_json(&samples, &runs)?;
        if !holds {
            break;
        }
    }
    let plot = plot::over_time(&runs);
    if let Some(plot) = &plot {
        fs::write(svg, plot)?;
    }
    let page = page::page(&runs, plot.is_some());
    fs::write(markdown, &page)?;
    println!("{page}");
    Ok(true)
}

fn options(args: &NodesArgs) -> Result<Options, Failure> {
    let find = if args.server == Side::Etcd { files::etcd } else { files::keelson };
    let program = Program { binary: find(&args.binary)?, flags: Vec::new() };
    fs::create_dir_all(&args.directory)?;
    Ok(Options {
        etcd: program.clone(),
        keelson: program,
        directory: fs::canonicalize(&args.directory)?,
        port: args.port,
        members: args.members,
        quota_bytes: Some(nodes::QUOTA_BYTES),
        conditions: Conditions { all_members: true, ..Conditions::default() },
        ..Options::default()
    })
}
