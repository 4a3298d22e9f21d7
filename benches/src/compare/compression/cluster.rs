//! The case `kubemix`: measures the stored size after the fill, and the bytes written during the run.

use super::server::{Server, TRAINING_PAUSE};
use super::{Figures, Options, STORED};
use crate::client::Failure;
use crate::compare::members::endpoint;
use crate::kube::rates::{Cluster, NODES_BY_CHURN};
use crate::kube::run::{self, Filled, Storm};
use crate::load::report::mib;
use crate::values::Content;

const FILLED: &str = "kubemix, filled";
const RUN: &str = "kubemix";

pub(super) async fn run(server: &Server, content: Content, all: &Options) -> Result<Figures, Failure> {
    let options = run::Options {
        endpoint: endpoint(server.port),
        cluster: Cluster {
            nodes: all.nodes,
            churn: all.nodes as f64 / NODES_BY_CHURN,
            apiservers: 2,
            leaders: 20,
            scan_seconds: 60.0,
            compact_seconds: 300.0,
            pods_by_node: 3,
            reads: 0.0,
            event_ttl_seconds: 300,
        },
        seconds: all.servers.seconds,
        storm: Storm::Quiet,
        stretch: None,
        seed: 1,
        content,
        server_pid: Some(server.members.processes()),
    };
    let filled = Filled::new(&options, Some(TRAINING_PAUSE)).await?;
    let before = server.settled().await?;
    let stored = server.stored_bytes().await? / filled.user_bytes as f64;
    let mut figures = vec![
        (FILLED, "user MiB", mib(filled.user_bytes)),
        (FILLED, STORED, stored),
        (FILLED, "MiB on disk", mib(server.disk_bytes())),
    ];

    let report = run::run_filled(&options, filled).await?;
    if report.errors > 0 {
        return Err(Failure::Transport(format!("kubemix failed: {:?}", report.error_kinds)));
    }
    figures.push((RUN, "writes/s", report.writes_per_second));
    figures.extend(report.server.map(|used| (RUN, "server CPU µs/request", used.cpu_us_per_operation)));
    figures.push((RUN, "write p50 ms", report.write_latency_us.p50 / 1e3));
    figures.push((RUN, "write p99 ms", report.write_latency_us.p99 / 1e3));
    figures.extend(server.traffic(RUN, [before, server.settled().await?], report.user_bytes));
    Ok(figures)
}
