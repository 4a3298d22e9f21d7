//! What users, node groups and faults do to a fleet. Events come in bursts, so that faults meet running
//! drains.
//!
//! The seed draws two or three pools of two to five nodes; policies and migrations that change; spot notices,
//! manual drains and unready nodes; replacements that join late, wrong or never; throttling, lost responses
//! and provider errors; late, expired, rejected and silent watches; and takeovers.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::facts::{Facts, Group, Machine};
use super::rules::{DAY, HOUR, LIFETIME, Limit, Migration, Policy, Pool, pick};
use crate::control::sim::{Id, World, merge, ready};

pub(super) const DURATION: i64 = 14 * DAY;
const BURSTS: usize = 4;

/// Documented recovery times in seconds: from errors, from a lost lease, and from a silent watch.
const RETRY: i64 = 10;
const TAKEOVER: i64 = 20;
const SILENCE: i64 = 30;

/// An event of one pool, or of the whole cluster.
#[derive(Debug, Clone)]
enum Event {
    EditPolicy,
    TogglePause,
    Migrate,
    ToggleMigration,
    DeleteMigration,
    RequestDrain,
    Notice,
    BreakNode,
    Fault,
    EndFault,
    Takeover,
    Template(u32),
    Launch { zone: usize },
    Ready(String),
    Reclaim(String),
}

pub(super) struct Scenario {
    rng: Rng,
    /// Scheduled events by time, each with its pool's index.
    events: BTreeMap<i64, Vec<(usize, Event)>>,
    launched: usize,
    /// Since when the provider has failed without a recovery.
    provider_failed: i64,
    is_faulty: bool,
    /// The leader is to be killed. The caller resets it.
    pub(super) wants_takeover: bool,
}

impl Scenario {
    pub(super) fn new(mut rng: Rng, world: &mut World) -> (Self, Facts) {
        let now = world.now().as_second();
        let pools: Vec<Pool> =
            ["a", "b", "c"][..rng.usize(2..=3)].iter().map(|name| Pool::draw(&mut rng, name)).collect();
        let mut facts = Facts {
            now,
            cluster_limit: pick(&mut rng, &[Limit::Nodes(2), Limit::Percent(50), Limit::Percent(100)]),
            // One-digit and two-digit releases differ in their order as text.
            groups: pools.iter().map(|_| Group { template: 9, ..Group::default() }).collect(),
            pools,
            machines: BTreeMap::new(),
            api_recovered: now,
            provider_recovered: now,
            coverage: BTreeMap::new(),
        };
        let mut scenario = Self {
            rng,
            events: BTreeMap::new(),
            launched: 0,
            provider_failed: now,
            is_faulty: false,
            wants_takeover: false,
        };
        world.replacements_join = false;
        world.run("web", 3, 1);
        for pool in 0..facts.pools.len() {
            apply_policy(world, &facts.pools[pool]);
            for number in 0..facts.pools[pool].size {
                let created = now - pick(&mut scenario.rng, &[DAY, 6 * DAY]);
                let name = scenario.launch(&mut facts, world, pool, number % 2, created);
                set_ready(world, &name, true);
            }
        }
        for _ in 0..BURSTS {
            scenario.draw_burst(&facts);
        }
        (scenario, facts)
    }

    pub(super) fn next_event(&self) -> Option<i64> {
        self.events.keys().next().copied()
    }

    /// Carries out the events that are due.
    pub(super) fn step(&mut self, facts: &mut Facts, world: &mut World) {
        for name in world.terminated.values() {
            self.replace(facts, name);
        }
        let now = facts.now;
        while let Some(due) = self.events.first_entry().filter(|due| *due.key() <= now) {
            for (pool, event) in due.remove() {
                log(world, &format!("{event:?} in pool {}", facts.pools[pool].name));
                self.carry_out(facts, world, pool, event);
            }
        }
    }

    fn schedule(&mut self, at: i64, pool: usize, event: Event) {
        self.events.entry(at).or_default().push((pool, event));
    }

    fn draw_burst(&mut self, facts: &Facts) {
        let (start, pools) = (facts.now + self.rng.i64(HOUR..DURATION - DAY), facts.pools.len());
        let pool = self.rng.usize(..pools);
        // Each event's probability in percent, and its latest second in the burst.
        for (event, percent, latest) in [
            (Event::Migrate, 55, 5),
            (Event::EditPolicy, 50, 60),
            (Event::TogglePause, 15, 60),
            (Event::ToggleMigration, 15, 60),
            (Event::DeleteMigration, 10, 60),
            (Event::RequestDrain, 25, 30),
            (Event::Notice, 50, 60),
            (Event::BreakNode, 20, 30),
            (Event::Fault, 90, 20),
            (Event::Fault, 50, 90),
            (Event::Takeover, 30, 60),
        ] {
            if self.rng.u8(..100) < percent {
                let at = start + self.rng.i64(0..=latest);
                let pool = if self.rng.u8(..4) == 0 { self.rng.usize(..pools) } else { pool };
                self.schedule(at, pool, event);
            }
        }
    }

