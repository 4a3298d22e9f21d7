//! The resume cases: after a restart of their member, all clients resume their watches at once, behind many
//! changes.
//!
//! A case has two storms, each after a restart. The first runs alone, and gives the time and the CPU time. The
//! second runs beside a steady writer and a live watcher, and gives their latency.
//!
//! Every write is recorded with its revision, and a client must get exactly those that its watch matches. One
//! more change follows each storm, so a surplus event at the end is found too.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use clap::value_parser;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::timeout;

use super::members::{Members, TIMEOUT};
use super::trial;
use crate::client::stream::{self, Answers};
use crate::client::wire::{self, WatchCreateRequest, path};
use crate::client::{Connection, Endpoint, Failure};
use crate::clock;
use crate::load::driver::latencies;
use crate::load::payload::{Values, slot_random};
use crate::load::process::Meter;
use crate::load::report::{Latency, Server};
use crate::watch::crowd::{Crowd, Shape};
use crate::watch::stamp::stamped;

const BUSY: &str = "/resume/busy/";
const QUIET: &str = "/resume/quiet/";
/// The steady writer's key.
const LIVE: &str = "/resume/live";
const BUSY_KEYS: u32 = 1000;
const BUSY_CALLERS: usize = 64;
const VALUE_BYTES: usize = 1024;
/// The time between two of the steady writer's puts.
const LIVE_INTERVAL: Duration = Duration::from_millis(2);
/// An event counts as lost if its client has had no response for this long.
const LOST_AFTER: Duration = Duration::from_secs(300);

/// The cases: a name, what the clients watch, and the same in words.
pub(super) const CASES: [(&str, Watched, &str); 4] = [
    ("resume-key", Watched::Key, "a quiet key each"),
    ("resume-prefix", Watched::Prefix, "a quiet prefix each"),
    ("resume-filter", Watched::Deletes, "the busy prefix without its puts"),
    ("resume-all", Watched::All, "the busy prefix"),
];

/// The size of the resume cases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
pub(crate) struct Backlog {
    /// Number of clients in the resume cases, each with its own connection.
    #[arg(long, default_value_t = Backlog::default().clients, value_parser = value_parser!(u16).range(1..))]
    pub(super) clients: u16,
    /// Number of changes that the clients of the resume cases are behind.
    #[arg(long, default_value_t = Backlog::default().changes)]
    pub(super) changes: u32,
}

impl Default for Backlog {
    fn default() -> Backlog {
        Backlog { clients: 100, changes: 50_000 }
    }
}

/// What a client watches: a key or a prefix of its own, or the deletes or all events of the busy prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Watched {
    Key,
    Prefix,
    Deletes,
    All,
}

/// A put, or without a value a delete.
#[derive(Debug, Clone, PartialEq)]
struct Change {
    revision: i64,
    key: Bytes,
    value: Option<Bytes>,
}

/// A watch, and the changes that it must deliver. Clients of the busy prefix share one.
#[derive(Clone)]
struct Watch {
    request: WatchCreateRequest,
    missed: Vec<Change>,
}

/// Writes the history, and runs both storms on a follower, or on the only member.
///
/// # Errors
/// [`Failure`] if a request fails, or an event is missing, wrong or surplus.
pub(super) async fn run(members: &mut Members, watched: Watched, backlog: Backlog) -> Result<Value, Failure> {
    let leader = members.leader().await?;
    let port = members.ports().find(|port| *port != leader).unwrap_or(leader);
    let (leader, endpoint) = (members.endpoint(leader), members.endpoint(port));
    let mut watches = write_history(&leader, watched, backlog).await?;
    let mut report = json!({});
    for is_alone in [true, false] {
        members.restart(port).await?;
        trial::idle(&[members.processes()]).await;
        let (started, mut running) = mpsc::unbounded_channel();
        let live = (!is_alone).then(|| spawn_live(endpoint.clone(), started));
        // Returns at once without a live load, since the sender is gone.
        running.recv().await;

        let (meter, start) = (Meter::start(Some(&members.processes()))?, clock::now());
        let mut clients = JoinSet::new();
        for at in (0..watches.len()).cycle().take(backlog.clients.into()) {
            let (endpoint, watch) = (endpoint.clone(), Rc::clone(&watches[at]));
            clients.spawn_local(async move {
                let mut connection = Connection::open(&endpoint).await?;
                let (requests, mut responses) = stream::watch(&mut connection, watch.request.clone()).await?;
                receive(&mut responses, &watch.missed).await.map(|()| (at, requests, responses))
            });
        }
        let clients = clients.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
        drop(running);
        if let Some(live) = live {
            report["live"] = live.await.expect("the live load does not panic")?;
        } else {
            report["seconds"] = json!((clock::now() - start).as_secs_f64());
            report["server"] = json!(meter.stop()?.server.map(|span| Server::of(&span, 1)));
        }

        let next = touch(&leader, watched, &mut watches).await?;
        for (at, _requests, mut responses) in clients {
            receive(&mut responses, &next[at]).await?;
        }
    }
    Ok(report)
}

