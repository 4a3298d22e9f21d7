//! Puts or gets by callers at all members, with or without watchers. The warm-up and the last responses are
//! not measured.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use hdrhistogram::Histogram;
use tokio::task::JoinSet;

use super::emulation::Emulation;
use super::samples::{Cpu, Figures, INTERVALS, Load};
use crate::client::{Connection, Failure};
use crate::clock;
use crate::load::driver::latencies;
use crate::load::payload::{Values, slot_random};
use crate::load::report::Latency;
use crate::load::work::{Get, Put, Work};
use crate::scale_out::updates::put_all;
use crate::scale_out::watchers::{Received, WATCHERS, Watchers};

const CALLERS_PER_MEMBER: usize = 256;
const FEW_CALLERS: usize = 99;
/// In [`Load::Paced`], the puts that have been sent but have not reached all watchers, at most.
const UNDELIVERED_PER_MEMBER: usize = 384;
const WARM_UP: Duration = Duration::from_millis(250);
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Readings of the backlog in each interval.
const READINGS: usize = 10;

/// The state that the callers share.
struct Shared {
    /// Response latencies. They are reset at the end of the warm-up.
    latency: RefCell<Histogram<u64>>,
    /// The watchers' progress. Its `credits` are closed at the end of the load.
    received: Rc<Received>,
    is_paced: bool,
}

/// Writes to every group through every member, so that no load includes the handshakes between them.
pub(super) async fn connect_peers(
    emulation: &Emulation,
    connections: &[Connection],
    values: &Values,
) -> Result<(), Failure> {
    let (groups, mut puts) = (emulation.subject.shape.groups as u64, JoinSet::new());
    for connection in connections {
        for group in 0..groups {
            let (mut connection, keys, values) =
                (connection.clone(), emulation.cluster.keys.clone(), values.clone());
            let index = keys.count * group / groups;
            puts.spawn_local(async move {
                put_all(&mut connection, &keys, index..index + 1, &values, &mut slot_random(0, 0)).await
            });
        }
    }
    puts.join_all().await.into_iter().collect()
}

/// Runs `load` for `seconds`, with one connection to each member.
///
/// # Errors
/// The first of any request or watch.
pub(super) async fn run(
    emulation: &Emulation,
    connections: &[Connection],
    values: &Values,
    load: Load,
    seconds: f64,
    seed: u64,
) -> Result<(Figures, Cpu), Failure> {
    let (cluster, members) = (&emulation.cluster, connections.len());
    let is_watched = matches!(load, Load::Watched | Load::Paced | Load::Lag);
    let endpoint = |watcher| cluster.endpoint((watcher * members / WATCHERS + 1) % members);
    let watchers = Watchers::start((0..if is_watched { WATCHERS } else { 0 }).map(endpoint), true).await?;
    let received = Rc::clone(&watchers.received);
    received.credits.add_permits(UNDELIVERED_PER_MEMBER * members);
    let shared =
        Rc::new(Shared { latency: RefCell::new(latencies()), received, is_paced: load == Load::Paced });

    let mut callers = JoinSet::new();
    for slot in 0..if load == Load::FewCallers { FEW_CALLERS } else { CALLERS_PER_MEMBER * members } {
        let (shared, connection) = (Rc::clone(&shared), connections[slot % members].clone());
        let (keys, random) = (&cluster.keys, slot_random(seed, slot));
        match load {
            Load::Gets => callers.spawn_local(call(shared, connection, Get::new(keys, random, false))),
            _ => callers.spawn_local(call(shared, connection, Put::new(keys, values, random))),
        };
    }
    clock::sleep_until(clock::now() + WARM_UP).await;
    let before = emulation.reading()?;
    let figures = measure(&shared, seconds, is_watched).await;
    let cpu = emulation.cpu_since(&before)?;

    shared.received.credits.close();
    drop(watchers);
    let outcomes = tokio::time::timeout(clock::real(LAST_RESPONSE_TIMEOUT), callers.join_all()).await;
    let outcomes = outcomes.map_err(|_| Failure::Transport("a request got no response".to_owned()))?;
    match outcomes.into_iter().find_map(Result::err).or(shared.received.failure.take()) {
        Some(failure) => Err(failure),
        None if figures.rate == 0.0 => Err(Failure::Transport("no request completed".to_owned())),
        None => Ok((figures, cpu)),
    }
}

async fn call(shared: Rc<Shared>, mut connection: Connection, mut work: impl Work) -> Result<(), Failure> {
    let credits = &shared.received.credits;
    while !credits.is_closed() {
        if shared.is_paced {
            let Ok(credit) = credits.acquire().await else { break };
            credit.forget();
        }
        let sent = clock::now();
        work.call(&mut connection).await?;
        shared.latency.borrow_mut().saturating_record(clock::nanos_between(sent, clock::now()));
    }
    Ok(())
}

async fn measure(shared: &Shared, seconds: f64, is_watched: bool) -> Figures {
    let (start, events_before) = (clock::now(), shared.received.slowest());
    let responses_before = shared.latency.replace(latencies()).len();
    let step = Duration::from_secs_f64(seconds / (INTERVALS * READINGS) as f64);
    let mut backlogs = [0.0; INTERVALS];
    for reading in 0..INTERVALS * READINGS {
        clock::sleep_until(start + step * (reading as u32 + 1)).await;
        let responses = responses_before + shared.latency.borrow().len();
        backlogs[reading / READINGS] +=
            responses.saturating_sub(shared.received.slowest()) as f64 / READINGS as f64;
    }
    let (elapsed, histogram) = ((clock::now() - start).as_secs_f64(), shared.latency.borrow());
    let (rate, latency) = (histogram.len() as f64 / elapsed, Latency::of(&histogram));
    Figures {
        rate,
        p50_ms: latency.p50 / 1e3,
        p99_ms: latency.p99 / 1e3,
        event_rate: is_watched.then(|| (shared.received.slowest() - events_before) as f64 / elapsed),
        lag_ms: is_watched.then(|| backlogs.map(|events| (1e3 * events / rate).round())),
        kubemix: None,
    }
}
