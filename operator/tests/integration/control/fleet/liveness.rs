//! Checks that the operator does in time what it certainly can do. Bounds count from the recovery from the
//! last fault.
//!
//! Where the operator's view may differ from the facts, counts of unavailable nodes are upper bounds.
//!
//! A node with a notice must be cordoned, a drain that is due and has room must start and remove its node,
//! and a complete pool must release its budget. After a provider's outage, the bounds on starting and
//! finishing a drain also wait for the outage's length.

use std::collections::BTreeMap;

use super::facts::{Facts, Machine};
use super::rules::{LAST_CALL, MUST_GO, Pool, SETTLE};
use crate::control::sim::{Id, World};

/// Seconds to cordon a node with a notice, to take any other step, and to finish a drain, which waits for
/// pods and the machine.
const NOTICE: i64 = 5;
const STEP: i64 = 15;
const DRAIN: i64 = 300;

#[derive(Default)]
pub(super) struct Liveness {
    /// What is expected for which node, and since when.
    pending: BTreeMap<(&'static str, String), i64>,
}

impl Liveness {
    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn check(&mut self, facts: &mut Facts, world: &World) -> Result<(), String> {
        for (index, pool) in facts.pools.iter().enumerate() {
            let is_rejected =
                |machine: &Machine| pool.migration.as_ref().is_some_and(|it| it.rejects(machine.release));
            let is_migrated = !facts.of_pool(index).any(is_rejected);
            facts.groups[index].was_migrated |= is_migrated;
        }
        let mut expected = Vec::new();
        for (name, machine) in &facts.machines {
            let (what, bound, recovered) = match machine.admitted {
                _ if machine.is_cordoned => ("finish the drain of", DRAIN, facts.recovered()),
                _ if facts.is_urgent(machine) => ("act on the notice of", NOTICE, facts.api_recovered),
                Some(_) => ("cordon", STEP, facts.api_recovered),
                None if can_start(facts, machine, world) => ("start the drain of", STEP, facts.recovered()),
                None => continue,
            };
            expected.push(((what, name.clone()), bound, recovered));
        }
        for (_, drain) in world.objects.iter().filter(|(id, _)| id.kind == "nodedrains") {
            let (status, name) =
                (&drain["status"], || drain["spec"]["node"].as_str().expect("a name").to_owned());
            let pool = || facts.pools.iter().position(|pool| status["policy"] == pool.name).expect("a pool");
            match status["phase"].as_str() {
                Some("Settling") if unavailable(facts, pool()) == 0 => {
                    expected.push((("release the budget of", name()), STEP, facts.api_recovered));
                }
                Some("Draining" | "Terminating" | "Removing") => {
                    // `settle` starts when the operator has seen the machine end, which can be after the
                    // Node's deletion.
                    facts.groups[pool()].shrunk = facts.now;
                    expected.push((("remove", name()), DRAIN, facts.recovered()));
                }
                _ => {}
            }
        }
        let before = std::mem::take(&mut self.pending);
        for (key, bound, recovered) in expected {
            let since = before.get(&key).copied().unwrap_or(facts.now);
            if facts.now > since.max(recovered) + bound {
                return Err(format!("the operator did not {} {} within {bound} s", key.0, key.1));
            }
            self.pending.insert(key, since);
        }
        Ok(())
    }
}

/// The next time at which the passing of time alone may give the operator work.
pub(super) fn next_boundary(facts: &Facts, world: &World) -> Option<i64> {
    let mut times: Vec<i64> = facts.groups.iter().map(|group| group.shrunk + SETTLE).collect();
    for machine in facts.machines.values() {
        let pool = &facts.pools[machine.pool];
        times.extend(pool.policy.expiry().map(|(_, age)| machine.created + age));
        if pool.is_preemptible {
            times.extend([MUST_GO, LAST_CALL].map(|age| machine.created + age));
        }
        if machine.is_requested || is_expired(facts, machine) || must_migrate(facts, machine, world) {
            times.extend(pool.policy.edges(facts.now));
        }
    }
    times.into_iter().filter(|at| *at > facts.now).min()
}

fn can_start(facts: &Facts, machine: &Machine, world: &World) -> bool {
    let (pool, over) = (&facts.pools[machine.pool], facts.over_budget(machine));
    let (policy, nodes, used) =
        (&pool.policy, facts.of_pool(machine.pool).count(), unavailable(facts, machine.pool));
    let migration_has_room =
        pool.migration.as_ref().and_then(|it| it.limit).is_none_or(|limit| used < limit.of(nodes));
    let is_due = is_expired(facts, machine) || migration_has_room && must_migrate(facts, machine, world);
    (machine.is_requested || over > 0 || is_due && !policy.pause && policy.is_open(facts.now))
        && used < policy.limit_at(facts.now, nodes).min(policy.per_zone) + over
        && used + policy.min_ready < nodes + over
        && (0..facts.pools.len()).map(|pool| unavailable(facts, pool)).sum::<usize>()
            < facts.cluster_limit.of(facts.machines.len()) + over
}

fn is_expired(facts: &Facts, machine: &Machine) -> bool {
    facts.pools[machine.pool].policy.expiry().is_some_and(|(_, age)| facts.now - machine.created >= age)
}

/// Whether a migration must replace `machine`. The status `Completed` or `Paused` is an excuse only if the
/// facts support it.
fn must_migrate(facts: &Facts, machine: &Machine, world: &World) -> bool {
    let (pool, group) = (&facts.pools[machine.pool], &facts.groups[machine.pool]);
    let is_in =
        |phase: &str| world.objects[&Id::new("nodemigrations", "", pool.name)]["status"]["phase"] == phase;
    pool.migration.as_ref().is_some_and(|migration| !migration.pause && migration.rejects(machine.release))
        && !(group.was_migrated && is_in("Completed") || group.has_launched_wrong && is_in("Paused"))
}

/// An upper bound on what the operator counts against the pool's budget: the unavailable nodes, plus the
/// number of ready nodes by which the pool is short of its size. An unready replacement counts in both.
fn unavailable(facts: &Facts, pool: usize) -> usize {
    let Pool { size, is_autoscaled, .. } = facts.pools[pool];
    let filled = facts.of_pool(pool).filter(|machine| machine.is_ready && !machine.is_ending).count();
    let vacancies = if is_autoscaled && is_settled(facts, pool) { 0 } else { size.saturating_sub(filled) };
    facts.of_pool(pool).filter(|machine| !machine.is_available()).count() + vacancies
}

fn is_settled(facts: &Facts, pool: usize) -> bool {
    facts.now >= facts.groups[pool].shrunk + SETTLE
}