    fn carry_out(&mut self, facts: &mut Facts, world: &mut World, index: usize, event: Event) {
        let (now, pool, group) = (facts.now, &mut facts.pools[index], &mut facts.groups[index]);
        let victims: Vec<_> = facts
            .machines
            .iter_mut()
            .filter(|(_, it)| it.pool == index && !it.is_ending && !it.has_notice)
            .collect();
        match (event, self.rng.choice(victims)) {
            (Event::EditPolicy, _) => {
                pool.policy = Policy::draw(&mut self.rng);
                apply_policy(world, pool);
            }
            (Event::TogglePause, _) => {
                pool.policy.pause ^= true;
                apply_policy(world, pool);
            }
            (Event::Migrate, _) => {
                let release = group.template + pick(&mut self.rng, &[0, 1, 1, 1]);
                pool.migration = Some(Migration::draw(&mut self.rng, release));
                apply_migration(world, pool, group);
                // Until the template follows, replacements are wrong.
                let delay = pick(&mut self.rng, &[0, 0, 0, 60, DAY]);
                self.schedule(now + delay, index, Event::Template(release));
            }
            (Event::ToggleMigration, _) => {
                if let Some(migration) = &mut pool.migration {
                    migration.pause ^= true;
                }
                apply_migration(world, pool, group);
            }
            (Event::DeleteMigration, _) => {
                pool.migration = None;
                apply_migration(world, pool, group);
            }
            (Event::Template(release), _) => group.template = release,
            (Event::RequestDrain, Some((name, machine))) => {
                machine.is_requested = true;
                apply(
                    world,
                    "nodedrains",
                    name,
                    &json!({ "spec": { "node": name, "causes": [{ "kind": "Manual" }] } }),
                );
            }
            (Event::Notice, Some((name, machine))) => {
                machine.has_notice = true;
                let mut taints = world.objects[&Id::new("nodes", "", name)]["spec"]["taints"]
                    .as_array()
                    .cloned()
                    .expect("a list");
                taints
                    .push(json!({ "key": "aws-node-termination-handler/spot-itn", "effect": "NoSchedule" }));
                apply(world, "nodes", name, &json!({ "spec": { "taints": taints } }));
                self.schedule(now + 120, index, Event::Reclaim(name.clone()));
            }
            (Event::BreakNode, Some((name, _))) => {
                set_ready(world, name, false);
                let lasts = pick(&mut self.rng, &[60, HOUR, 2 * DAY]);
                self.schedule(now + lasts, index, Event::Ready(name.clone()));
            }
            (Event::RequestDrain | Event::Notice | Event::BreakNode, None) => {}
            (Event::Ready(name), _) => {
                if facts.machines.get(&name).is_some_and(|machine| !machine.is_ending) {
                    set_ready(world, &name, true);
                }
            }
            (Event::Reclaim(name), _) => {
                self.replace(facts, &name);
                world.take(&Id::new("nodes", "", &name));
            }
            (Event::Launch { zone }, _) => {
                let name = self.launch(facts, world, index, zone, now);
                let delay = pick(&mut self.rng, &[0, 0, 0, 20, HOUR]);
                self.schedule(now + delay, index, Event::Ready(name));
            }
            (Event::Takeover, _) => {
                self.wants_takeover = true;
                facts.api_recovered = facts.api_recovered.max(now) + TAKEOVER;
                facts.count("fault: takeover");
            }
            (Event::Fault, _) => self.start_fault(facts, world),
            (Event::EndFault, _) => {
                (self.is_faulty, world.provider_fails, world.faults, world.watch_delay) =
                    (false, false, 0, Duration::ZERO);
                world.throttles = |_, _| false;
            }
        }
    }

