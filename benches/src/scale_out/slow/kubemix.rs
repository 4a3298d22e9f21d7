//! `kubemix` with three API servers: filled in real time, and run in slow motion.

use super::emulation::Emulation;
use super::samples::{Cpu, Figures, Kubemix};
use crate::client::Failure;
use crate::kube::objects::{Names, WRITTEN};
use crate::kube::rates::{Cluster, NODES_BY_CHURN};
use crate::kube::run::{Filled, Options, Storm, run_between};
use crate::kube::tally::HEARTBEAT;
use crate::load::payload::slot_random;
use crate::scale_out::watchers::WATCHERS;
use crate::values::Content;

/// Each resource but leases starts with one object for so many nodes: the pods that stop in ten seconds.
const NODES_PER_OBJECT: usize = 25;
/// Keys of each resource from which its boundaries are chosen.
const SAMPLED_KEYS: usize = 2000;

/// Boundaries that give each of `groups` an equal part of every resource. A run is too short for the
/// reconciler to find them.
pub(super) fn boundaries(groups: usize) -> Vec<String> {
    let (names, mut random, mut boundaries) = (Names::new(), slot_random(0, 0), Vec::new());
    for resource in WRITTEN {
        let mut keys =
            Vec::from_iter((0..SAMPLED_KEYS).map(|_| names.object(resource, &mut random).key.clone()));
        keys.sort();
        boundaries.push(resource.prefix().to_owned());
        boundaries
            .extend((1..groups).map(|part| keys[SAMPLED_KEYS * part / groups].escape_ascii().to_string()));
    }
    boundaries.sort();
    boundaries
}

/// Fills the cluster, slows it down, and runs the load. Failed requests are in the figures: they show an
/// overload.
pub(super) async fn run(emulation: &Emulation, nodes: u32, seconds: f64) -> Result<(Figures, Cpu), Failure> {
    let options = Options {
        endpoint: emulation.cluster.all_members(),
        cluster: Cluster {
            nodes: nodes as usize,
            churn: f64::from(nodes) / NODES_BY_CHURN,
            apiservers: WATCHERS,
            leaders: 20,
            scan_seconds: 375.0,
            compact_seconds: 300.0,
            pods_by_node: 1,
            reads: 0.0,
            event_ttl_seconds: 3660,
        },
        seconds,
        storm: Storm::Quiet,
        stretch: None,
        seed: 1,
        content: Content::Realistic,
        server_pid: None,
    };
    let filled = Filled::sparse(&options, nodes as usize / NODES_PER_OBJECT).await?;
    let before = async || emulation.slow_down().await.and_then(|()| emulation.reading());
    let after = |before, progress| (emulation.cpu_since(&before), progress);
    let (report, (cpu, progress)) = run_between(&options, filled, before, after).await?;
    if report.errors > 0 {
        eprintln!("  errors: {:?}", report.error_kinds);
    }
    let heartbeats =
        report.kinds.get(HEARTBEAT).ok_or(Failure::Transport("no heartbeat completed".to_owned()))?;
    let p99_ms =
        [&report.write_latency_us, &report.watch_latency_us, &heartbeats.latency_us].map(|us| us.p99 / 1e3);
    let figures = Figures {
        rate: progress.puts as f64 / seconds,
        p50_ms: report.write_latency_us.p50 / 1e3,
        p99_ms: p99_ms[0],
        event_rate: Some(progress.events as f64 / WATCHERS as f64 / seconds),
        lag_ms: None,
        kubemix: Some(Kubemix { errors: report.errors, p99_ms }),
    };
    Ok((figures, cpu?))
}
