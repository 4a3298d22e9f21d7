//! `kubemix`: runs the load of a simulated Kubernetes cluster.

use std::time::Duration;

use super::print;
use crate::cli::KubeArgs;
use crate::client::Failure;
use crate::kube::rates::{Cluster, NODES_BY_CHURN};
use crate::kube::report::Report;
use crate::kube::run::{self, Options};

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