    fn start_fault(&mut self, facts: &mut Facts, world: &mut World) {
        if std::mem::replace(&mut self.is_faulty, true) {
            return;
        }
        let now = facts.now;
        let end = now + pick(&mut self.rng, &[4, 7, 20, 60]);
        let (fault, recovered) = match self.rng.u8(..9) {
            0 | 1 => {
                world.throttles = |_, id| id.kind != "leases";
                ("fault: throttling", end + RETRY)
            }
            2 => {
                world.throttles = |_, _| true;
                ("fault: outage", end + TAKEOVER)
            }
            3 => {
                world.throttles = |method, id| method == "GET" && id.name.is_empty();
                ("fault: rejected watches", end + RETRY)
            }
            4 => {
                world.silent_before = Some(Instant::now());
                ("fault: silent watches", now + SILENCE)
            }
            5 => {
                (world.watch_delay, world.compacted) =
                    (Duration::from_secs(self.rng.u64(1..=5)), world.version);
                ("fault: late and expired watches", end + RETRY)
            }
            6 => {
                world.faults = 20;
                ("fault: lost responses", end + TAKEOVER)
            }
            _ => {
                world.provider_fails = true;
                ("fault: provider", 0)
            }
        };
        if world.provider_fails || world.faults > 0 {
            if facts.provider_recovered < now {
                self.provider_failed = now;
            }
            // The interval between probes doubles, so it can be as long as the outage.
            facts.provider_recovered = end + (end - self.provider_failed) + RETRY;
        }
        facts.api_recovered = facts.api_recovered.max(recovered);
        facts.count(fault);
        log(world, fault);
        self.schedule(end, 0, Event::EndFault);
    }

    /// Has the node group replace a machine, once. A prompt replacement may join before the old node is gone.
    fn replace(&mut self, facts: &mut Facts, name: &str) {
        let Some(machine) = facts.machines.get_mut(name).filter(|machine| !machine.is_ending) else { return };
        machine.is_ending = true;
        let (kind, delay) = match self.rng.u8(..16) {
            0 => ("replacement: never", 2 * DURATION),
            1..4 => ("replacement: late", self.rng.i64(HOUR / 4..DAY)),
            _ => ("replacement: prompt", self.rng.i64(1..60)),
        };
        self.schedule(facts.now + delay, machine.pool, Event::Launch { zone: machine.zone });
        facts.count(kind);
    }

    /// Registers an unready node, and returns its name. The order of names is unrelated to age.
    fn launch(
        &mut self,
        facts: &mut Facts,
        world: &mut World,
        index: usize,
        zone: usize,
        created: i64,
    ) -> String {
        self.launched += 1;
        let (pool, release) = (&facts.pools[index], facts.groups[index].template);
        let name = format!("{}-{}{}", pool.name, self.rng.lowercase(), self.launched);
        let node = json!({
            "metadata": {
                "uid": format!("{:032x}", self.rng.u128(..)),
                "creationTimestamp": Timestamp::from_second(created).expect("a time").to_string(),
                "labels": { "pool": pool.name, "topology.kubernetes.io/zone": format!("zone-{zone}") },
            },
            "spec": { "providerID": name, "taints": [{ "key": "example.com/theirs", "effect": "PreferNoSchedule" }] },
            "status": { "nodeInfo": { "bootID": name, "kubeletVersion": format!("v{}", pool.version(release)) }, "conditions": ready(false) },
        });
        apply(world, "nodes", &name, &node);
        if pool.is_preemptible {
            self.schedule(created + LIFETIME, index, Event::Reclaim(name.clone()));
        }
        if pool.migration.as_ref().is_some_and(|migration| migration.rejects(release)) {
            facts.groups[index].has_launched_wrong = true;
            facts.count("replacement: wrong");
        }
        facts.machines.insert(
            name.clone(),
            Machine { pool: index, zone, release, created, changed: facts.now, ..Machine::default() },
        );
        name
    }
}

fn log(world: &mut World, text: &str) {
    world.told.push(format!("{} {text}", world.now()));
}

/// Creates or patches an object.
fn apply(world: &mut World, kind: &str, name: &str, patch: &Value) {
    let id = Id::new(kind, "", name);
    let mut object = world.objects.get(&id).cloned().unwrap_or_default();
    merge(&mut object, patch);
    object["metadata"]["generation"] = (object["metadata"]["generation"].as_i64().unwrap_or(0) + 1).into();
    log(world, &format!("{kind}/{name} {patch}"));
    world.put(&id, object);
}

fn apply_policy(world: &mut World, pool: &Pool) {
    apply(world, "nodepolicies", pool.name, &pool.policy_patch());
}

fn apply_migration(world: &mut World, pool: &Pool, group: &mut Group) {
    group.was_migrated = false;
    match pool.migration_patch() {
        Some(patch) => apply(world, "nodemigrations", pool.name, &patch),
        None => world.take(&Id::new("nodemigrations", "", pool.name)),
    }
}

fn set_ready(world: &mut World, name: &str, is_ready: bool) {
    apply(world, "nodes", name, &json!({ "status": { "conditions": ready(is_ready) } }));
}
