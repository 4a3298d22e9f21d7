//! Whether a server holds a Kubernetes cluster of a given size: `kubemix` with an API server's restart,
//! against latency bounds.

pub(crate) mod page;
pub(crate) mod plot;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::machine::Machine;
use super::members::Members;
use super::runner::{Options, remove, version};
use super::samples::Side;
use super::trial;
use crate::client::Failure;
use crate::kube::tally::{API_SERVER_START, HEARTBEAT};
use crate::load::process::Processes;

pub(crate) const QUOTA_BYTES: u64 = 20_000_000_000;
const PODS_PER_NODE: u32 = 40;
/// The kinds of latency, with the bound of each p99 in milliseconds. One second is Kubernetes' objective.
const BOUNDS_MS: [(&str, f64); 3] = [("writes", 1000.0), ("events", 1000.0), ("heartbeats", 250.0)];
/// A cluster is stopped when its members together have this much resident memory.
const MEMORY_GIB_MAX: u64 = 16;
const MEMORY_INTERVAL: Duration = Duration::from_millis(200);
/// The number of intervals into which a run is divided for the plot.
const INTERVALS: f64 = 24.0;

/// The parameters of a run, in the order of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Setup {
    members: u8,
    side: Side,
    nodes: u32,
    seconds: u32,
}

/// The parameters and results of one run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) setup: Setup,
    machine: Machine,
    version: String,
    /// The run's figures, or `None` if the cluster was stopped for using too much memory.
    figures: Option<Figures>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Figures {
    errors: f64,
    writes_per_second: f64,
    /// The p99 of each kind of latency, in the order of [`BOUNDS_MS`].
    p99_ms: [f64; 3],
    /// How long the API server's restart took, or `None` if it failed to start.
    restart_seconds: Option<f64>,
    peak_bytes: f64,
    /// The end of each interval in seconds, and its `p99_ms`.
    intervals: Vec<(f64, [f64; 3])>,
}

impl Run {
    /// Whether the run had no error, and stayed within all bounds.
    pub(crate) fn holds(&self) -> bool {
        self.figures.as_ref().is_some_and(Figures::holds)
    }
}

impl Figures {
    fn of(report: &Value) -> Option<Figures> {
        let ms = |latency: &Value| Some(latency["p99"].as_f64()? / 1e3);
        let p99_ms = |part: &Value, heartbeats: &Value| {
            Some([ms(&part["write_latency_us"])?, ms(&part["watch_latency_us"])?, ms(heartbeats)?])
        };
        let interval = |part: &Value| {
            Some((part["end_seconds"].as_f64()?, p99_ms(part, &part["heartbeat_latency_us"])?))
        };
        let parts = report["stretches"].as_array().filter(|parts| !parts.is_empty())?;
        // The report's own rate also counts the wait for the last lists, during which nothing is written.
        let rates: f64 = parts.iter().map(|part| part["writes_per_second"].as_f64()).sum::<Option<f64>>()?;
        Some(Figures {
            errors: report["errors"].as_f64()?,
            writes_per_second: rates / parts.len() as f64,
            p99_ms: p99_ms(report, &report["kinds"][HEARTBEAT]["latency_us"])?,
            restart_seconds: report["kinds"][API_SERVER_START]["latency_us"]["max"]
                .as_f64()
                .map(|us| us / 1e6),
            peak_bytes: report["server"]["resident_bytes_peak"].as_f64()?,
            intervals: parts.iter().map(interval).collect::<Option<_>>()?,
        })
    }

    fn holds(&self) -> bool {
        self.errors == 0.0 && self.p99_ms.iter().zip(BOUNDS_MS).all(|(ms, (_, bound))| *ms < bound)
    }
}

/// Runs one size on a new cluster.
///
/// # Errors
/// [`Failure`] if the cluster does not start or cannot be filled.
pub(crate) async fn run(options: &Options, side: Side, nodes: u32, seconds: u32) -> Result<Run, Failure> {
    let version = version(options.program(side))?;
    remove(&options.data(side))?;
    let mut members = Members::start(options, side).await?;
    let (endpoint, pids, every) =
        (members.load_endpoint().await?, members.processes(), f64::from(seconds) / INTERVALS);
    let line = format!(
        "kubemix --nodes {nodes} --pods-by-node {PODS_PER_NODE} --seconds {seconds} --every {every} --storm restart \
         --server-pid {pids}"
    );
    let report = tokio::select! {
        report = trial::load(&options.directory, "load", &line, &endpoint) => Some(report),
        () = until_memory_is_exceeded(&pids) => None,
    };
    members.kill();
    remove(&options.data(side))?;
    let read = |report: Value| {
        if report["errors"] != 0 {
            eprintln!("  errors: {}", report["error_kinds"]);
        }
        Figures::of(&report).ok_or_else(|| {
            Failure::Transport(format!(
                "no heartbeat or interval was measured; errors: {}",
                report["error_kinds"]
            ))
        })
    };
    let figures = report.transpose()?.map(read).transpose()?;
    Ok(Run {
        setup: Setup { members: options.members, side, nodes, seconds },
        machine: Machine::this(),
        version,
        figures,
    })
}

async fn until_memory_is_exceeded(members: &Processes) {
    // A member that has exited shows in the load's errors.
    while !members.sample().is_ok_and(|sample| sample.resident_bytes >= MEMORY_GIB_MAX << 30) {
        tokio::time::sleep(MEMORY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_held_only_without_errors_and_within_every_bound() {
        for (errors, p99_ms, want) in [
            (0.0, [999.0, 999.0, 249.0], true),
            (1.0, [1.0, 1.0, 1.0], false),
            (0.0, [1000.0, 1.0, 1.0], false),
            (0.0, [1.0, 1000.0, 1.0], false),
            (0.0, [1.0, 1.0, 250.0], false),
        ] {
            assert_eq!(
                Figures { errors, p99_ms, ..Figures::default() }.holds(),
                want,
                "{errors} errors, {p99_ms:?}"
            );
        }
    }
}