/// Writes the busy changes. Each watch starts after a change of its own, and has another in the middle of the
/// history and at its end.
async fn write_history(
    endpoint: &Endpoint,
    watched: Watched,
    backlog: Backlog,
) -> Result<Vec<Rc<Watch>>, Failure> {
    let quiet = (0..backlog.clients).map(|client| wire::watch_prefix(&format!("{QUIET}{client}/"), 0));
    let busy = wire::watch_prefix(BUSY, 0);
    let requests = match watched {
        Watched::Key => {
            quiet.map(|prefix| WatchCreateRequest { range_end: Bytes::new(), ..prefix }).collect()
        }
        Watched::Prefix => quiet.collect(),
        Watched::Deletes => {
            vec![WatchCreateRequest { filters: vec![wire::FilterType::Noput as i32], ..busy }]
        }
        Watched::All => vec![busy],
    };
    let mut watches =
        Vec::from_iter(requests.into_iter().map(|request| Rc::new(Watch { request, missed: Vec::new() })));
    touch(endpoint, watched, &mut watches).await?;
    for watch in watches.iter_mut().map(Rc::make_mut) {
        watch.request.start_revision = watch.missed.last().expect("it was touched").revision + 1;
        watch.missed.clear();
    }
    for count in [backlog.changes / 2, backlog.changes.div_ceil(2)] {
        let changes = write_busy(endpoint, count).await?;
        if watched == Watched::All {
            Rc::make_mut(&mut watches[0]).missed.extend(changes);
        }
        touch(endpoint, watched, &mut watches).await?;
    }
    Ok(watches)
}

/// Puts `count` values to the busy keys, and returns the changes in order. The values are the beginnings of
/// pods, since a store does not compress random bytes.
async fn write_busy(endpoint: &Endpoint, count: u32) -> Result<Vec<Change>, Failure> {
    let (pods, random) = (Values::pods(1), &mut slot_random(1, 0));
    let values: Rc<[Bytes]> = (0..BUSY_KEYS).map(|key| pods.of_key(key.into(), random)).collect();
    let (connection, mut callers) = (Connection::open(endpoint).await?, JoinSet::new());
    for caller in 0..BUSY_CALLERS {
        let (mut connection, values) = (connection.clone(), Rc::clone(&values));
        callers.spawn_local(async move {
            let mut changes = Vec::new();
            for key in (caller..count as usize).step_by(BUSY_CALLERS).map(|number| number % values.len()) {
                let value = values[key].slice(..VALUE_BYTES);
                changes.push(put(&mut connection, format!("{BUSY}{key}").into(), value).await?);
            }
            Ok(changes)
        });
    }
    let mut changes = callers.join_all().await.into_iter().collect::<Result<Vec<_>, Failure>>()?.concat();
    changes.sort_by_key(|change| change.revision);
    Ok(changes)
}

/// Puts a key of each watch, and deletes it again if it is in the busy prefix. Appends to each watch the
/// changes that it must deliver, and returns them.
async fn touch(
    endpoint: &Endpoint,
    watched: Watched,
    watches: &mut [Rc<Watch>],
) -> Result<Vec<Vec<Change>>, Failure> {
    let (mut connection, mut all) = (Connection::open(endpoint).await?, Vec::new());
    for Watch { request, missed } in watches.iter_mut().map(Rc::make_mut) {
        let (before, value) = (missed.len(), Bytes::from(format!("quiet-{}", missed.len())));
        let key = match watched {
            Watched::Key => request.key.clone(),
            _ => [&request.key[..], &value[..]].concat().into(),
        };
        let change = put(&mut connection, key.clone(), value).await?;
        missed.extend((watched != Watched::Deletes).then_some(change));
        if matches!(watched, Watched::Deletes | Watched::All) {
            let delete = wire::DeleteRangeRequest { key: key.clone(), ..Default::default() };
            let response: wire::DeleteRangeResponse = connection.call(path::DELETE_RANGE, &delete).await?;
            missed.push(Change { revision: wire::revision_of(&response.header), key, value: None });
        }
        all.push(missed[before..].to_vec());
    }
    Ok(all)
}

async fn put(connection: &mut Connection, key: Bytes, value: Bytes) -> Result<Change, Failure> {
    let request = wire::put(key, value, 0);
    let response: wire::PutResponse = connection.call(path::PUT, &request).await?;
    Ok(Change { revision: wire::revision_of(&response.header), key: request.key, value: Some(request.value) })
}

