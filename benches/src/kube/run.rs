//! One run: fills the store, starts the API servers' watches, runs the scheduled actions, and waits for the
//! last event.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use tokio::sync::SetOnce;

use super::calls::{Callers, REGISTRY};
use super::life::Places;
use super::objects::{Contents, Names, Object, Objects, RESOURCES, Resource, prefixes};
use super::rates::{Action, Arrivals, CUSTOM_ONE_IN, Cluster, EVENTS_BY_POD, OTHERS_BY_NODE};
use super::report::Report;
use super::stretch::Stretches;
use super::tally::{API_SERVER_START, Tally};
use crate::client::wire::{self, TxnRequest, frame, path};
use crate::client::{Connection, Endpoint, Failure};
use crate::clock;
use crate::load::payload::slot_random;
use crate::load::process::{Meter, Processes};
use crate::values::{Content, POD_READY};
use crate::watch::crowd::{Crowd, Shape};
use crate::watch::stamp::stamped;

/// Objects of one transaction while filling; etcd allows 128.
const FILL_OBJECTS: usize = 64;
/// Bytes of one transaction while filling, by the sizes of random values, unless one object has more.
const FILL_BYTES: usize = 512 << 10;
/// Bytes of each resource, by the sizes of random values, that come before a fill's pause.
const FIRST_BYTES: usize = 512 << 10;
/// Filling transactions in flight.
const FILL_CALLS: usize = 8;
/// The limit on concurrent actions, so that a slow server causes errors rather than unbounded memory use.
/// Heartbeats have a separate limit of the same size, so that a backlog of other requests drops none.
const IN_FLIGHT_MAX: u64 = 20_000;
/// Missing events and responses count as lost once none has arrived for this long.
const LOST_AFTER: Duration = Duration::from_secs(60);
/// Events in the store when a run begins, at most.
const EVENTS_MAX: f64 = 100_000.0;
/// Pod updates per failed node.
const UPDATES_BY_LOST_NODE: usize = 30;

/// A storm at half of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Storm {
    /// No load spike.
    Quiet,
    /// An API server restarts and issues all lists and watches at once.
    Restart,
    /// 1% of the nodes fail, causing 30 pod updates each, all at once.
    NotReady,
}

/// The parameters of a run.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    pub(crate) endpoint: Endpoint,
    pub(crate) cluster: Cluster,
    /// The duration of the run, excluding the fill.
    pub(crate) seconds: f64,
    /// The load spike halfway through the run.
    pub(crate) storm: Storm,
    /// If set, results are also reported for each interval of this length.
    pub(crate) stretch: Option<Duration>,
    /// Seed of names, sizes, values and arrivals.
    pub(crate) seed: u64,
    pub(crate) content: Content,
    pub(crate) server_pid: Option<Processes>,
}

/// Makes the objects that exist when a run begins, by resource.
fn population(cluster: &Cluster, names: &Names, random: &mut StdRng) -> Vec<Objects> {
    let events = f64::from(cluster.event_ttl_seconds) * cluster.churn * EVENTS_BY_POD as f64;
    let events = events.min(EVENTS_MAX) as usize;
    let custom = cluster.nodes * OTHERS_BY_NODE / CUSTOM_ONE_IN;
    [
        (Resource::Leases, cluster.nodes + cluster.leaders),
        (Resource::Nodes, cluster.nodes),
        (Resource::Pods, cluster.nodes * cluster.pods_by_node),
        (Resource::Events, events),
        (Resource::Others, cluster.nodes * OTHERS_BY_NODE - custom),
        (Resource::Masters, cluster.apiservers),
        (Resource::Custom, custom),
    ]
    .into_iter()
    .map(|(resource, count)| {
        let objects = Objects::default();
        for _ in 0..count {
            let object = names.object(resource, random);
            object.version.set(if resource == Resource::Pods { POD_READY } else { 0 });
            objects.add(object);
        }
        objects
    })
    .collect()
}

