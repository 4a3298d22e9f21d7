//! How long an operation on very many keys delays unrelated puts, and whether it causes an election.
//!
//! One cluster runs at a time. It serves the next row too, unless its keys are gone or its row has failed.
//!
//! Reading order: [`fixture`] (a cluster with its keys), [`operations`], [`probes`] (the unrelated puts),
//! [`row`].

mod fixture;
mod operations;
mod probes;
mod row;

use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;

use self::fixture::Fixture;
use self::probes::Probes;
use self::row::Row;
use crate::cli::{Operation, StallsArgs, Topology, value_name};
use crate::client::Failure;
use crate::clock;
use crate::compare::machine::Machine;

/// How long the puts go on after an operation, while followers apply it and members clean up.
const TAIL: Duration = Duration::from_secs(2);

/// Prints a markdown table, row by row. Returns whether no row had a failure or an election.
///
/// # Errors
/// [`Failure::Usage`] if the options select nothing or do not fit this machine. Other failures are in the rows.
pub(crate) async fn run(args: &StallsArgs, keelson: &Path) -> Result<bool, Failure> {
    if args.topologies.iter().all(|topology| selected(args, *topology).is_empty()) {
        return Err(Failure::Usage("a move needs --topologies three-groups or two-sets".to_owned()));
    }
    let Machine { cores, processor, .. } = Machine::this();
    println!("{} keys, {cores} cores of {processor}.\n\n{}", args.keys, row::HEADER);
    let mut is_clean = true;
    for &topology in &args.topologies {
        let mut reusable = None;
        for operation in selected(args, topology) {
            let mut row = Row::default();
            let ttl = operations::lease_ttl(operation);
            let fixture = match reusable.take().filter(|_| ttl.is_none()) {
                Some(fixture) => Ok(fixture),
                None => limited(args, Fixture::start(args, keelson, topology, ttl)).await,
            };
            if let Err(failure @ Failure::Usage(_)) = fixture {
                return Err(failure);
            }
            if let Some(fixture) = row.record("setup", fixture) {
                let measured = measure(args, &fixture, operation, &mut row).await;
                row.record("measurement", measured);
                if !row.is_clean() {
                    fixture.cluster.print_log_ends();
                } else if operations::keeps_keys(operation) {
                    reusable = Some(fixture);
                }
            }
            println!("| {} | {} | {row} |", name(&topology), name(&operation));
            is_clean &= row.is_clean();
        }
    }
    Ok(is_clean)
}

fn selected(args: &StallsArgs, topology: Topology) -> Vec<Operation> {
    let mut operations = Operation::value_variants().to_vec();
    operations.retain(|operation| {
        args.operations.contains(operation) && (topology, *operation) != (Topology::OneGroup, Operation::Move)
    });
    operations
}

async fn measure(
    args: &StallsArgs,
    fixture: &Fixture,
    operation: Operation,
    row: &mut Row,
) -> Result<(), Failure> {
    let before = limited(args, fixture.groups()).await?;
    let probes = Probes::start(&fixture.cluster.connect().await?, &fixture.probe_keys);
    let mut start = clock::now();
    let outcome = limited(args, operations::run(fixture, operation, &mut start)).await;
    let is_late = matches!(&outcome, Err(Failure::Status { message, .. }) if message.ends_with("timed out"));
    row.record("operation", outcome);
    // A deletion goes on after its request has timed out, and so must the puts.
    if is_late && !operations::keeps_keys(operation) {
        row.record("completion", limited(args, operations::until_deleted(fixture)).await);
    }
    row.duration = Some(clock::now().saturating_duration_since(start));
    tokio::time::sleep(TAIL).await;
    let (longest, outcome) = probes.stop().await;
    row.longest_put = Some(longest);
    row.record("put", outcome);
    row.elections = Some(row::elections(&before, &limited(args, fixture.groups()).await?));
    row.record("verification", limited(args, operations::verify(fixture, operation)).await);
    Ok(())
}

async fn limited<T>(args: &StallsArgs, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let seconds = args.timeout_seconds;
    let late = |_| Failure::Transport(format!("timed out after {seconds} s (--timeout-seconds)"));
    tokio::time::timeout(Duration::from_secs(seconds), work).await.map_err(late)?
}

fn name(value: &impl ValueEnum) -> String {
    value_name(value).replace('-', " ")
}
