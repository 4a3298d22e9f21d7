//! Scale-out: clusters of 3, 6 and 9 members in replica sets of three, on one machine, under the same load.
//!
//! More members on the same cores are not faster. What one machine can show is that each member does less: the cost of a write to the
//! busiest member, the data that fits into equal quotas, and the rate with equal CPU limits. Only one cluster runs at a time.
//!
//! Reading order: [`results`], [`cluster`], [`updates`] (the load), the cases [`cost`], [`capacity`] and [`capped`] with [`cgroup`], then
//! [`page`] and [`plot`].

mod capacity;
mod capped;
mod cgroup;
mod cluster;
mod cost;
pub(crate) mod page;
pub(crate) mod plot;
pub(crate) mod results;
mod updates;

use std::path::Path;
use std::process::Command;

use cgroup::Cgroups;
use results::{Results, Shape};

use crate::cli::{ScaleOutArgs, ScaleOutCase};
use crate::client::Failure;
use crate::compare::machine::{Machine, load_average};

/// Runs the cases of `args` with the binary `keelson`.
///
/// # Errors
/// [`Failure::Usage`] if the options do not fit this machine. Failures of a cluster are in the results.
pub(crate) async fn run(args: &ScaleOutArgs, keelson: &Path) -> Result<Results, Failure> {
    let version = Command::new(keelson).arg("--version").output()?.stdout;
    let version = String::from_utf8_lossy(&version);
    let mut results = Results {
        machine: Machine::this(),
        version: version.lines().find(|line| line.starts_with("Keelson")).unwrap_or_default().to_owned(),
        flags: args.keelson_flag.clone(),
        rounds: args.rounds,
        seconds: args.seconds,
        rate: args.rate,
        keys: args.keys,
        quota_mib: args.quota_mib,
        cap_percent: args.cap_percent,
        load_average: 0.0,
        costs: Vec::new(),
        capacities: Vec::new(),
        rates: Vec::new(),
        capped_skipped: None,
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
    if args.cases.contains(&ScaleOutCase::Capped) {
        for shape in Shape::IN_SETS {
            match Cgroups::create(args.cgroup.as_deref(), shape.members, args.cap_percent) {
                Ok(cgroups) => {
                    eprintln!("capped: {shape}");
                    let outcome = capped::run(args, keelson, shape, &cgroups).await;
                    let rates = record(outcome, "capped", shape, &mut results.failures)?;
                    results.rates.extend(rates.map(|rates| (shape, rates)));
                }
                Err(reason) => {
                    eprintln!("capped: skipped: {reason}");
                    results.capped_skipped = Some(reason);
                    break;
                }
            }
        }
    }
    results.load_average = load_average();
    Ok(results)
}

/// A cluster that fails does not cost the results of the others.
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