/// Reads responses until they have had exactly the events of `changes`.
async fn receive(responses: &mut Answers, changes: &[Change]) -> Result<(), Failure> {
    let failure = |got: &str, want: Option<&Change>| {
        let want = want.map_or("no event".to_owned(), |want| format!("{:?} at {}", want.key, want.revision));
        Failure::Transport(format!("a resumed watch expected {want}, and got {got}"))
    };
    let mut changes = changes.iter();
    while let next @ Some(_) = changes.as_slice().first() {
        let response =
            timeout(LOST_AFTER, responses.next()).await.map_err(|_| failure("nothing", next))??;
        let response = response.filter(|it| !it.canceled).ok_or_else(|| failure("canceled", next))?;
        for event in response.events {
            let is_put = event.r#type != wire::EventType::Delete as i32;
            let wire::KeyValue { key, mod_revision: revision, value, .. } = event.kv.unwrap_or_default();
            let got = Change { revision, key, value: is_put.then_some(value) };
            let want = changes.next();
            if want != Some(&got) {
                return Err(failure(&format!("another event: {:?} at {revision}", got.key), want));
            }
        }
    }
    Ok(())
}

/// Runs [`live`] on a thread of its own, so that reading the storm's events does not delay it.
#[expect(clippy::disallowed_methods, reason = "a load tool runs in real time")]
fn spawn_live(
    endpoint: Endpoint,
    started: mpsc::UnboundedSender<()>,
) -> tokio::task::JoinHandle<Result<Value, Failure>> {
    tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        LocalSet::new().block_on(&runtime, live(endpoint, started))
    })
}

/// Watches a key, signals `started`, and puts the key in an open loop until that channel is closed. Returns the
/// latency of the puts and of their events.
async fn live(endpoint: Endpoint, started: mpsc::UnboundedSender<()>) -> Result<Value, Failure> {
    let mut connection = Connection::open(&endpoint).await?;
    // The first write opens the restarted member's connection to the leader.
    put(&mut connection, "/resume/warm-up".into(), Bytes::new()).await?;
    let prefixes = vec![LIVE.to_owned()];
    let shape = Shape { endpoint, connections: 1, streams: 1, watchers: 1, prefixes, prev_kv: false };
    let crowd = Crowd::gather(&shape).await?;
    let (mut ticks, mut puts) = (tokio::time::interval(LIVE_INTERVAL), JoinSet::new());
    let _ = started.send(());
    while puts.is_empty() || !started.is_closed() {
        ticks.tick().await;
        let (mut connection, seen) = (connection.clone(), Rc::clone(&crowd.seen));
        puts.spawn_local(async move {
            let sent = seen.nanos();
            let put = put(&mut connection, LIVE.into(), stamped(&[0; VALUE_BYTES], sent));
            let late = |_| Failure::Transport(format!("a put timed out after {TIMEOUT:?}"));
            timeout(TIMEOUT, put).await.map_err(late)?.map(|_| seen.nanos() - sent)
        });
    }
    let mut latency = latencies();
    for nanos in puts.join_all().await {
        latency.saturating_record(nanos?);
    }
    crowd.settle(|| crowd.seen.delivery.borrow().len() >= latency.len(), TIMEOUT).await;
    let (puts, events) = (latency.len(), crowd.seen.delivery.borrow());
    if events.len() != puts {
        return Err(Failure::Transport(format!("the live watcher got {} of {puts} events", events.len())));
    }
    Ok(json!({"puts": puts, "put_us": Latency::of(&latency), "event_us": Latency::of(&events)}))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::scripted::{Answer, serve};

    #[tokio::test(flavor = "local")]
    async fn a_client_must_get_exactly_its_events_in_order() {
        let put = |mod_revision, value: &'static str| {
            let kv =
                wire::KeyValue { key: "k".into(), mod_revision, value: value.into(), ..Default::default() };
            wire::Event { kv: Some(kv), ..Default::default() }
        };
        let (first, second) =
            (put(2, "v"), wire::Event { r#type: wire::EventType::Delete as i32, ..put(3, "") });
        let changes = [(2, Some("v".into())), (3, None)].map(|(revision, value)| Change {
            revision,
            key: "k".into(),
            value,
        });
        for (events, is_right, why) in [
            (vec![&first, &second], true, "both"),
            (vec![&first], false, "the stream ends early"),
            (vec![&second], false, "one is lost"),
            (vec![&second, &first], false, "out of order"),
            (vec![&first, &second, &second], false, "one comes twice"),
            (vec![&put(2, "w"), &second], false, "another value"),
            (vec![&first, &put(3, "")], false, "a put for a delete"),
        ] {
            let events = events.into_iter().cloned().collect();
            let created = wire::WatchResponse { created: true, ..Default::default() };
            let body =
                [created, wire::WatchResponse { events, ..Default::default() }].map(|it| wire::frame(&it));
            let endpoint = serve(move |_, _| Answer::body(body.to_vec())).await;
            let mut connection = Connection::open(&endpoint).await.unwrap();
            let mut responses =
                stream::answers(&mut connection, path::WATCH, wire::frame(&())).await.unwrap();
            assert_eq!(receive(&mut responses, &changes).await.is_ok(), is_right, "{why}");
        }
    }
}
