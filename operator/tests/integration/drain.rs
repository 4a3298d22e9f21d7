//! Drains in a simulated cluster where any write may fail, the driver may crash between writes, machines
//! reboot, and users cordon nodes. The guarantees of `drain` must hold for every seed.

use jiff::{SignedDuration, Timestamp};
use operator::api::{Selector, Share, Span};
use operator::cluster::{Cluster, Controller, Needs, Node, Pdb, Phase as PodPhase, Pod};
use operator::drain::{Action, LOCK, Lock, MachineEnds, Order, Overdue, Phase, PodId, Progress, step};

const HOUR: i64 = 3600;
const GRACE: u32 = 30;

/// An API server with controllers and kubelets, as far as a drain sees them.
struct World {
    cluster: Cluster,
    now: Timestamp,
    chance: fastrand::Rng,
    /// The percentage of writes that are lost.
    faults: u32,
    /// When each terminating pod will be gone. `ready` has the times at which new pods become ready.
    ends: Vec<(Timestamp, String)>,
    ready: Vec<(Timestamp, String)>,
    created: u32,
}

fn labels(app: &str) -> operator::api::Labels {
    [("app".to_owned(), app.to_owned())].into()
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self {
            cluster: Cluster::default(),
            now: Timestamp::UNIX_EPOCH,
            chance: fastrand::Rng::with_seed(seed),
            faults: 0,
            ends: Vec::new(),
            ready: Vec::new(),
            created: 0,
        };
        for name in ["a", "b"] {
            world.cluster.nodes.push(Node {
                name: name.to_owned(),
                uid: format!("{name}-uid"),
                boot_id: "0".to_owned(),
                schedulable: true,
                conditions: [("Ready".to_owned(), "True".to_owned())].into(),
                ..Node::default()
            });
        }
        world
    }

    /// Runs `pods` ready pods on node `a`, with a PDB that requires `needed` of them.
    fn run(&mut self, namespace: &str, app: &str, pods: u32, needed: u32) {
        for _ in 0..pods {
            self.create(namespace, app, "a", true);
        }
        self.cluster.pdbs.push(Pdb {
            namespace: namespace.to_owned(),
            name: app.to_owned(),
            selector: Some(Selector { match_labels: labels(app), ..Selector::default() }),
            needs: Needs::MinAvailable(Share::Count(needed)),
            unready_may_go: false,
            counted: None,
            sync_failed: None,
        });
    }

    fn create(&mut self, namespace: &str, app: &str, node: &str, ready: bool) -> String {
        self.created += 1;
        let uid = format!("{}", self.created);
        self.cluster.pods.push(Pod {
            namespace: namespace.to_owned(),
            name: format!("{app}-{uid}"),
            uid: uid.clone(),
            created: Some(self.now),
            labels: labels(app),
            node: Some(node.to_owned()),
            phase: PodPhase::Running,
            ready,
            grace: GRACE,
            controller: Some(Controller {
                api_version: "apps/v1".to_owned(),
                kind: "ReplicaSet".to_owned(),
                name: app.to_owned(),
            }),
            ..k8s_openapi::api::core::v1::Pod::default().into()
        });
        uid
    }

    fn node(&mut self) -> &mut Node {
        &mut self.cluster.nodes[0]
    }

    /// Advances the clock: pods terminate, and their replacements become ready.
    fn pass(&mut self, time: SignedDuration) {
        self.now += time;
        let now = self.now;
        let due = |list: &mut Vec<(Timestamp, String)>| -> Vec<String> {
            let (due, later) = std::mem::take(list).into_iter().partition(|(at, _)| *at <= now);
            *list = later;
            due.into_iter().map(|(_, uid): (Timestamp, String)| uid).collect()
        };
        for uid in due(&mut self.ends) {
            let place = self.cluster.pods.iter().position(|pod| pod.uid == uid).expect("it was ending");
            let gone = self.cluster.pods.remove(place);
            let app = gone.controller.expect("all have one").name;
            let new = self.create(&gone.namespace, &app, "b", false);
            let after = SignedDuration::from_secs(self.chance.i64(1..60));
            self.ready.push((now + after, new));
        }
        for uid in due(&mut self.ready) {
            // The pod may have terminated before it became ready.
            if let Some(pod) = self.cluster.pods.iter_mut().find(|pod| pod.uid == uid) {
                pod.ready = true;
            }
        }
    }

    fn end(&mut self, id: &PodId, grace: u32) {
        let lasts = SignedDuration::from_secs(self.chance.i64(0..=i64::from(grace)));
        let (now, gone_by) = (self.now, self.now + SignedDuration::from_secs(i64::from(grace)));
        if let Some(pod) = self.cluster.pods.iter_mut().find(|pod| pod.uid == id.uid && pod.gone_by.is_none())
        {
            pod.gone_by = Some(gone_by);
            self.ends.push((now + lasts, id.uid.clone()));
        }
    }

    /// Applies an action as the API server would. `version` is the node's resource version that the driver
    /// saw.
    fn act(&mut self, action: &Action, version: &str, order: &Order) {
        let locked = Lock::on(self.node()).expect("only locks").is_some_and(|lock| lock.by == order.name);
        match action {
            Action::Lock(_) | Action::Unlock(_) if self.node().resource_version != version => {}
            Action::Lock(lock) => {
                let text = serde_json::to_string(lock).expect("plain data");
                let node = self.node();
                node.annotations.insert(LOCK.to_owned(), text);
                node.schedulable = false;
                node.resource_version.push('x');
            }
            Action::Unlock(lock) => {
                let node = self.node();
                node.annotations.remove(LOCK);
                node.schedulable = !lock.was_cordoned;
                node.resource_version.push('x');
            }
            Action::Remove => unreachable!("whoever sees to the machine sees to the node"),
            Action::Evict(id) => {
                assert!(locked, "evicted {id:?} from a node that is not locked");
                let pod = self.cluster.pods.iter().find(|pod| pod.uid == id.uid);
                let Some(pod) = pod else { return };
                let pdb =
                    self.cluster.pdbs.iter().find(|pdb| pdb.name == pod.labels["app"]).expect("each has one");
                let Needs::MinAvailable(Share::Count(needed)) = pdb.needs else { unreachable!() };
                let healthy = self
                    .cluster
                    .pods
                    .iter()
                    .filter(|other| other.labels == pod.labels && other.ready && other.gone_by.is_none());
                if healthy.count() > needed as usize {
                    self.end(id, GRACE);
                }
            }
            Action::Delete(id, grace) => {
                assert!(locked, "deleted {id:?} from a node that is not locked");
                assert_eq!(order.overdue, Overdue::Force);
                let lock = Lock::on(self.node()).expect("a lock").expect("it is locked");
                let earliest =
                    lock.since + order.deadline.duration() - SignedDuration::from_secs(GRACE.into());
                assert!(self.now >= earliest, "deleted {:?} too early", earliest.duration_since(self.now));
                assert!((1..=GRACE).contains(grace));
                self.end(id, *grace);
            }
        }
    }

    /// Runs one reconciliation, which may crash at any point. Returns the time until the next.
    fn drive(&mut self, order: &Order, progress: &mut Progress) -> SignedDuration {
        // Admit the drain as the controller would, after any backoff.
        let waits = match (progress.phase, order.overdue) {
            (Phase::Undone, Overdue::Undo { backoff, .. }) => backoff.duration(),
            _ => SignedDuration::ZERO,
        };
        let has_waited = progress.since.is_none_or(|since| self.now >= since + waits);
        if !progress.phase.is_running() && !progress.phase.is_final() && has_waited {
            *progress = progress.to(Phase::Admitted, self.now);
        }
        let step = step(order, *progress, &self.cluster, self.now);
        let version = self.node().resource_version.clone();
        if self.chance.u32(0..100) < self.faults {
            return SignedDuration::from_secs(1);
        }
        *progress = step.progress;
        for action in &step.actions {
            if self.chance.u32(0..100) >= self.faults {
                self.act(action, &version, order);
            }
        }
        let wait = step.look_again.map_or(SignedDuration::from_secs(1), |at| at.duration_since(self.now));
        assert!(!wait.is_negative(), "it wants to look again in the past");
        wait.max(SignedDuration::from_secs(1))
    }
}

