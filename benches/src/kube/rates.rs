//! The arrival rates of all actions, and their schedule.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;

use super::objects::RESOURCES;
use super::sizes::exponential;

/// How large a cluster is, and how busy.
#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    pub(crate) nodes: usize,
    /// Pods started per second. The same number are stopped.
    pub(crate) churn: f64,
    pub(crate) apiservers: usize,
    /// The number of components with a leader election.
    pub(crate) leaders: usize,
    /// Seconds in which an API server lists every resource once.
    pub(crate) scan_seconds: f64,
    /// Seconds between two compactions.
    pub(crate) compact_seconds: f64,
    /// Pods per node at the start of a run.
    pub(crate) pods_by_node: usize,
    /// Single-object reads per second, in addition to those that accompany writes.
    pub(crate) reads: f64,
    /// The TTL of Kubernetes events.
    pub(crate) event_ttl_seconds: u32,
}

/// By default, one pod starts per second for this many nodes.
pub(crate) const NODES_BY_CHURN: f64 = 250.0;
/// Controller-written objects per node.
pub(crate) const OTHERS_BY_NODE: usize = 2;
/// One in this many of the controllers' objects, and of the writes to them, belongs to a custom resource.
pub(crate) const CUSTOM_ONE_IN: usize = 4;
/// The number of events that a pod's start creates.
pub(crate) const EVENTS_BY_POD: usize = 5;
/// The maximum number of events that share a lease.
const EVENTS_BY_LEASE: f64 = 1000.0;
/// An events' lease takes no more events after this time.
const EVENT_LEASE_SECONDS: f64 = 60.0;
/// Progress requests a second on each busy resource of each API server.
const PROGRESS_RATE: f64 = 10.0;

impl Cluster {
    /// The mean number of writes per second, excluding storms.
    pub(crate) fn writes(&self) -> f64 {
        let nodes = self.nodes as f64;
        nodes / 10.0
            + 0.5 * self.leaders as f64
            + 0.2 * self.apiservers as f64
            + nodes / 300.0
            + 0.02 * nodes
            + self.churn * (5.0 + EVENTS_BY_POD as f64 + 0.5 + 3.0)
    }
}

/// A scheduled activity of the simulated cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    /// Renews the lease with this index. Node leases come first, then those of leader elections.
    Renew(usize),
    /// An API server's address gets a new lease.
    Master(usize),
    /// Updates a node's status.
    NodeStatus,
    PodStart,
    PodStop,
    /// A controller writes.
    Controller,
    /// A consistent read from an API server's cache.
    CurrentRevision,
    /// A read of one object.
    Get,
    /// A watch progress request, for an API server and a resource.
    Progress(usize, usize),
    /// A new lease for events.
    EventLease,
    /// An API server lists its next resource.
    Scan(usize),
    /// Compacts to the revision of one period ago.
    Compact,
}

/// The distribution of the time between two arrivals.
#[derive(Debug, Clone, Copy)]
enum Pace {
    /// A fixed interval in seconds.
    Every(f64),
    /// A Poisson process, with its arrivals per second.
    Poisson(f64),
}

/// The arrivals in order of time.
pub(crate) struct Arrivals {
    due: BinaryHeap<Reverse<(Duration, Action)>>,
    random: StdRng,
    cluster: Cluster,
}

impl Arrivals {
    /// Schedules the first arrival of each action. Periodic actions get random phases.
    pub(crate) fn new(cluster: &Cluster, busy: &[usize], random: StdRng) -> Self {
        let mut arrivals = Arrivals { due: BinaryHeap::new(), random, cluster: cluster.clone() };
        let mut actions = vec![
            Action::NodeStatus,
            Action::PodStart,
            Action::PodStop,
            Action::Controller,
            Action::CurrentRevision,
            Action::Get,
            Action::EventLease,
        ];
        actions.extend((0..cluster.nodes + cluster.leaders).map(Action::Renew));
        for apiserver in 0..cluster.apiservers {
            actions.extend([Action::Master(apiserver), Action::Scan(apiserver)]);
            actions.extend(busy.iter().map(|resource| Action::Progress(apiserver, *resource)));
        }
        for action in actions {
            let first = match arrivals.pace(action) {
                Some(Pace::Every(seconds)) => arrivals.random.random_range(0.0..seconds),
                Some(Pace::Poisson(rate)) => exponential(&mut arrivals.random, rate),
                None => continue,
            };
            arrivals.due.push(Reverse((Duration::from_secs_f64(first), action)));
        }
        // The first compaction only records the current revision.
        arrivals.due.push(Reverse((Duration::ZERO, Action::Compact)));
        arrivals
    }

