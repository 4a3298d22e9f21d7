//! `nodes`: runs the sizes, and adds them to the page, the plot and the samples.

use std::fs;
use std::io::ErrorKind;

use super::compare::{binary, etcd_default};
use super::json;
use crate::cli::NodesArgs;
use crate::client::Failure;
use crate::compare::conditions::Conditions;
use crate::compare::nodes::{self, Run, page, plot};
use crate::compare::runner::{Options, Program};
use crate::compare::samples::Side;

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
        fs::write(&samples, json(&runs)? + "\n")?;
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
    let default = || match args.server {
        Side::Etcd => etcd_default(),
        Side::Keelson => std::env::current_exe().unwrap_or_default().with_file_name("keelson"),
    };
    let program = Program { binary: binary(args.binary.as_ref(), default)?, flags: Vec::new() };
    fs::create_dir_all(&args.directory)?;
    Ok(Options {
        etcd: program.clone(),
        keelson: program,
        rounds: 1,
        seconds: args.seconds.into(),
        sizes: Vec::new(),
        directory: fs::canonicalize(&args.directory)?,
        port: args.port,
        members: args.members,
        without_etcd: false,
        quota_bytes: Some(nodes::QUOTA_BYTES),
        conditions: Conditions { all_members: true, ..Conditions::default() },
    })
}