/// Splits objects into batches that each fit one transaction.
fn batches(objects: &Objects) -> Vec<Vec<Rc<Object>>> {
    let (mut batches, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    for place in 0..objects.len() {
        let object = objects.at(place);
        if batch.len() == FILL_OBJECTS || (bytes + object.value_bytes > FILL_BYTES && !batch.is_empty()) {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        bytes += object.value_bytes;
        batch.push(object);
    }
    batches.push(batch);
    batches.retain(|batch| !batch.is_empty());
    batches
}

/// Writes batches of objects, each as a transaction; returns the bytes of their keys and values.
async fn write(
    connection: &Connection,
    batches: Vec<Vec<Rc<Object>>>,
    contents: &Rc<Contents>,
    event_lease: i64,
    seed: u64,
) -> Result<u64, Failure> {
    let todo = Rc::new(RefCell::new(batches));
    let mut tasks = Vec::new();
    for slot in 0..FILL_CALLS {
        let (mut connection, contents, todo) = (connection.clone(), Rc::clone(contents), Rc::clone(&todo));
        let (mut random, mut bytes) = (slot_random(seed, slot), 0);
        tasks.push(tokio::task::spawn_local(async move {
            loop {
                let Some(batch) = todo.borrow_mut().pop() else { return Ok::<_, Failure>(bytes) };
                let put = |object: &Rc<Object>| {
                    // The fill's values are stamped like the run's, so that a dictionary trained on the fill
                    // suits the run.
                    let value = stamped(&contents.next(object, &mut random), 0);
                    bytes += (object.key.len() + value.len()) as u64;
                    let lease = if object.resource == Resource::Events { event_lease } else { 0 };
                    wire::put_op(object.key.clone(), value, lease)
                };
                let success = batch.iter().map(put).collect();
                let request = TxnRequest { success, ..TxnRequest::default() };
                let response: wire::TxnOutcome = connection.call(path::TXN, &request).await?;
                let revision = wire::revision_of(&response.header);
                batch.iter().for_each(|object| object.revision.set(revision));
            }
        }));
    }
    let mut bytes = 0;
    for task in tasks {
        bytes +=
            task.await.map_err(|error| Failure::Transport(format!("a filling task ended: {error}")))??;
    }
    Ok(bytes)
}

/// A store that holds the population of a cluster.
pub(crate) struct Filled {
    objects: Vec<Objects>,
    names: Names,
    contents: Rc<Contents>,
    random: StdRng,
    fill_nanos: u64,
    /// Bytes of the keys and values in the store.
    pub(crate) user_bytes: u64,
}

impl Filled {
    /// Empties the registry and writes the population, with `pause` after the first [`FIRST_BYTES`] of every
    /// resource.
    ///
    /// # Errors
    /// [`Failure`] of the first request that fails.
    pub(crate) async fn new(options: &Options, pause: Option<Duration>) -> Result<Self, Failure> {
        let (names, mut random) = (Names::new(), slot_random(options.seed, 0));
        let objects = population(&options.cluster, &names, &mut random);
        let contents = Rc::new(Contents::new(options.content, options.seed));
        let begun = clock::now();
        let mut connection = Connection::open(&options.endpoint).await?;
        connection.unary(path::DELETE_RANGE, frame(&wire::delete_prefix(REGISTRY))).await?;
        let grant = wire::LeaseGrantRequest { id: 0, ttl: options.cluster.event_ttl_seconds.into() };
        let wire::LeaseGrantResponse { id: lease, .. } = connection.call(path::LEASE_GRANT, &grant).await?;

        let (mut first, mut rest) = (Vec::new(), Vec::new());
        for objects in &objects {
            let mut bytes = 0;
            for batch in batches(objects) {
                let part = if pause.is_some() && bytes < FIRST_BYTES { &mut first } else { &mut rest };
                bytes += batch.iter().map(|object| object.value_bytes).sum::<usize>();
                part.push(batch);
            }
        }
        let mut user_bytes = 0;
        if let Some(pause) = pause {
            user_bytes += write(&connection, first, &contents, lease, !options.seed).await?;
            tokio::time::sleep(pause).await;
        }
        user_bytes += write(&connection, rest, &contents, lease, options.seed).await?;
        let fill_nanos = clock::nanos_between(begun, clock::now());
        Ok(Filled { objects, names, contents, random, fill_nanos, user_bytes })
    }
}

/// Makes a linearizable read at each member. A watch at a member that is behind would receive the end of the
/// fill as events.
async fn wait_for_members(endpoint: &Endpoint) -> Result<(), Failure> {
    let request = frame(&wire::RangeRequest { key: REGISTRY.into(), ..Default::default() });
    for _ in 0..endpoint.members() {
        Connection::open(endpoint).await?.unary(path::RANGE, request.clone()).await?;
    }
    Ok(())
}

fn shape(endpoint: &Endpoint, apiservers: usize) -> Shape {
    let watchers = RESOURCES * apiservers;
    Shape {
        endpoint: endpoint.clone(),
        connections: watchers,
        streams: 1,
        watchers,
        prefixes: prefixes(),
        prev_kv: true,
    }
}

/// An API server starts; its watches stay open until the end.
async fn restart(endpoint: Endpoint, callers: Rc<Callers>) -> Result<Crowd, Failure> {
    let begun = clock::now();
    let crowd = Crowd::gather(&shape(&endpoint, 1)).await?;
    let list = |(place, connection): (usize, &Connection)| {
        let (callers, connection) = (Rc::clone(&callers), connection.clone());
        tokio::task::spawn_local(async move { callers.list("list, storm", connection, place).await })
    };
    let lists: Vec<_> = crowd.connections.iter().enumerate().map(list).collect();
    for list in lists {
        list.await.map_err(|error| Failure::Transport(format!("a list ended: {error}")))?;
    }
    callers.tally.call(API_SERVER_START, false, clock::nanos_between(begun, clock::now()));
    Ok(crowd)
}

/// Starts each action when it is due, until the run's time is up.
async fn arrive(
    options: &Options,
    callers: &Rc<Callers>,
    crowd: &mut Crowd,
    stretches: &mut Stretches,
) -> Option<Crowd> {
    let cluster = &options.cluster;
    let busy = [Resource::Leases, Resource::Nodes, Resource::Pods, Resource::Events, Resource::Others];
    let busy = busy.map(Resource::place);
    let mut arrivals = Arrivals::new(cluster, &busy, slot_random(options.seed, 1));
    let places = Rc::new(Places {
        scan: (0..cluster.apiservers).map(|_| Cell::new(0)).collect(),
        compactor: Object {
            resource: Resource::Leases,
            key: Bytes::from_static(b"compact_rev_key"),
            revision: Cell::new(0),
            value_bytes: 20,
            id: None,
            version: Cell::new(0),
        },
        event_ttl_seconds: cluster.event_ttl_seconds,
    });
    let begun = clock::now();
    let end = Duration::from_secs_f64(options.seconds);
    let mut storm = None;
    let mut storm_due = options.storm != Storm::Quiet;
    while let Some(due) = arrivals.next_due()
        && due < end
    {
        clock::sleep_until(begun + due).await;
        stretches.end_if_due(&callers.tally, &callers.seen.delivery, due).await;
        if storm_due && due > end / 2 {
            storm_due = false;
            if options.storm == Storm::NotReady {
                callers.pods_at_once((cluster.nodes / 100).max(1) * UPDATES_BY_LOST_NODE);
            } else {
                let restart = restart(options.endpoint.clone(), Rc::clone(callers));
                storm = Some(tokio::task::spawn_local(restart));
            }
        }
        let action = arrivals.pop().expect("it is due");
        if let Action::Progress(apiserver, place) = action {
            crowd.ask_progress_of(apiserver * RESOURCES + place);
            continue;
        }
        callers.tally.late.borrow_mut().saturating_record(clock::nanos_between(begun + due, clock::now()));
        let in_flight = &callers.tally.in_flight;
        let (kind, limit) = match action {
            Action::Renew(_) | Action::Master(_) => ("heartbeat not sent", 2 * IN_FLIGHT_MAX),
            _ => ("not sent", IN_FLIGHT_MAX),
        };
        if in_flight.get() >= limit {
            callers.tally.error(kind, &Failure::Transport("too many calls in flight".to_owned()));
            continue;
        }
        in_flight.set(in_flight.get() + 1);
        let (callers, places) = (Rc::clone(callers), Rc::clone(&places));
        tokio::task::spawn_local(async move {
            callers.act(&places, action).await;
            callers.tally.in_flight.set(callers.tally.in_flight.get() - 1);
        });
    }
    stretches.end_if_due(&callers.tally, &callers.seen.delivery, end).await;
    callers.stop.set(()).expect("a run ends once");
    let restarted = storm?.await.unwrap_or_else(|error| Err(Failure::Transport(error.to_string())));
    restarted.inspect_err(|failure| callers.tally.error("storm", failure)).ok()
}

/// Fills the store, and runs the load.
///
/// # Errors
/// [`Failure`] if the setup fails. Later failures are counted in the report.
pub(crate) async fn run(options: &Options) -> Result<Report, Failure> {
    run_filled(options, Filled::new(options, None).await?).await
}

/// Runs the cluster on a store that is filled.
///
/// # Errors
/// As [`run`].
pub(crate) async fn run_filled(options: &Options, filled: Filled) -> Result<Report, Failure> {
    let (cluster, Filled { objects, names, contents, random, fill_nanos, .. }) = (&options.cluster, filled);
    wait_for_members(&options.endpoint).await?;
    let mut crowd = Crowd::gather(&shape(&options.endpoint, cluster.apiservers)).await?;
    // Two calls of three are transactions.
    let connections = crowd.connections.iter().map(|connection| connection.for_method(path::TXN));
    let callers = Rc::new(Callers {
        connections: connections.collect::<Result<_, _>>()?,
        turn: Cell::new(0),
        prefixes: prefixes(),
        objects,
        names,
        contents,
        random: RefCell::new(random),
        seen: Rc::clone(&crowd.seen),
        tally: Tally::new(),
        event_lease: Cell::new(0),
        head: Cell::new(0),
        compact_next: Cell::new(0),
        stop: SetOnce::new(),
    });
    let lease = callers.grant(Resource::Events, cluster.event_ttl_seconds.into()).await;
    callers.event_lease.set(lease.ok_or(Failure::Transport("no lease for events".to_owned()))?);

    let meter = Meter::start(options.server_pid.as_ref())?;
    let begun = clock::now();
    let connection = Connection::open(&options.endpoint).await?;
    let mut stretches = Stretches::new(options.stretch, connection, options.server_pid.clone());
    let newcomer = arrive(options, &callers, &mut crowd, &mut stretches).await;
    let tally = &callers.tally;
    let stamped = || crowd.seen.delivery.borrow().len();
    crowd.settle(|| tally.in_flight.get() == 0, LOST_AFTER).await;
    let expected = || tally.puts.get() * cluster.apiservers as u64;
    crowd.settle(|| stamped() >= expected() && crowd.owed() == 0, LOST_AFTER).await;
    let seconds = clock::nanos_between(begun, clock::now()) as f64 / 1e9;
    let used = meter.stop()?;

    for (counted, reason) in [
        (tally.in_flight.get(), "calls without an answer"),
        (expected().saturating_sub(stamped()), "events lost"),
        (stamped().saturating_sub(expected()), "events too many"),
        (crowd.owed(), "progress requests without an answer"),
    ] {
        if counted > 0 {
            crowd.seen.error(reason, counted);
        }
    }
    for (reason, times) in newcomer.iter().flat_map(|crowd| crowd.seen.errors.borrow().clone()) {
        crowd.seen.error(format!("storm: {reason}"), times);
    }
    Ok(Report::new(options, tally, &crowd, fill_nanos, seconds, stretches.ended, &used))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::sizes::VALUE_BYTES_MAX;

    #[test]
    fn fills_are_cut_by_objects_and_by_bytes() {
        let object = |value_bytes| {
            Rc::new(Object {
                resource: Resource::Pods,
                key: Bytes::from_static(b"/registry/pods/a"),
                revision: Cell::new(0),
                value_bytes,
                id: None,
                version: Cell::new(0),
            })
        };
        for (sizes, want, why) in [
            (vec![], vec![], "nothing"),
            (vec![100; 65], vec![64, 1], "by objects"),
            (vec![FILL_BYTES / 2; 3], vec![2, 1], "by bytes"),
            (vec![10, VALUE_BYTES_MAX, 10], vec![1, 1, 1], "one larger than all"),
        ] {
            let objects = Objects::default();
            sizes.into_iter().for_each(|size| objects.add(object(size)));
            assert_eq!(batches(&objects).iter().map(Vec::len).collect::<Vec<_>>(), want, "{why}");
        }
    }
}