fn order(name: &str, overdue: Overdue) -> Order {
    Order { deadline: Span::from_hours(1), overdue, ..Order::by_hand(name, "a", "a-uid") }
}

fn undo(max: u32) -> Overdue {
    Overdue::Undo { backoff: Span::from_hours(1), max }
}

/// Reconciles until the drain is final, or is drained and waits for a user.
fn settle(world: &mut World, order: &Order, progress: &mut Progress) {
    let end = world.now + SignedDuration::from_hours(100);
    while !progress.phase.is_final() && progress.phase != Phase::Drained {
        assert!(world.now < end, "{progress:?} does not end");
        let wait = world.drive(order, progress);
        world.pass(wait);
    }
}

#[test]
fn a_node_is_emptied_and_comes_back_after_its_restart() {
    let mut world = World::new(0);
    world.run("shop", "web", 10, 8);
    world.run("kube-system", "dns", 2, 1);
    let (order, mut progress) = (order("one", undo(3)), Progress::default());
    settle(&mut world, &order, &mut progress);
    assert_eq!(progress.phase, Phase::Drained);
    assert!(world.cluster.pods.iter().all(|pod| pod.node.as_deref() == Some("b")));
    assert!(!world.node().schedulable);
    world.drive(&order, &mut progress);
    assert_eq!(progress.phase, Phase::Drained, "it waits for hands");
    world.node().boot_id = "1".to_owned();
    while !progress.phase.is_final() {
        world.drive(&order, &mut progress);
    }
    assert!(world.node().schedulable && world.node().annotations.is_empty());
}

