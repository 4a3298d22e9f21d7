//! What starts servers, or checks the promises of one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::positive;
use crate::client::{Endpoint, Failure};
use crate::clock;
use crate::files::json;
use crate::launch::Process;
use crate::rounds::names::VALUE_BYTES_MIN;
use crate::rounds::run::{Options, run};

/// Options of starting a server.
#[derive(Debug, Clone, Args)]
pub(crate) struct ServerArgs {
    /// Shell command that starts the server. It must not fork, because its process is the one that is killed.
    #[arg(long)]
    pub(crate) server_cmd: String,
    /// Client URL that the server will listen on.
    #[arg(long, default_value = "http://127.0.0.1:2379")]
    pub(crate) endpoint: Endpoint,
    /// File that the server's output is appended to.
    #[arg(long, default_value = "/dev/null")]
    pub(crate) server_log: PathBuf,
    /// Startup timeout in seconds.
    #[arg(long, default_value_t = 60)]
    pub(crate) ready_seconds: u64,
}

impl ServerArgs {
    /// Starts the server. Returns it with its revision, and the milliseconds to its first linearizable read.
    pub(crate) async fn start(&self) -> Result<(Process, i64, f64), Failure> {
        let begun = clock::now();
        let mut server = Process::start_shell(&self.server_cmd, &self.server_log)?;
        let revision = server.ready(&self.endpoint, Duration::from_secs(self.ready_seconds)).await?;
        Ok((server, revision, clock::nanos_between(begun, clock::now()) as f64 / 1e6))
    }
}

/// Options of `start-time`.
#[derive(Debug, Args)]
pub(crate) struct StartTimeArgs {
    #[command(flatten)]
    pub(crate) server: ServerArgs,
    /// Number of starts.
    #[arg(long, default_value_t = 1)]
    pub(crate) rounds: u64,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

/// Options of what the rounds' writers do.
#[derive(Debug, Clone, Args)]
pub(crate) struct WriterArgs {
    /// Number of TCP connections for writers.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) connections: u16,
    /// Writers per connection.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) calls: u16,
    /// Number of distinct keys; keep it small so that writers conflict.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) keys: u32,
    /// Value size in bytes.
    #[arg(long, default_value_t = 256, value_parser = value_size)]
    pub(crate) value_size: usize,
    /// Random seed.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
}

/// Options of `kill-rounds`.
#[derive(Debug, Args)]
pub(crate) struct KillRoundsArgs {
    #[command(flatten)]
    pub(crate) server: ServerArgs,
    #[command(flatten)]
    pub(crate) writers: WriterArgs,
    /// Number of rounds.
    #[arg(long, default_value_t = 10)]
    pub(crate) rounds: u64,
    /// Minimum and maximum load duration per round, in milliseconds.
    #[arg(long, default_value = "500..2000", value_parser = milliseconds)]
    pub(crate) round_ms: (u64, u64),
    /// Percentage of rounds in which the server is also killed during startup.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(..=100))]
    pub(crate) kill_starting_percent: u32,
    /// Compact every N rounds; 0 disables compaction.
    #[arg(long, default_value_t = 10)]
    pub(crate) compact_every: u64,
}

/// Options of `verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Client URL of the server.
    #[arg(long, default_value = "http://127.0.0.1:2379")]
    pub(crate) endpoint: Endpoint,
    #[command(flatten)]
    pub(crate) writers: WriterArgs,
    /// Load duration in seconds.
    #[arg(long, default_value_t = 5.0, value_parser = positive)]
    pub(crate) seconds: f64,
}

fn value_size(text: &str) -> Result<usize, String> {
    match text.parse::<usize>() {
        Ok(size) if size >= VALUE_BYTES_MIN => Ok(size),
        _ => Err(format!("must be at least {VALUE_BYTES_MIN}, to hold the ID of the write")),
    }
}

/// Reads `500..2000`, or `700` for always the same.
fn milliseconds(text: &str) -> Result<(u64, u64), String> {
    let (from, to) = text.split_once("..").unwrap_or((text, text));
    match (from.parse(), to.parse()) {
        (Ok(from), Ok(to)) if from <= to => Ok((from, to)),
        _ => Err("must be SHORTEST..LONGEST in milliseconds".to_owned()),
    }
}

pub(super) async fn start_time(args: &StartTimeArgs) -> Result<bool, Failure> {
    let mut times = Vec::new();
    for _ in 0..args.rounds {
        let (mut server, _, start_ms) = args.server.start().await?;
        times.push(start_ms);
        server.kill()?;
    }
    if args.json {
        println!("{}", json(&BTreeMap::from([("start_ms", times)]))?);
    } else {
        times.iter().for_each(|time| println!("{time:.1} ms to the first linearizable read"));
    }
    Ok(true)
}

pub(super) async fn kill_rounds(args: KillRoundsArgs) -> Result<bool, Failure> {
    let KillRoundsArgs { server, writers, rounds, round_ms, kill_starting_percent, compact_every } = args;
    let (endpoint, server) = (server.endpoint.clone(), Some(server));
    run_rounds(&Options { endpoint, server, writers, rounds, round_ms, kill_starting_percent, compact_every })
        .await
}

pub(super) async fn verify(VerifyArgs { endpoint, writers, seconds }: VerifyArgs) -> Result<bool, Failure> {
    let load_ms = (seconds * 1000.0) as u64;
    run_rounds(&Options {
        endpoint,
        server: None,
        writers,
        rounds: 1,
        round_ms: (load_ms, load_ms),
        kill_starting_percent: 0,
        compact_every: 0,
    })
    .await
}

async fn run_rounds(options: &Options) -> Result<bool, Failure> {
    let summary = run(options).await?;
    println!("{}", json(&summary)?);
    Ok(summary.findings.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_lengths() {
        assert_eq!(milliseconds("500..2000"), Ok((500, 2000)));
        assert_eq!(milliseconds("700"), Ok((700, 700)));
    }
}
