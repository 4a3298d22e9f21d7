//! Runs a workload against a live etcd-compatible server, and checks the responses against the model.
//!
//! The run is checked in windows, so memory does not grow with its length. After a violation the model adopts
//! the server's state, and the run continues until there are too many violations or the model cannot follow
//! any more.

use std::process::ExitCode;

use serde::Serialize;
use tonic::transport::{Channel, Endpoint};

use crate::checkers::{self, Judge, Judged, Violation};
use crate::cli::EndpointArguments;
use crate::tally::Tally;
use crate::workload::{self, Operations, Session};

/// Number of operations in each window.
const WINDOW: u64 = 20_000;

/// Connections to a single server, over which the clients are spread. Several members get one each.
const CONNECTIONS: u32 = 4;

/// The run stops once it has found this many violations.
const VIOLATIONS_MAX: usize = 20;

/// The result of a run, which is printed as JSON.
#[derive(Debug, Default, Serialize)]
pub struct Summary {
    endpoint: String,
    profile: String,
    seed: u64,
    clients: u32,
    /// Number of operations that the workload generated.
    pub operations: u64,
    /// Counts of the clients' requests, outcomes and watch events.
    #[serde(flatten)]
    pub tally: Tally,
    windows: u64,
    seconds: f64,
    /// The server's highest sampled anonymous RSS in MiB; 0 without `--pid`.
    pub memory_mib: u64,
    /// The number of checks performed for each guarantee.
    pub judged: Judged,
    /// The violations that the checkers found.
    pub violations: Vec<Violation>,
    /// Why the run could not start or continue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

/// Runs the workload of `arguments` against its endpoint and prints a summary as JSON. Exits with 1 if a
/// guarantee was violated and with 2 if it could not be run.
#[must_use]
pub fn run(arguments: &EndpointArguments) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("simtest: no runtime: {error}");
            return ExitCode::from(2);
        }
    };
    let summary = runtime.block_on(judge(arguments));
    match serde_json::to_string_pretty(&summary) {
        Ok(text) => println!("{text}"),
        Err(error) => eprintln!("simtest: the summary can't be written: {error}"),
    }
    if !summary.violations.is_empty() {
        ExitCode::from(1)
    } else if summary.failure.is_some() {
        ExitCode::from(2)
    } else {
        ExitCode::SUCCESS
    }
}

/// Runs and checks the workload of `arguments`, and returns the summary.
pub async fn judge(arguments: &EndpointArguments) -> Summary {
    let url = arguments.url.clone();
    let urls: Vec<&str> = url.split(',').collect();
    let clients = arguments.clients.max(u32::try_from(urls.len()).unwrap_or(u32::MAX));
    let mut summary = Summary {
        endpoint: url.clone(),
        profile: format!("{:?}", arguments.profile).to_lowercase(),
        seed: arguments.seed,
        clients,
        ..Summary::default()
    };
    let channels = match channels(&urls, clients) {
        Ok(channels) => channels,
        Err(error) => {
            summary.failure = Some(format!("{url:?} is no endpoint: {error}"));
            return summary;
        }
    };
    let request_bytes_max = arguments.max_request_bytes;
    let options = workload::Options { clients, request_bytes_max, ..workload::Options::default() };
    let mut session = Session::new(channels, arguments.profile, arguments.seed, options);
    if let Err(unfit) = session.open().await {
        summary.failure = Some(unfit.to_string());
        return summary;
    }
    let mut judge = Judge::new(checkers::Options {
        request_bytes_max: Some(request_bytes_max),
        several_members: urls.len() > 1,
        ..checkers::Options::default()
    });
    while summary.operations < arguments.operations && summary.violations.len() < VIOLATIONS_MAX {
        let operations = WINDOW.min(arguments.operations - summary.operations);
        let history = session.window(Operations::Drawn(operations)).await;
        summary.operations += operations;
        summary.windows += 1;
        summary.tally.add(&history);
        let violations = judge.window(&history);
        summary.violations.extend(violations);
        summary.judged.clone_from(judge.judged());
        summary.seconds = session.clock().elapsed().as_secs_f64();
        if let (Some(pid), Some(most)) = (arguments.pid, arguments.memory_mib_max) {
            match memory_mib(pid) {
                Ok(mib) => summary.memory_mib = summary.memory_mib.max(mib),
                Err(error) => {
                    summary.failure = Some(format!("the memory of process {pid} can't be told: {error}"));
                    break;
                }
            }
            if summary.memory_mib > most {
                summary.violations.push(Violation {
                    guarantee: "memory",
                    message: format!(
                        "the server has {} MiB of its own, and {most} at most",
                        summary.memory_mib
                    ),
                    revision: None,
                    window: Vec::new(),
                });
                break;
            }
        }
        if judge.has_lost_track(&history) {
            summary.failure = Some("what happened is not known well enough to go on".to_owned());
            break;
        }
        eprintln!(
            "simtest: {} operations, {} revisions, {} watch events, {} violations, {:.1} s",
            summary.operations,
            summary.tally.revisions,
            summary.tally.watch_events,
            summary.violations.len(),
            summary.seconds
        );
        if arguments.seconds.is_some_and(|most| session.clock().elapsed().as_secs() >= most) {
            break;
        }
    }
    session.clean().await;
    summary
}

/// The anonymous resident memory of a process in MiB, which excludes mapped files.
fn memory_mib(pid: u32) -> std::io::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kib.map(|kib| kib / 1024).ok_or_else(|| std::io::Error::other("the system does not say it"))
}

fn channels(urls: &[&str], clients: u32) -> Result<Vec<Channel>, tonic::transport::Error> {
    let connect = |url: &&str| {
        Ok(Endpoint::from_shared((*url).to_owned())?
            .tcp_nodelay(true)
            .http2_adaptive_window(true)
            .connect_lazy())
    };
    let count = if urls.len() > 1 { urls.len() } else { clients.clamp(1, CONNECTIONS) as usize };
    urls.iter().cycle().take(count).map(connect).collect()
}
