//! The cold case: a start and the first list with an empty page cache on a slow [`volume`], and heartbeats
//! beside that list.
//!
//! The values are random bytes, as encrypted objects are. Each key is written twice, in random order, and the
//! history is compacted.

mod cgroup;
mod volume;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use rand::RngCore as _;
use rand::seq::SliceRandom as _;
use tokio::task::JoinSet;

use self::volume::Volume;
use super::members::{Members, endpoint};
use super::runner::Options;
use super::samples::{Side, Spread};
use super::storm::PODS;
use super::table::table;
use super::trial;
use crate::client::fields::range_answer;
use crate::client::wire::{self, CompactionRequest, RangeRequest, frame, path};
use crate::client::{Connection, Endpoint, Failure, head_revision};
use crate::clock;
use crate::load::driver::latencies;
use crate::load::payload::slot_random;
use crate::load::report::Latency;

const KEYS: u64 = 30_000;
const VALUE_BYTES: usize = 5_000;
/// Puts in flight while filling.
const FILL_CALLS: usize = 256;
/// Pause between a heartbeat's response and the next one.
const HEARTBEAT_PAUSE: Duration = Duration::from_millis(20);
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// The name and page limit of each list. The server is started afresh for each.
const LISTS: [(&str, i64); 2] = [("one Range", 0), ("pages of 500", 500)];
const FIGURES: [&str; 7] =
    ["start s", "list s", "both s", "disk reads", "heartbeat p50 ms", "heartbeat p99 ms", "warm list s"];

type Figures = [f64; FIGURES.len()];

/// Runs all rounds, and returns a table of the medians.
///
/// # Errors
/// [`Failure`] if the volume cannot be made, a request fails, or a list is incomplete.
pub(crate) async fn run(options: &Options) -> Result<String, Failure> {
    let mut rows = Vec::new();
    for side in Side::ALL.into_iter().filter(|side| *side == Side::Keelson || !options.without_etcd) {
        let mut rounds = Vec::new();
        for number in 1..=options.rounds {
            eprintln!("{}: round {number} of {}", side.name(), options.rounds);
            tokio::select! {
                figures = round(options, side) => rounds.push(figures?),
                // Dropping the round removes its volume.
                _ = tokio::signal::ctrl_c() => return Err(Failure::Usage("interrupted".to_owned())),
            }
        }
        for (list, (name, _)) in LISTS.iter().enumerate() {
            let cell = |figure: usize| {
                let median =
                    Spread::of(rounds.iter().map(|round| round[list][figure])).expect("a round").median;
                format!("{median:.*}", if median < 100.0 { 2 } else { 0 })
            };
            let mut row = vec![side.name().to_owned(), (*name).to_owned()];
            row.extend((0..FIGURES.len()).map(cell));
            rows.push(row);
        }
    }
    let head = [&["server", "list"][..], &FIGURES[..]].concat();
    Ok(table(&head, rows).trim().to_owned())
}

/// The figures for each of [`LISTS`], on a new volume.
async fn round(options: &Options, side: Side) -> Result<Vec<Figures>, Failure> {
    let volume = Volume::create(&options.directory)?;
    let options = &Options { directory: volume.mount_point.clone(), ..options.clone() };
    let mut members = Members::start(options, side).await?;
    let port = members.leader().await?;
    let endpoint = &endpoint(port);
    fill(endpoint).await?;
    trial::idle(&[members.processes()]).await;
    members.kill();

    let mut figures = Vec::new();
    for (_, limit) in LISTS {
        volume.remount()?;
        let (reads, started) = (volume.reads()?, clock::now());
        let mut launch = options.launch(side);
        launch.program.splice(..0, volume.wrapper());
        let _members = Members::launch(launch, START_TIMEOUT).await?;
        let (start, is_listed) = (started.elapsed().as_secs_f64(), Cell::new(false));
        let first = async { list(endpoint, limit).await.inspect(|_| is_listed.set(true)) };
        let (cold, latency) = tokio::try_join!(first, heartbeats(endpoint, &is_listed))?;
        let reads = (volume.reads()? - reads) as f64;
        let warm = list(endpoint, limit).await?;
        figures.push([start, cold, start + cold, reads, latency.p50 / 1e3, latency.p99 / 1e3, warm]);
    }
    Ok(figures)
}

async fn fill(endpoint: &Endpoint) -> Result<(), Failure> {
    let mut connection = Connection::open(endpoint).await?;
    let mut keys: Vec<u64> = (0..KEYS).chain(0..KEYS).collect();
    keys.shuffle(&mut slot_random(0, 0));
    let (keys, mut callers) = (Rc::new(RefCell::new(keys)), JoinSet::new());
    for slot in 0..FILL_CALLS {
        let (mut connection, keys, mut random) = (connection.clone(), Rc::clone(&keys), slot_random(1, slot));
        callers.spawn_local(async move {
            loop {
                let Some(key) = keys.borrow_mut().pop() else { return Ok::<_, Failure>(()) };
                let mut value = vec![0; VALUE_BYTES];
                random.fill_bytes(&mut value);
                let put = wire::put(format!("{PODS}{key:05}").into(), value.into(), 0);
                connection.unary(path::PUT, frame(&put)).await?;
            }
        });
    }
    callers.join_all().await.into_iter().collect::<Result<(), _>>()?;
    let compaction = CompactionRequest { revision: head_revision(endpoint).await?, physical: true };
    connection.unary(path::COMPACT, frame(&compaction)).await.map(drop)
}

/// Lists all keys, and returns the seconds that it took.
async fn list(endpoint: &Endpoint, limit: i64) -> Result<f64, Failure> {
    let (mut connection, started, mut rows) = (Connection::open(endpoint).await?, clock::now(), 0);
    let mut request = RangeRequest { limit, ..wire::get_prefix(PODS) };
    loop {
        let response = connection.unary(path::RANGE, frame(&request)).await?;
        let page = range_answer(&response)?;
        rows += page.rows;
        if !page.more {
            break;
        }
        request.key = [page.last_key, &[0]].concat().into();
    }
    if rows != KEYS {
        return Err(Failure::Transport(format!("the list has {rows} of {KEYS} keys")));
    }
    Ok(started.elapsed().as_secs_f64())
}

/// Sends heartbeats one after the other, until `is_done`.
async fn heartbeats(endpoint: &Endpoint, is_done: &Cell<bool>) -> Result<Latency, Failure> {
    let (mut connection, mut histogram) = (Connection::open(endpoint).await?, latencies());
    while !is_done.get() {
        let key = format!("/registry/leases/kube-node-lease/{}", histogram.len()).into();
        let put = wire::put(key, Bytes::from_static(&[1; 500]), 0);
        let sent = clock::now();
        connection.unary(path::PUT, frame(&put)).await?;
        histogram.saturating_record(clock::nanos_between(sent, clock::now()));
        tokio::time::sleep(HEARTBEAT_PAUSE).await;
    }
    Ok(Latency::of(&histogram))
}