#[test]
fn others_go_before_the_last_namespaces() {
    let mut world = World::new(0);
    world.run("kube-system", "dns", 1, 0);
    world.run("shop", "web", 1, 0);
    let (order, mut progress) = (order("one", undo(3)), Progress::default());
    world.drive(&order, &mut progress);
    world.drive(&order, &mut progress);
    let ending = |world: &World, app| {
        world.cluster.pods.iter().any(|pod| pod.labels == labels(app) && pod.gone_by.is_some())
    };
    assert!(ending(&world, "web") && !ending(&world, "dns"));
    settle(&mut world, &order, &mut progress);
}

#[test]
fn pods_that_never_go_keep_their_node_untouched_unless_a_trial_or_force_is_meant() {
    let mut world = World::new(0);
    world.run("shop", "store", 3, 3);
    let (mut order, mut progress) = (order("one", undo(3)), Progress::default());
    order.drain.try_blocked = Span::from_seconds(0);
    let before = world.node().clone();
    for _ in 0..100 {
        let wait = world.drive(&order, &mut progress);
        world.pass(wait);
    }
    assert_eq!((progress.phase, world.node()), (Phase::Pending, &mut before.clone()));
    // A forced drain starts anyway, and deletes the remaining pods at its deadline.
    let order = Order { overdue: Overdue::Force, ..order };
    let begun = world.now;
    settle(&mut world, &order, &mut progress);
    assert_eq!(progress.phase, Phase::Drained);
    let took = world.now.duration_since(begun).as_secs();
    assert!((HOUR - i64::from(GRACE)..HOUR + 60).contains(&took), "it took {took} s");
}

#[test]
fn a_drain_that_takes_too_long_is_undone_and_begins_again() {
    let mut world = World::new(0);
    world.run("shop", "web", 2, 1);
    world.node().schedulable = false;
    let (order, mut progress) = (order("one", undo(2)), Progress::default());
    world.drive(&order, &mut progress);
    // From now on the PDB allows no eviction.
    world.cluster.pdbs[0].needs = Needs::MinAvailable(Share::Count(2));
    while progress.phase != Phase::Undone {
        let wait = world.drive(&order, &mut progress);
        world.pass(wait);
    }
    assert!(!world.node().schedulable, "somebody had cordoned it before");
    assert!(world.node().annotations.is_empty());
    let undone = world.now;
    world.cluster.pdbs[0].needs = Needs::MinAvailable(Share::Count(1));
    settle(&mut world, &order, &mut progress);
    assert_eq!((progress.phase, progress.undone), (Phase::Drained, 1));
    assert!(world.now.duration_since(undone).as_secs() >= HOUR - 1, "it pauses first");
}

