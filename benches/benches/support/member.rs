//! One member in this thread, on a disk in memory and a paused clock, with one HTTP/2 connection to it.
//!
//! Requests are encoded beforehand and responses are only counted, so nearly all instructions are the
//! member's.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::disk::MemoryDisk;
use prost::Message;
use raft::activity::{Effect, Subject};
use server_base::config::{self, Invocation};
use server_base::errors::ServeError;
use server_base::protocol::pb::etcdserverpb::watch_request::RequestUnion;
use server_base::protocol::pb::etcdserverpb::{PutRequest, RangeRequest, WatchCreateRequest, WatchRequest};
use server_base::settings::Settings;
use server_base::util::flag::FlagPole;
use server_member::serve::{Host, Keeper, Start, Urgency, live};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream};
use tokio::runtime::Runtime;

use crate::data;

// Frame types and flags of HTTP/2.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// Rounds of requests before those that are counted: they fill buffers, pools and HPACK tables.
const WARM_UP_ROUNDS: usize = 4;

/// The number of keys in the store that the benchmarks read.
const KEYS: usize = 1024;
/// This wait is longer than a member holds events back.
const SILENCE: Duration = Duration::from_millis(20);

/// The request rate that is simulated for the member's accounting.
const REQUESTS_PER_SECOND: usize = 20_000;

/// Runs the storage's background work as tasks.
struct Tasks;

impl Host for Tasks {
    fn run(&self, _name: &'static str, _urgency: Urgency, keeper: Keeper) -> Result<(), ServeError> {
        tokio::spawn(keeper);
        Ok(())
    }
}

/// A serving member and the requests that are ready to be sent to it.
pub(crate) struct Load {
    runtime: Runtime,
    connection: BufReader<DuplexStream>,
    streams: Streams,
    /// The frames of each round, which has `concurrency` requests.
    rounds: Vec<Vec<u8>>,
    concurrency: usize,
    /// The minimum bytes that the member must send per request. This detects failed requests, which return no
    /// message.
    response_bytes: usize,
    has_watchers: bool,
    _stop: FlagPole,
}

impl Load {
    /// Prepares `total` puts of new keys, `concurrency` at a time.
    pub(crate) fn puts(total: usize, concurrency: usize) -> Load {
        Load::start()
            .prepare(total, concurrency, 1, |streams, number| streams.put(number, data::value(number)))
    }

    /// Prepares `total` linearizable gets, `concurrency` at a time.
    pub(crate) fn gets(total: usize, concurrency: usize) -> Load {
        Load::filled(data::value).prepare(total, concurrency, data::VALUE_BYTES, |streams, number| {
            let get = RangeRequest { key: data::key(number % KEYS as u64), ..Default::default() };
            streams.call("KV/Range", &get, END_STREAM)
        })
    }

    /// Prepares one read of the first `rows` keys, with incompressible values.
    pub(crate) fn first_page(rows: usize) -> Load {
        let page = RangeRequest { limit: rows as i64, ..all() };
        Load::filled(data::value)
            .prepare(1, 1, rows * data::VALUE_BYTES, |streams, _| streams.call("KV/Range", &page, END_STREAM))
    }

    /// Prepares one list of all keys, with compressed values.
    pub(crate) fn compressed_list(method: &str) -> Load {
        Load::filled(object)
            .prepare(1, 1, KEYS * object(0).len(), |streams, _| streams.call(method, &all(), END_STREAM))
    }

    /// As [`Load::puts`], with `watchers` streams that watch all keys.
    pub(crate) fn watched_puts(total: usize, concurrency: usize, watchers: usize) -> Load {
        let mut load = Load::puts(0, 1);
        let RangeRequest { key, range_end, .. } = all();
        let create = RequestUnion::CreateRequest(WatchCreateRequest { key, range_end, ..Default::default() });
        let create = WatchRequest { request_union: Some(create) };
        load.rounds =
            vec![(0..watchers).flat_map(|_| load.streams.call("Watch/Watch", &create, 0)).collect()];
        (load.concurrency, load.has_watchers) = (0, true);
        load.send();
        load.prepare(total, concurrency, watchers * data::VALUE_BYTES, |streams, number| {
            streams.put(number, data::value(number))
        })
    }

    /// Sends each round, and waits for its responses and events.
    pub(crate) fn send(&mut self) {
        let Load { runtime, connection, rounds, concurrency, response_bytes, has_watchers, .. } = self;
        runtime.block_on(async {
            let mut payload = Vec::new();
            for round in rounds {
                connection.write_all(round).await.expect("the connection is open");
                let (mut frames, mut bytes, mut ended) = (0, 0, 0);
                while ended < *concurrency
                    || *has_watchers && tokio::time::timeout(SILENCE, connection.fill_buf()).await.is_ok()
                {
                    let (kind, flags) = read_frame(connection, &mut payload).await;
                    if kind == DATA {
                        (frames, bytes) = (frames + 1, bytes + payload.len());
                    }
                    ended += usize::from(kind == HEADERS && flags & END_STREAM != 0);
                }
                assert!(frames >= ended && bytes >= ended * *response_bytes, "a request failed");
            }
        });
    }

    fn start() -> Load {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let (runtime, stop) = (runtime.expect("a runtime"), FlagPole::new());
        let connection = runtime.block_on(connect(&stop));
        Load {
            runtime,
            connection,
            streams: Streams(0),
            rounds: Vec::new(),
            concurrency: 0,
            response_bytes: 0,
            has_watchers: false,
            _stop: stop,
        }
    }

