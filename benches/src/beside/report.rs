//! The results of `beside`, as text or JSON.

use std::collections::BTreeMap;

use serde::Serialize;

use super::spans::{BESIDE, BETWEEN, IDLE};
use crate::cli::{BesideArgs, value_name};
use crate::load::driver::{Plan, Tally};
use crate::load::process::Used;
use crate::load::report::{Kind, Server, cpu_us_per};

/// The results of one run.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    /// The name of the subcommand.
    pub(crate) load: &'static str,
    /// The kind of background work.
    pub(crate) background: String,
    /// The number of keys or changes that the background work covers.
    pub(crate) amount: u64,
    /// The duration of each step of background work.
    pub(crate) piece_seconds: Vec<f64>,
    /// The target rate in puts per second.
    pub(crate) rate: Option<f64>,
    /// Puts that succeeded.
    pub(crate) operations: u64,
    /// Puts that failed.
    pub(crate) errors: u64,
    /// Failed puts by kind of error.
    pub(crate) error_kinds: BTreeMap<String, u64>,
    /// Length of the run.
    pub(crate) seconds: f64,
    /// Latency of the puts scheduled in the idle window.
    pub(crate) idle: Option<Kind>,
    /// Latency of the puts scheduled during background work.
    pub(crate) beside: Option<Kind>,
    /// Latency of all other puts.
    pub(crate) between: Option<Kind>,
    /// The p99 of `beside` divided by that of `idle`.
    pub(crate) p99_ratio: Option<f64>,
    /// The median of `beside` divided by that of `idle`.
    pub(crate) p50_ratio: Option<f64>,
    /// This client's CPU time per put, including the background work.
    pub(crate) client_cpu_us_per_operation: f64,
    /// The server's resource usage, including the background work.
    pub(crate) server: Option<Server>,
}

impl Report {
    pub(crate) fn new(
        args: &BesideArgs,
        plan: &Plan,
        tally: &Tally,
        piece_seconds: Vec<f64>,
        used: &Used,
    ) -> Self {
        let kind = |name| tally.by_kind.get(name).map(Kind::of);
        let (idle, beside) = (kind(IDLE), kind(BESIDE));
        let ratio = |of: fn(&Kind) -> f64| Some(of(beside.as_ref()?) / of(idle.as_ref()?));
        let operations = tally.latency.len();
        Report {
            load: "beside",
            background: value_name(&args.background),
            amount: args.amount(),
            piece_seconds,
            rate: plan.rate,
            operations,
            errors: tally.failed(),
            error_kinds: tally.errors.clone(),
            seconds: tally.elapsed.as_secs_f64(),
            p99_ratio: ratio(|kind| kind.latency_us.p99),
            p50_ratio: ratio(|kind| kind.latency_us.p50),
            idle,
            beside,
            between: kind(BETWEEN),
            client_cpu_us_per_operation: cpu_us_per(&used.client, operations),
            server: used.server.as_ref().map(|span| Server::of(span, operations)),
        }
    }

    /// Formats the report for the terminal.
    pub(crate) fn text(&self) -> String {
        let mut lines = vec![format!(
            "{} {} of {}: {} puts at {:.0}/s, {} errors, {:.2} s",
            self.load,
            self.background,
            self.amount,
            self.operations,
            self.rate.unwrap_or(0.0),
            self.errors,
            self.seconds
        )];
        for (name, kind) in [(IDLE, &self.idle), (BESIDE, &self.beside), (BETWEEN, &self.between)] {
            lines.extend(
                kind.iter().map(|kind| format!("{}  ({} puts)", kind.latency_us.text(name), kind.operations)),
            );
        }
        match (self.p50_ratio, self.p99_ratio) {
            (Some(p50), Some(p99)) => {
                lines.push(format!("  beside/idle  p50 {p50:.2}x  p99 {p99:.2}x"));
            }
            _ => lines.push("  no put was meant to start while the background was at work".to_owned()),
        }
        let pieces: Vec<String> = self.piece_seconds.iter().map(|seconds| format!("{seconds:.3}")).collect();
        lines.push(format!("  pieces       {} s", pieces.join(" ")));
        lines.push(format!("  client       {:.1} us CPU/put", self.client_cpu_us_per_operation));
        lines.extend(self.server.iter().map(|server| server.text("put")));
        lines.extend(self.error_kinds.iter().map(|(kind, count)| format!("  error        {count} x {kind}")));
        lines.join("\n")
    }
}
