//! `kubemix`: runs the load of a simulated Kubernetes cluster.

use std::time::Duration;

use clap::Args;

use super::{positive, print};
use crate::client::{Endpoint, Failure};
use crate::kube::rates::{Cluster, NODES_BY_CHURN};
use crate::kube::report::Report;
use crate::kube::run::{self, Options, Storm};
use crate::load::process::Processes;
use crate::values::Content;

/// Options of `kubemix`.
#[derive(Debug, Args)]
pub(crate) struct KubeArgs {
    /// Client URL of the server. Keys under /registry/ are deleted first.
    #[arg(long, default_value = "http://127.0.0.1:2379")]
    pub(crate) endpoint: Endpoint,
    /// Number of nodes. Most writes are node lease renewals, one per node every ten seconds.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) nodes: u32,
    /// Pods started and stopped per second [default: nodes / 250].
    #[arg(long)]
    pub(crate) churn: Option<f64>,
    /// Number of API servers; each watches all resources and lists them in turn.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(crate) apiservers: u16,
    /// Number of components that use leader election.
    #[arg(long, default_value_t = 20)]
    pub(crate) leaders: u16,
    /// Period in seconds in which an API server lists every resource once.
    #[arg(long, default_value_t = 375.0, value_parser = positive)]
    pub(crate) scan_seconds: f64,
    /// Compaction interval in seconds; each compacts to the revision that was current at the previous one.
    #[arg(long, default_value_t = 300.0, value_parser = positive)]
    pub(crate) compact_seconds: f64,
    /// Initial pods per node.
    #[arg(long, default_value_t = 10)]
    pub(crate) pods_by_node: u16,
    /// Single-object reads per second, in addition to those caused by writes.
    #[arg(long, default_value_t = 0.0)]
    pub(crate) reads: f64,
    /// Event TTL in seconds; kube-apiserver's default is one hour.
    #[arg(long, default_value_t = 3660, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) event_ttl: u32,
    /// Print interim results at this interval, to show drift in a long run.
    #[arg(long, value_parser = positive, value_name = "SECONDS")]
    pub(crate) every: Option<f64>,
    /// Load spike to trigger halfway through the run.
    #[arg(long, value_enum, default_value_t = Storm::Quiet)]
    pub(crate) storm: Storm,
    /// Duration of the run in seconds.
    #[arg(long, default_value_t = 30.0, value_parser = positive)]
    pub(crate) seconds: f64,
    /// What the values are.
    #[arg(long, value_enum, default_value_t = Content::Realistic)]
    pub(crate) values: Content,
    /// Random seed for names, sizes, values and arrival times.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// PID of the server; reports its CPU time per request and memory.
    #[arg(long)]
    pub(crate) server_pid: Option<Processes>,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

pub(super) async fn kubemix(args: &KubeArgs) -> Result<bool, Failure> {
    let churn = args.churn.unwrap_or(f64::from(args.nodes) / NODES_BY_CHURN);
    if !churn.is_finite() || churn < 0.0 {
        return Err(Failure::Usage(format!("--churn {churn} is no rate")));
    }
    if !args.reads.is_finite() || args.reads < 0.0 {
        return Err(Failure::Usage(format!("--reads {} is no rate", args.reads)));
    }
    let report = run::run(&Options {
        endpoint: args.endpoint.clone(),
        cluster: Cluster {
            nodes: args.nodes as usize,
            churn,
            apiservers: args.apiservers.into(),
            leaders: args.leaders.into(),
            scan_seconds: args.scan_seconds,
            compact_seconds: args.compact_seconds,
            pods_by_node: args.pods_by_node.into(),
            reads: args.reads,
            event_ttl_seconds: args.event_ttl,
        },
        seconds: args.seconds,
        storm: args.storm,
        stretch: args.every.map(Duration::from_secs_f64),
        seed: args.seed,
        content: args.values,
        server_pid: args.server_pid.clone(),
    })
    .await?;
    print(&report, args.json, Report::text)?;
    Ok(report.errors == 0)
}
