//! Checks that each drain had a true cause and room in every budget, from the API server's history.
//!
//! Where the operator's view may differ from the facts, counts are lower bounds.
//!
//! A drain must also respect pauses, windows and freezes, except as the guide allows for preemptible
//! machines.

use serde_json::Value;

use super::facts::{Facts, Machine};
use super::rules::{Pool, START_AFTER};
use crate::control::sim::{World, is_ready};

/// A silent watch can hide a node's change of readiness this long.
const UNSEEN: i64 = 30;

#[derive(Default)]
pub(super) struct Safety {
    /// Entries of the history that have been checked.
    checked: usize,
    /// The settings of one second ago: a write may be in flight while they change.
    earlier: Vec<Pool>,
    /// The time of the last write, other than to leases and events.
    pub(super) written: i64,
}

impl Safety {
    /// Checks the second that has just passed.
    pub(super) fn check(&mut self, facts: &mut Facts, world: &World) -> Result<(), String> {
        for (_, change, id, object) in &world.history[self.checked..] {
            match id.kind.as_str() {
                "leases" | "events" => continue,
                "nodes" if *change == "DELETED" => removed(facts, &id.name),
                "nodes" => updated(facts, &id.name, object)?,
                "nodedrains" if object["status"]["phase"] == "Admitted" => {
                    self.admitted(facts, object["spec"]["node"].as_str().expect("a name"))?;
                }
                _ => {}
            }
            self.written = facts.now;
        }
        self.checked = world.history.len();
        self.earlier.clone_from(&facts.pools);
        let is_in_service =
            |name: &&String| facts.machines.get(*name).is_some_and(|machine| !machine.is_cordoned);
        world
            .terminated
            .values()
            .find(is_in_service)
            .map_or(Ok(()), |name| Err(format!("{name} was terminated without a cordon")))
    }

    fn admitted(&self, facts: &mut Facts, name: &str) -> Result<(), String> {
        let Some(machine) = facts.machines.get(name).filter(|machine| machine.admitted.is_none()) else {
            return Ok(());
        };
        let cause =
            may_start(facts, machine, &facts.pools[machine.pool], facts.now).or_else(|violation| {
                let earlier = self
                    .earlier
                    .get(machine.pool)
                    .and_then(|pool| may_start(facts, machine, pool, facts.now - 1).ok());
                earlier.ok_or_else(|| format!("the drain of {name} {violation}"))
            })?;
        facts.count(cause);
        let machine = facts.machines.get_mut(name).expect("found above");
        (machine.admitted, machine.is_migrating) = (Some(facts.now), cause == MIGRATION);
        arrived(facts, name);
        Ok(())
    }
}

const MIGRATION: &str = "drain: migration";

/// The cause for which the drain may start, or the rule that it breaks.
fn may_start(facts: &Facts, machine: &Machine, pool: &Pool, now: i64) -> Result<&'static str, String> {
    let (policy, over) = (&pool.policy, facts.over_budget(machine));
    let migration =
        pool.migration.as_ref().filter(|migration| !migration.pause && migration.rejects(machine.release));
    let cause = if facts.is_urgent(machine) {
        return Ok("drain: urgent");
    } else if machine.is_requested {
        "drain: manual"
    } else if facts.has_lived(machine, START_AFTER) {
        "drain: lifetime"
    } else if policy.expiry().is_some_and(|(earliest, _)| now - machine.created >= earliest) {
        "drain: age"
    } else {
        migration.map(|_| MIGRATION).ok_or("has no cause")?
    };
    if over == 0 && !machine.is_requested && (policy.pause || !policy.is_open(now)) {
        return Err("starts during a pause or outside the windows".to_owned());
    }

    // An unready node competes only with other drains.
    let is_seen = |other: &Machine| now - other.changed > UNSEEN;
    let is_serving = machine.is_ready && is_seen(machine);
    let counts =
        |other: &&Machine| other.admitted.is_some() || is_serving && !other.is_ready && is_seen(other);
    let unavailable = |pool: usize| facts.of_pool(pool).filter(counts).count() + facts.groups[pool].owed;
    let size =
        |pool: usize| facts.pools[pool].size.max(facts.of_pool(pool).count() + facts.groups[pool].owed);
    let (own, all) = (machine.pool, || 0..facts.pools.len());
    let mut budgets = vec![
        ("the pool's budget", unavailable(own), policy.limit_at(now, size(own))),
        ("the cluster's budget", all().map(unavailable).sum(), facts.cluster_limit.of(all().map(size).sum())),
    ];
    if is_serving {
        let in_zone = facts.of_pool(own).filter(counts).filter(|other| other.zone == machine.zone);
        budgets.push(("maxPerZone", in_zone.count(), policy.per_zone));
        budgets.push(("minReady", unavailable(own) + policy.min_ready, size(own)));
    }
    if let Some(limit) = migration.and_then(|migration| migration.limit).filter(|_| cause == MIGRATION) {
        budgets.push((
            "the migration's budget",
            facts.of_pool(own).filter(|other| other.is_migrating).count(),
            limit.of(size(own)),
        ));
    }
    match budgets.into_iter().find(|(_, used, limit)| *used >= limit + over) {
        Some((budget, used, limit)) => Err(format!("exceeds {budget}: {used} of {limit} were in use")),
        None => Ok(cause),
    }
}

fn updated(facts: &mut Facts, name: &str, node: &Value) -> Result<(), String> {
    let machine = facts.machines.get_mut(name).expect("the scenario has launched it");
    if machine.is_ready != is_ready(node) {
        (machine.is_ready, machine.changed) = (is_ready(node), facts.now);
    }
    machine.is_cordoned = node["spec"]["unschedulable"] == true;
    if machine.is_cordoned && machine.admitted.is_none() {
        return Err(format!("{name} was cordoned without a drain"));
    }
    if machine.is_ready {
        arrived(facts, name);
    }
    Ok(())
}

fn arrived(facts: &mut Facts, name: &str) {
    let machine = facts.machines.get_mut(name).expect("it exists");
    if !std::mem::replace(&mut machine.has_arrived, true) {
        let group = &mut facts.groups[machine.pool];
        match group.owed {
            0 => group.spare.push(facts.now),
            _ => group.owed -= 1,
        }
    }
}

fn removed(facts: &mut Facts, name: &str) {
    let machine = facts.machines.remove(name).expect("the scenario has launched it");
    let may_shrink = facts.pools[machine.pool].is_autoscaled
        || machine.has_notice
        || machine.is_requested
        || facts.has_lived(&machine, START_AFTER);
    let group = &mut facts.groups[machine.pool];
    group.shrunk = facts.now;
    if let Some(admitted) = machine.admitted.filter(|_| !may_shrink) {
        match group.spare.iter().position(|arrived| *arrived >= admitted) {
            Some(index) => _ = group.spare.remove(index),
            None => group.owed += 1,
        }
    }
}
