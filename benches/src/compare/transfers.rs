//! Transfers per second on etcd, and on Keelson with one raft group and with three.
//!
//! Each round starts each cluster on empty directories, one at a time, and runs all cases on it. The order of
//! the clusters rotates.

use std::cell::Cell;
use std::fmt::Write as _;
use std::rc::Rc;
use std::time::Duration;

use super::machine::Machine;
use super::members::Members;
use super::runner::{Options, remove, version};
use super::samples::{Side, Spread};
use super::{table, trial};
use crate::client::Failure;
use crate::clock;
use crate::load::driver::{self, Limit, Plan};
use crate::load::payload::slot_random;
use crate::load::transfer::{self, Transfer};

const CONNECTIONS: usize = 8;
const CALLS_PER_CONNECTION: usize = 8;
/// The longest wait for a cluster to become idle after the accounts are created.
const SETTLE_MAX: Duration = Duration::from_secs(3);
const ACCOUNTS: u32 = 10_000;

/// The rows: a title, the accounts in use, and whether all transfers share a guard.
const CASES: [(&str, u32, bool); 3] = [
    ("Little contention: 10,000 accounts", ACCOUNTS, false),
    ("Much contention: 9 accounts", 9, false),
    ("10,000 accounts under one guard", ACCOUNTS, true),
];

/// The columns: a title, the server, and its raft groups.
const CLUSTERS: [(&str, Side, u32); 3] =
    [("etcd", Side::Etcd, 1), ("One group", Side::Keelson, 1), ("Three groups", Side::Keelson, 3)];

/// Runs all rounds. Returns the table in markdown, and whether every request succeeded.
///
/// # Errors
/// [`Failure`] if a cluster does not start, or the sum of the balances changes.
pub(crate) async fn run(options: &Options) -> Result<(String, bool), Failure> {
    let versions = [version(&options.etcd)?, version(&options.keelson)?].join("; ");
    let (mut rates, mut is_clean) = (<[[Vec<f64>; CLUSTERS.len()]; CASES.len()]>::default(), true);
    for round in 0..options.rounds {
        for column in (0..CLUSTERS.len()).map(|turn| (turn + round as usize) % CLUSTERS.len()) {
            let (name, side, groups) = CLUSTERS[column];
            let mut options = options.clone();
            if groups > 1 {
                let boundaries = format!("--raft-boundaries={}", transfer::BOUNDARIES);
                options.keelson.flags.extend([format!("--raft-groups={groups}"), boundaries]);
            }
            let _proxies = options.start_proxies(&[side])?;
            remove(&options.data(side))?;
            let mut members = Members::start(&options, side).await?;
            let duration = Duration::from_secs_f64(options.seconds);
            let plan = Plan {
                endpoint: members.load_endpoint().await?,
                connections: CONNECTIONS,
                calls: CALLS_PER_CONNECTION,
                limit: Limit::Time(duration),
                rate: None,
            };
            let mut connections = driver::connect(&plan).await?;
            transfer::open_accounts(&mut connections[0], ACCOUNTS).await?;
            let _ = tokio::time::timeout(SETTLE_MAX, trial::idle(&[members.processes()])).await;
            for (row, (case, accounts, is_guarded)) in rates.iter_mut().zip(CASES) {
                let (committed, until) = (Rc::new(Cell::new(0)), clock::now() + duration);
                let make = |slot| {
                    let random = slot_random(round.into(), slot);
                    Transfer { accounts, is_guarded, random, until, committed: Rc::clone(&committed) }
                };
                let tally = driver::drive(&plan, &connections, make).await?;
                let rate = committed.get() as f64 / options.seconds;
                eprintln!("round {} of {}, {name}, {case}: {rate:.0}/s", round + 1, options.rounds);
                for (error, count) in &tally.errors {
                    eprintln!("  {count} failed: {error}");
                    is_clean = false;
                }
                row[column].push(rate);
            }
            transfer::check_sum(&mut connections[0], ACCOUNTS).await?;
            members.kill();
            remove(&options.data(side))?;
        }
    }
    let Machine { cores, processor, .. } = Machine::this();
    let mut page = format!(
        "{} callers, {} members, {cores} cores of {processor}; {versions}. Median (min–max) of {} rounds of {} s.\n\n{}",
        CONNECTIONS * CALLS_PER_CONNECTION,
        options.members,
        options.rounds,
        options.seconds,
        options.conditions.paragraph(),
    );
    let titles = CLUSTERS.map(|(title, ..)| title).join(" | ");
    let _ = write!(page, "| Transfers per second | {titles} |\n| --- | ---: | ---: | ---: |");
    for ((case, ..), row) in CASES.into_iter().zip(rates) {
        let _ =
            write!(page, "\n| {case} | {} |", row.map(|rates| table::cell(Spread::of(rates))).join(" | "));
    }
    Ok((page, is_clean))
}