    /// A member with [`KEYS`] keys. It has time to train a dictionary before they are written, and to become
    /// idle afterwards.
    fn filled(value: fn(u64) -> Bytes) -> Load {
        let mut load = Load::start()
            .prepare(KEYS, 32, 1, |streams, number| streams.put(number % KEYS as u64, value(number)));
        let pause = || async { tokio::time::sleep(Duration::from_millis(400)).await };
        load.runtime.block_on(pause());
        load.send();
        load.runtime.block_on(pause());
        load
    }

    /// Warms up with `request`, which takes a serial number, and prepares `total` more.
    fn prepare(
        mut self,
        total: usize,
        concurrency: usize,
        response_bytes: usize,
        request: impl Fn(&mut Streams, u64) -> Vec<u8>,
    ) -> Load {
        (self.concurrency, self.response_bytes) = (concurrency, response_bytes);
        let round = |round| {
            (round * concurrency..(round + 1) * concurrency)
                .flat_map(|number| request(&mut self.streams, number as u64))
                .collect()
        };
        self.rounds = (0..WARM_UP_ROUNDS + total / concurrency).map(round).collect();
        let counted = self.rounds.split_off(WARM_UP_ROUNDS);
        self.send();
        self.rounds = counted;
        self
    }
}

/// Starts a member with the default flags, and connects once it serves.
async fn connect(stop: &FlagPole) -> BufReader<DuplexStream> {
    let Ok(Invocation::Serve(config)) = config::load(std::iter::empty(), std::iter::empty()) else {
        panic!("the default flags are valid")
    };
    let settings = Settings::from_config(&config).expect("the default flags are valid");
    let (client, accepted) = tokio::io::duplex(1 << 20);
    let mut client = BufReader::new(client);
    let stop = stop.flag();
    tokio::spawn(async move {
        let (disk, host) = (Arc::new(MemoryDisk::new()), Arc::new(Tasks));
        let serve = |member: server_member::serve::Member| async move {
            member.joined().await;
            simulate_load(member.store());
            tokio::spawn(member.client_port().serve(accepted));
            Ok(async {})
        };
        live(Start { settings: &settings, disk, seed: 1, host, force: false, stop }, drop, serve)
            .await
            .expect("the member runs");
    });
    let mut preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    // A window of 1 GiB for each stream.
    preface.extend(frame(SETTINGS, 0, 0, &[0, 4, 0x40, 0, 0, 0]));
    preface.extend(frame(WINDOW_UPDATE, 0, 0, &(1u32 << 30).to_be_bytes()));
    client.write_all(&preface).await.expect("the connection is open");
    // Until the member sends a window update, its window is too small for a round.
    while read_frame(&mut client, &mut Vec::new()).await.0 != WINDOW_UPDATE {}
    client.write_all(&frame(SETTINGS, ACK, 0, &[])).await.expect("the connection is open");
    client
}

/// Makes accounting sample as it does under load. On an idle member it records every request.
fn simulate_load(store: &raft::Store) {
    let subject = || Subject { method: "Put", effect: Effect::Other, key: &[], bytes: 0 };
    (0..REQUESTS_PER_SECOND).for_each(|_| drop(store.clone().trace(false, subject)));
}

/// Reads a frame into `payload`; returns its type and flags.
async fn read_frame(connection: &mut BufReader<DuplexStream>, payload: &mut Vec<u8>) -> (u8, u8) {
    let mut header = [0; 9];
    connection.read_exact(&mut header).await.expect("a frame header");
    let [a, b, c, kind, flags, ..] = header;
    payload.resize(u32::from_be_bytes([0, a, b, c]) as usize, 0);
    connection.read_exact(payload).await.expect("a frame");
    (kind, flags)
}

/// How many streams the connection has had. The first must be a put.
struct Streams(u32);

impl Streams {
    fn put(&mut self, number: u64, value: Bytes) -> Vec<u8> {
        self.call("KV/Put", &PutRequest { key: data::key(number), value, ..Default::default() }, END_STREAM)
    }

    /// The frames of a new stream with one request.
    fn call(&mut self, method: &str, request: &impl Message, flags: u8) -> Vec<u8> {
        let path = format!("/etcdserverpb.{method}");
        let path = [&[path.len() as u8], path.as_bytes()].concat();
        // HPACK: POST and http from the static table. The first request adds four fields to the dynamic
        // table.
        let headers: &[&[u8]] = match (self.0, method) {
            (0, _) => {
                &[b"\x83\x86\x44", &path, b"\x41\x09localhost\x5f\x10application/grpc\x40\x02te\x08trailers"]
            }
            (_, "KV/Put") => &[b"\x83\x86\xc1\xc0\xbf\xbe"],
            _ => &[b"\x83\x86\x04", &path, b"\xc0\xbf\xbe"],
        };
        let request = request.encode_to_vec();
        let message = [&[0][..], &(request.len() as u32).to_be_bytes(), &request].concat();
        let stream = 2 * self.0 + 1;
        self.0 += 1;
        [frame(HEADERS, END_HEADERS, stream, &headers.concat()), frame(DATA, flags, stream, &message)]
            .concat()
    }
}

fn all() -> RangeRequest {
    RangeRequest { key: data::key(0), range_end: data::key(u64::MAX), ..Default::default() }
}

/// A compressible value of about 6 KB. All objects have the same field names; the fields' values depend on
/// `number`.
fn object(number: u64) -> Bytes {
    let field = |(at, byte): (usize, &u8)| {
        format!("\"example.com/annotation-{at:03}\":\"the value of it is {byte:03}\",").into_bytes()
    };
    data::value(number)[..112].iter().enumerate().flat_map(field).collect()
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}
