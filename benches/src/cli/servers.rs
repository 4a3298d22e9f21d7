//! `start-time`: how long a server takes to start.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use testbed::Process;

use crate::client::{Endpoint, Failure, head_revision};
use crate::clock;
use crate::files::json;

/// Options of `start-time`.
#[derive(Debug, Args)]
pub(crate) struct StartTimeArgs {
    /// Shell command that starts the server. It must not fork, because its process is the one that is killed.
    #[arg(long)]
    server_cmd: String,
    /// Client URL that the server will listen on.
    #[arg(long, default_value = "http://127.0.0.1:2379")]
    endpoint: Endpoint,
    /// File that the server's output is appended to.
    #[arg(long, default_value = "/dev/null")]
    server_log: PathBuf,
    /// Startup timeout in seconds.
    #[arg(long, default_value_t = 60)]
    ready_seconds: u64,
    /// Number of starts.
    #[arg(long, default_value_t = 1)]
    rounds: u64,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn start_time(args: &StartTimeArgs) -> Result<bool, Failure> {
    let (mut times, timeout) = (Vec::new(), Duration::from_secs(args.ready_seconds));
    for _ in 0..args.rounds {
        let begun = clock::now();
        let mut server = Process::start_shell(&args.server_cmd, &args.server_log).map_err(Failure::usage)?;
        server.ready(timeout, async || head_revision(&args.endpoint).await).await?;
        times.push(clock::nanos_between(begun, clock::now()) as f64 / 1e6);
    }
    if args.json {
        println!("{}", json(&BTreeMap::from([("start_ms", times)]))?);
    } else {
        times.iter().for_each(|time| println!("{time:.1} ms to the first linearizable read"));
    }
    Ok(true)
}
