//! Seeded fleets: real replicas operate several pools for two simulated weeks, and are checked once a second.
//!
//! `scenario` acts on the cluster. `safety` and `liveness` check the operator against `rules` and `facts`,
//! and use none of its code.
//!
//! Quiet time is skipped: the wall clock jumps while tokio's clock stands still, so leases and watches cost
//! nothing. A jump ends `LEAD` seconds before the next event or boundary, with one watch event, so the
//! operator's own timers must find that boundary.
//!
//! About ten minutes of each fleet run second by second. Fleets do not cover the periodic resync, warm
//! standbys, time zones, reused node names or undone drains.

mod facts;
mod liveness;
mod rules;
mod safety;
mod scenario;

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use futures_util::FutureExt as _;
use jiff::SignedDuration;
use operator::provider::Providers;
use operator::steer::Limits;

use super::replica_within;
use super::sim::{Cluster, Id, World};
use facts::Facts;
use liveness::Liveness;
use safety::Safety;
use scenario::Scenario;

/// Seconds without a write before a jump, and seconds between a jump and the next event. Both exceed the
/// operator's batching delay.
const QUIET: i64 = 2;
const LEAD: i64 = 3;

/// A fleet that is busy for more seconds than this replaces nodes or writes without end.
const BUSY_MAX: usize = 20_000;

struct Fleet {
    facts: Facts,
    scenario: Scenario,
    safety: Safety,
    liveness: Liveness,
    end: i64,
}

impl Fleet {
    /// Checks the past second, and starts the next. Returns whether the run is over.
    fn step(&mut self, world: &mut World) -> Result<bool, String> {
        let Self { facts, scenario, safety, liveness, end } = self;
        safety.check(facts, world)?;
        facts.now = world.now().as_second();
        liveness.check(facts, world)?;
        let version = world.version;
        scenario.step(facts, world);
        world.end_machines();
        if version != world.version || facts.now - safety.written <= 1 || !world.pods_are_steady() {
            world.tick_pods();
        } else if liveness.is_idle() && facts.now > facts.recovered().max(safety.written) + QUIET {
            if facts.now >= *end {
                return Ok(true);
            }
            let next = [scenario.next_event(), liveness::next_boundary(facts, world)]
                .into_iter()
                .flatten()
                .fold(*end, i64::min);
            if next - LEAD > facts.now + QUIET {
                world.skipped += SignedDuration::from_secs(next - LEAD - facts.now);
                facts.now = next - LEAD;
                let id = Id::new("nodepolicies", "", facts.pools[0].name);
                world.put(&id, world.objects[&id].clone());
            }
        }
        Ok(false)
    }
}

async fn operate(cluster: &Cluster, seed: u64) -> Result<Facts, String> {
    let mut rng = Rng::with_seed(seed);
    let (scenario, facts) = cluster.with(|world| Scenario::new(rng.fork(), world));
    let limits = Limits {
        max_unavailable: serde_json::from_value(facts.cluster_limit.json()).expect("a share"),
        may_force: rng.bool(),
        // A small fleet spends a small error budget as a large fleet spends the default one.
        errors: rules::pick(&mut rng, &[1, 2, 10]),
    };
    let start = |number: usize| {
        let providers = Providers::default().and_webhook("cloud", cluster.provider());
        let replica = replica_within(cluster, &format!("replica-{number}"), providers, limits);
        async move { replica.run().await }.boxed_local()
    };
    let end = facts.now + scenario::DURATION;
    let mut fleet = Fleet { facts, scenario, safety: Safety::default(), liveness: Liveness::default(), end };
    let mut replica = start(0);
    let mut seconds = tokio::time::interval(Duration::from_secs(1));
    for second in 1..BUSY_MAX {
        tokio::select! {
            biased;
            _ = seconds.tick() => {}
            () = &mut replica => unreachable!("it never ends"),
        }
        fleet.facts.count("busy seconds");
        if cluster
            .with(|world| fleet.step(world).map_err(|violation| format!("{}: {violation}", world.now())))?
        {
            return Ok(fleet.facts);
        }
        if std::mem::take(&mut fleet.scenario.wants_takeover) {
            replica = start(second);
        }
    }
    Err(format!("still busy after {BUSY_MAX} s"))
}

/// Runs one fleet. Returns its result and its log.
fn run(seed: u64) -> (Result<Facts, String>, Vec<String>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(async {
        let cluster = Cluster::new(seed);
        (operate(&cluster, seed).await, cluster.with(|world| std::mem::take(&mut world.told)))
    })
}

/// Runs a fleet for each seed, and panics if any fails. Returns how often each event occurred.
fn check(seeds: &[u64]) -> BTreeMap<&'static str, usize> {
    let (mut coverage, mut failed) = (BTreeMap::new(), Vec::new());
    for &seed in seeds {
        let (result, log) = std::panic::catch_unwind(|| run(seed))
            .unwrap_or_else(|_| (Err("panicked".to_owned()), Vec::new()));
        if seeds.len() == 1 {
            println!("{}", log.join("\n"));
        }
        match result {
            Ok(facts) => facts
                .coverage
                .into_iter()
                .for_each(|(what, count)| *coverage.entry(what).or_default() += count),
            Err(violation) => {
                println!("seed {seed}: {violation}");
                failed.push(seed);
            }
        }
    }
    println!("{} fleets: {coverage:?}", seeds.len());
    assert!(
        failed.is_empty(),
        "seeds {failed:?} failed; `scripts/tests/operator/fleets.sh 1 SEED` prints the log of one"
    );
    coverage
}

#[test]
fn seeded_fleets_keep_the_rules() {
    if let Some(seeds) = tiers::named_seeds() {
        check(&Vec::from_iter(seeds));
        return;
    }
    // These seeds cover specific cases. 2: equal versions. 3: a missing replacement. 18: a notice while the
    // error budget is spent. 47: a Node that is deleted during its termination. 1018: a migration whose
    // desired version is raised.
    let coverage = check(&[1, 2, 3, 4, 18, 47, 1018]);
    for (prefix, kinds) in [("drain:", 5), ("replacement:", 4), ("fault:", 8)] {
        assert_eq!(
            coverage.keys().filter(|what| what.starts_with(prefix)).count(),
            kinds,
            "kinds of {prefix}"
        );
    }
}

#[test]
fn a_fleet_repeats_from_its_seed() {
    assert_eq!(run(1).1, run(1).1);
}
