//! One member in this thread, on a disk in memory and a paused clock, with one HTTP/2 connection to it.
//!
//! Requests are encoded beforehand and responses are only counted, so nearly all instructions are the member's.

use std::sync::Arc;

use engine::disk::MemoryDisk;
use prost::Message as _;
use raft::activity::{Effect, Subject};
use server::config::{self, Invocation};
use server::flag::FlagPole;
use server::pb::etcdserverpb::PutRequest;
use server::serve::{Host, Keeper, ServeError, Settings, Start, Urgency, live};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream};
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

/// Rounds of puts before those that are counted: they fill buffers, pools and HPACK tables.
const WARM_UP_ROUNDS: usize = 4;

/// The load that the member takes itself to be under.
const REQUESTS_PER_SECOND: usize = 20_000;

/// Runs the storage's background work as tasks.
struct Tasks;

impl Host for Tasks {
    fn run(&self, _name: &'static str, _urgency: Urgency, keeper: Keeper) -> Result<(), ServeError> {
        tokio::spawn(keeper);
        Ok(())
    }
}

/// A serving member and the puts that are ready to be sent to it.
pub(crate) struct Puts {
    runtime: Runtime,
    connection: BufReader<DuplexStream>,
    /// The frames of each round, which has `concurrency` puts.
    rounds: Vec<Vec<u8>>,
    concurrency: usize,
    _stop: FlagPole,
}

impl Puts {
    /// Prepares `total` puts of new keys, `concurrency` at a time.
    pub(crate) fn prepare(total: usize, concurrency: usize) -> Puts {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let (runtime, stop) = (runtime.expect("a runtime"), FlagPole::new());
        let connection = runtime.block_on(connect(&stop));
        let round = |round| (round * concurrency..(round + 1) * concurrency).flat_map(put).collect();
        let rounds = (0..WARM_UP_ROUNDS).map(round).collect();
        let mut puts = Puts { runtime, connection, rounds, concurrency, _stop: stop };
        puts.send();
        puts.rounds = (WARM_UP_ROUNDS..WARM_UP_ROUNDS + total / concurrency).map(round).collect();
        puts
    }

    /// Sends each round and waits for its responses.
    pub(crate) fn send(&mut self) {
        let Puts { runtime, connection, rounds, concurrency, .. } = self;
        runtime.block_on(async {
            let mut payload = Vec::new();
            for round in rounds {
                connection.write_all(round).await.expect("the connection is open");
                let (mut messages, mut ended) = (0, 0);
                while ended < *concurrency {
                    let (kind, flags) = read_frame(connection, &mut payload).await;
                    messages += usize::from(kind == DATA);
                    ended += usize::from(kind == HEADERS && flags & END_STREAM != 0);
                }
                assert_eq!(messages, ended, "a put failed");
            }
        });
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
        let serve = |member: server::serve::Member| async move {
            member.joined().await;
            simulate_load(member.store());
            tokio::spawn(member.client_port().serve(accepted));
            Ok(async {})
        };
        live(Start { settings: &settings, disk, seed: 1, host, stop }, serve).await.expect("the member runs");
    });
    let mut preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    preface.extend(frame(SETTINGS, 0, 0, &[]));
    preface.extend(frame(WINDOW_UPDATE, 0, 0, &(1u32 << 30).to_be_bytes()));
    client.write_all(&preface).await.expect("the connection is open");
    // Until then the member's window is too small for a round.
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

/// The frames of the connection's put number `number`.
fn put(number: usize) -> Vec<u8> {
    // HPACK: POST and http from the static table. The first request adds four fields to the dynamic table.
    let headers: &[u8] = match number {
        0 => b"\x83\x86\x44\x14/etcdserverpb.KV/Put\x41\x09localhost\x5f\x10application/grpc\x40\x02te\x08trailers",
        _ => b"\x83\x86\xc1\xc0\xbf\xbe",
    };
    let (key, value) = (data::key(number as u64), data::value(number as u64));
    let request = PutRequest { key, value, ..Default::default() }.encode_to_vec();
    let message = [&[0][..], &(request.len() as u32).to_be_bytes(), &request].concat();
    let stream = 2 * number as u32 + 1;
    [frame(HEADERS, END_HEADERS, stream, headers), frame(DATA, END_STREAM, stream, &message)].concat()
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}