#[test]
fn of_two_drains_one_waits() {
    let mut world = World::new(0);
    world.run("shop", "web", 4, 3);
    let (one, other) = (order("one", undo(3)), order("other", undo(3)));
    let (mut first, mut second) = (Progress::default(), Progress::default());
    // Both drains have read the node before either locks it.
    second = second.to(Phase::Admitted, world.now);
    let stale = step(&other, second, &world.cluster, world.now);
    world.drive(&one, &mut first);
    second = stale.progress;
    world.act(&stale.actions[0], "", &other);
    for _ in 0..10 {
        world.drive(&other, &mut second);
        world.pass(SignedDuration::from_secs(1));
    }
    assert!(world.cluster.pods.iter().all(|pod| pod.gone_by.is_none()));
    settle(&mut world, &one, &mut first);
    assert_eq!(first.phase, Phase::Drained);
}

/// A user may uncordon the node during a long outage of the provider.
#[test]
fn a_machine_is_not_turned_off_once_its_node_is_unlocked() {
    let mut world = World::new(0);
    world.run("shop", "web", 2, 1);
    let order = Order { machine_ends: MachineEnds::ByProvider("cloud".to_owned()), ..order("one", undo(3)) };
    let progress = Progress { phase: Phase::Terminating, ..Progress::default() };
    let step = step(&order, progress, &world.cluster, world.now);
    assert!(!step.turn_off, "two pods run on it");
    assert!(matches!(step.actions.as_slice(), [Action::Lock(_)]), "{step:?}");
}

#[test]
fn whatever_fails_every_drain_ends_and_leaves_no_trace() {
    let mut ends = [0; 2];
    for seed in tiers::seeds(0..300) {
        let mut world = World::new(seed);
        let pods = world.chance.u32(1..12);
        let needed = world.chance.u32(0..=pods);
        world.run("shop", "web", pods, needed);
        world.run("kube-system", "dns", 2, 1);
        let is_stubborn = world.chance.bool();
        let cordoned = world.chance.bool();
        world.node().schedulable = !cordoned;
        let minutes = Span::from_seconds(300);
        let undo = Overdue::Undo { backoff: minutes, max: 2 };
        let overdue = if world.chance.bool() { undo } else { Overdue::Force };
        let order = Order { deadline: minutes, ..order("one", overdue) };
        let mut progress = Progress::default();
        world.faults = 30;
        for _ in 0..world.chance.u32(0..300) {
            if world.chance.u32(0..500) == 0 {
                world.node().boot_id.push('1');
            }
            if is_stubborn {
                // The PDB lets the drain start, and then allows no eviction.
                let needed = if progress.phase == Phase::Draining { pods } else { pods - 1 };
                world.cluster.pdbs[0].needs = Needs::MinAvailable(Share::Count(needed));
            }
            let wait = world.drive(&order, &mut progress);
            world.pass(wait);
        }
        // The faults end, and a user fixes the PDB.
        world.faults = 0;
        world.cluster.pdbs[0].needs = Needs::MinAvailable(Share::Count(pods - 1));
        settle(&mut world, &order, &mut progress);
        if progress.phase == Phase::Drained {
            assert!(
                world.cluster.pods.iter().all(|pod| pod.node.as_deref() == Some("b")),
                "seed {seed}: drained, and not empty"
            );
            world.node().boot_id.push('1');
            while !progress.phase.is_final() {
                world.drive(&order, &mut progress);
            }
        }
        ends[usize::from(progress.phase == Phase::Done)] += 1;
        assert_eq!(world.node().schedulable, !cordoned, "seed {seed}: {progress:?}");
        assert!(world.node().annotations.is_empty(), "seed {seed}: {progress:?}");
    }
    assert!(ends.iter().all(|count| *count > 20), "failed and done: {ends:?}");
}
