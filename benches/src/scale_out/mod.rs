//! Scale-out: clusters of several sizes in replica sets of three, on one machine. Only one cluster runs at a
//! time.
//!
//! More members on the same cores are not faster, but each does less: [`cost`] measures a write's cost to the
//! busiest member, and [`capacity`] the data that fits into equal quotas.
//!
//! Reading order: [`results`], [`cluster`], [`updates`] (the load), [`watchers`], [`cost`], [`capacity`],
//! [`page`], [`plot`].

mod capacity;
mod cluster;
mod cost;
pub(crate) mod page;
pub(crate) mod plot;
pub(crate) mod results;
mod updates;
mod watchers;

use std::path::Path;
use std::process::Command;

use results::{Results, Shape};

use crate::cli::{ScaleOutArgs, ScaleOutCase};
use crate::client::Failure;
use crate::compare::machine::{Machine, load_average};

/// Runs the cases of `args` with the binary `keelson`.
///
/// # Errors
/// [`Failure::Usage`] if the options do not fit this machine. Failures of a cluster are in the results.
pub(crate) async fn run(args: &ScaleOutArgs, keelson: &Path) -> Result<Results, Failure> {
    let mut results = Results {
        machine: Machine::this(),
        version: version(keelson)?,
        flags: args.keelson_flag.clone(),
        rounds: args.rounds,
        seconds: args.seconds,
        rate: args.rate,
        keys: args.keys,
        quota_mib: args.quota_mib,
        load_average: 0.0,
        costs: Vec::new(),
        capacities: Vec::new(),
        failures: Vec::new(),
    };
    if args.cases.contains(&ScaleOutCase::Cost) {
        for round in 0..args.rounds as usize {
            for shape in Shape::ALL.into_iter().cycle().skip(round).take(Shape::ALL.len()) {
                eprintln!("cost, round {}: {shape}", round + 1);
                let outcome = cost::run(args, keelson, shape, &mut results).await;
                record(outcome, "cost", shape, &mut results.failures)?;
            }
        }
    }
    if args.cases.contains(&ScaleOutCase::Capacity) {
        for shape in Shape::IN_SETS {
            eprintln!("capacity: {shape}");
            let bytes =
                record(capacity::run(args, keelson, shape).await, "capacity", shape, &mut results.failures)?;
            results.capacities.extend(bytes.map(|bytes| (shape, bytes)));
        }
    }
    results.load_average = load_average();
    Ok(results)
}

fn version(keelson: &Path) -> Result<String, Failure> {
    let output = Command::new(keelson).arg("--version").output()?.stdout;
    Ok(String::from_utf8_lossy(&output)
        .lines()
        .find(|line| line.starts_with("Keelson"))
        .unwrap_or_default()
        .to_owned())
}

/// Records a cluster's failure and carries on, so that the other clusters still give results.
fn record<T>(
    outcome: Result<T, Failure>,
    case: &str,
    shape: Shape,
    failures: &mut Vec<String>,
) -> Result<Option<T>, Failure> {
    match outcome {
        Ok(figures) => Ok(Some(figures)),
        Err(failure @ Failure::Usage(_)) => Err(failure),
        Err(failure) => {
            failures.push(format!("{case}, {shape}: {failure}"));
            Ok(None)
        }
    }
}