    /// How often `action` occurs, or `None` if it never does.
    fn pace(&self, action: Action) -> Option<Pace> {
        let cluster = &self.cluster;
        let nodes = cluster.nodes as f64;
        let apiservers = cluster.apiservers as f64;
        let poisson = |rate: f64| (rate > 0.0).then_some(Pace::Poisson(rate));
        match action {
            Action::Renew(place) if place < cluster.nodes => Some(Pace::Every(10.0)),
            Action::Renew(_) => Some(Pace::Every(2.0)),
            Action::Master(_) => Some(Pace::Every(5.0)),
            Action::NodeStatus => poisson(nodes / 300.0),
            Action::PodStart | Action::PodStop => poisson(cluster.churn),
            Action::Controller => poisson(0.02 * nodes),
            Action::CurrentRevision => poisson(2.0 * apiservers + 0.05 * cluster.writes()),
            Action::Get => poisson(0.05 * cluster.writes() + cluster.reads),
            Action::Progress(..) => Some(Pace::Every(1.0 / PROGRESS_RATE)),
            Action::EventLease => {
                let events = cluster.churn * EVENTS_BY_POD as f64;
                Some(Pace::Every(EVENT_LEASE_SECONDS.min(EVENTS_BY_LEASE / events.max(f64::MIN_POSITIVE))))
            }
            Action::Scan(_) => Some(Pace::Every(cluster.scan_seconds / RESOURCES as f64)),
            Action::Compact => Some(Pace::Every(cluster.compact_seconds)),
        }
    }

    /// The time of the next arrival, relative to the start.
    pub(crate) fn next_due(&self) -> Option<Duration> {
        self.due.peek().map(|Reverse((due, _))| *due)
    }

    /// Takes the next action, and schedules its following arrival.
    pub(crate) fn pop(&mut self) -> Option<Action> {
        let Reverse((due, action)) = self.due.pop()?;
        let wait = match self.pace(action)? {
            Pace::Every(seconds) => seconds,
            Pace::Poisson(rate) => exponential(&mut self.random, rate),
        };
        self.due.push(Reverse((due + Duration::from_secs_f64(wait), action)));
        Some(action)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::payload::slot_random;

    fn cluster(nodes: usize, churn: f64) -> Cluster {
        Cluster {
            nodes,
            churn,
            apiservers: 2,
            leaders: 20,
            scan_seconds: 61.0,
            compact_seconds: 50.0,
            pods_by_node: 10,
            reads: 30.0,
            event_ttl_seconds: 3660,
        }
    }

    #[test]
    fn arrivals_come_in_order_and_at_their_rates() {
        let cluster = cluster(1000, 4.0);
        let mut arrivals = Arrivals::new(&cluster, &[0, 2], slot_random(1, 0));
        let (mut last, mut seen) = (Duration::ZERO, Vec::new());
        while let Some(due) = arrivals.next_due()
            && due < Duration::from_secs(100)
        {
            assert!(due >= last, "in order of time");
            last = due;
            seen.push(arrivals.pop().expect("it is due"));
        }
        let count = |is: fn(&Action) -> bool| seen.iter().filter(|action| is(action)).count();
        for (got, want, why) in [
            (count(|a| matches!(a, Action::Renew(0..1000))), 10_000, "each node in 10 s"),
            (count(|a| matches!(a, Action::Renew(1000..))), 1000, "each leader in 2 s"),
            (count(|a| matches!(a, Action::PodStart)), 400, "four pods a second"),
            (count(|a| matches!(a, Action::Controller)), 2000, "a write by fifty nodes a second"),
            (count(|a| matches!(a, Action::Progress(..))), 4000, "ten a second, two resources, two servers"),
            (count(|a| matches!(a, Action::Get)), 3939, "thirty a second, and one by twenty writes"),
            (count(|a| matches!(a, Action::Scan(_))), 200, "a resource a second and server"),
            (count(|a| matches!(a, Action::Compact)), 2, "at the start and after a period"),
        ] {
            let off = (got as f64 / f64::from(want) - 1.0).abs();
            assert!(off < 0.15, "{why}: {got} instead of {want}");
        }
    }

    #[test]
    fn a_cluster_at_rest_starts_no_pod() {
        let mut arrivals = Arrivals::new(&cluster(10, 0.0), &[], slot_random(1, 0));
        for _ in 0..1000 {
            let action = arrivals.pop().expect("leases go on");
            assert!(!matches!(action, Action::PodStart | Action::PodStop));
        }
    }
}
