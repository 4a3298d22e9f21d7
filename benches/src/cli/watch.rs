//! `watch`: measures the fan-out of events.

use std::time::Duration;

use clap::Args;

use super::{positive, print};
use crate::client::{Endpoint, Failure};
use crate::load::driver::{Limit, Plan};
use crate::load::payload::Values;
use crate::load::process::Processes;
use crate::values::Content;
use crate::watch::crowd::Shape;
use crate::watch::fanout::{self, Options};
use crate::watch::report::Report;
use crate::watch::stamp::STAMP_BYTES;

/// Missing events count as lost once none has arrived for this long.
const LOST_AFTER: Duration = Duration::from_secs(10);

/// Options of `watch`.
#[derive(Debug, Clone, Args)]
pub(crate) struct WatchArgs {
    /// Client URL of the server.
    #[arg(long, default_value = "http://127.0.0.1:2379")]
    pub(crate) endpoint: Endpoint,
    /// Number of watchers.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) watchers: u32,
    /// Number of TCP connections for watchers; the writer has its own.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) connections: u16,
    /// Watch streams per connection, which share its watchers; etcd's client opens one.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) streams: u16,
    /// Number of distinct prefixes. Watchers and puts are assigned round-robin, so each event has watchers / prefixes receivers.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) prefixes: u32,
    /// Request the previous version of each key, as kube-apiserver does.
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Progress requests per second, round-robin over the streams; a stream with an outstanding request is skipped.
    #[arg(long, value_parser = positive, value_name = "RATE", num_args = 0..=1, default_missing_value = "10")]
    pub(crate) progress: Option<f64>,
    /// Puts per second, open loop.
    #[arg(long, default_value_t = 2000.0, value_parser = positive)]
    pub(crate) rate: f64,
    /// Maximum number of concurrent puts per member.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) calls: u16,
    /// Write duration in seconds.
    #[arg(long, default_value_t = 5.0, value_parser = positive)]
    pub(crate) seconds: f64,
    /// Key prefix.
    #[arg(long, default_value = "/watch/")]
    pub(crate) prefix: String,
    /// Key size in bytes.
    #[arg(long, default_value_t = 60)]
    pub(crate) key_size: usize,
    /// What the values are. Realistic ones are pods of about 6 KB. The send timestamp replaces the first bytes of each.
    #[arg(long, value_enum, default_value_t = Content::Random)]
    pub(crate) values: Content,
    /// Size of a random value in bytes.
    #[arg(long, default_value_t = 1024, value_parser = stamped_size)]
    pub(crate) value_size: usize,
    /// Number of distinct keys.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) keys: u64,
    /// Random seed for keys and values.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// PID of the server; reports its CPU time per event and memory.
    #[arg(long)]
    pub(crate) server_pid: Option<Processes>,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

fn stamped_size(text: &str) -> Result<usize, String> {
    match text.parse::<usize>() {
        Ok(size) if size >= STAMP_BYTES => Ok(size),
        _ => Err(format!("must be at least {STAMP_BYTES}, to hold the send timestamp")),
    }
}

/// The prefixes watched: the one given, or numbered ones below it.
fn prefixes(prefix: &str, count: u32) -> Vec<String> {
    if count == 1 {
        return vec![prefix.to_owned()];
    }
    (0..count).map(|number| format!("{prefix}{number:05}/")).collect()
}

pub(super) async fn watch(args: &WatchArgs) -> Result<bool, Failure> {
    let report = fanout::run(&Options {
        shape: Shape {
            endpoint: args.endpoint.clone(),
            connections: args.connections.into(),
            streams: args.streams.into(),
            watchers: args.watchers as usize,
            prefixes: prefixes(&args.prefix, args.prefixes),
            prev_kv: args.prev_kv,
        },
        writer: Plan {
            endpoint: args.endpoint.clone(),
            connections: args.endpoint.members(),
            calls: args.calls.into(),
            limit: Limit::Time(Duration::from_secs_f64(args.seconds)),
            rate: Some(args.rate),
        },
        progress: args.progress,
        key_bytes: args.key_size,
        values: Values::of(args.values, args.value_size, args.seed),
        keys: args.keys,
        seed: args.seed,
        lost_after: LOST_AFTER,
        server_pid: args.server_pid.clone(),
    })
    .await?;
    print(&report, args.json, Report::text)?;
    Ok(report.errors == 0)
}
