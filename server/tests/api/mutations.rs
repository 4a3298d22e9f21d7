//! Seeded mutations of valid requests against a whole member: HTTP/1, HTTP/2, gRPC, the JSON gateway and the
//! handlers behind them.
//!
//! The member runs in the test's thread, on a disk in memory and with paused time. Whatever a client sends,
//! no task panics, the connection ends after the client has gone, and the next client is served.

use std::cell::Cell;
use std::io::Write as _;
use std::sync::{Arc, Once};
use std::time::Duration;

use engine::disk::MemoryDisk;
use futures_util::FutureExt as _;
use prost::Message as _;
use server_base::errors::ServeError;
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::util::flag::FlagPole;
use server_member::serve::{Host, Keeper, Port, Start, Urgency, live};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::Runtime;

use crate::common::kv::{op, txn_of, watch_request};
use crate::common::{settings, soon};

#[path = "../../../simtest/fuzz/mutate.rs"]
mod mutate;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

#[test]
fn mutated_connections_harm_nobody_else() {
    let put = sample_put().encode_to_vec();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&put).expect("memory takes it");
    let gzip = prefixed(1, &gzip.finish().expect("memory takes it"));
    let block = fields("KV/Put", &[("grpc-encoding", "gzip"), ("grpc-timeout", "5S"), ("hasleader", "true")]);
    let split = [
        frame(HEADERS, 0, 1, &block[..20]),
        frame(CONTINUATION, END_HEADERS, 1, &block[20..]),
        frame(PING, 0, 0, &[2, 4, 16, 16, 9, 14, 7, 7]),
        frame(DATA, 0, 1, &gzip[..3]),
        frame(DATA, END_STREAM, 1, &gzip[3..]),
    ];
    let post = |path: &str, body: &str| {
        format!(
            "POST /v3/{path} HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n{:x}\r\n{body:<99}\r\n0\r\n\r\n",
            99
        )
    };
    let mut seeds = vec![
        connection(&split.concat()),
        post("kv/range", r#"{"key":"YQ==","range_end":"eg==","limit":"10","sort_order":"DESCEND"}"#).into(),
        post("kv/txn", r#"{"success":[{"request_put":{"key":"YQ==","value":"MQ=="}}]}"#).into(),
        b"GET /health?serializable=true&exclude=NOSPACE HTTP/1.1\r\nhost: a\r\n\r\n".to_vec(),
    ];
    seeds.extend(requests().iter().take(4).map(|(method, message)| call(method, message)));
    let member = Member::start();
    mutate::run(400, &seeds, |input| member.check(input));
}

#[test]
#[ignore = "slow"]
fn mutated_messages_harm_nobody_else() {
    let requests = requests();
    // The first byte chooses the method; the rest is the message, which is framed correctly.
    let seeds: Vec<_> =
        (0u8..).zip(&requests).map(|(method, (_, message))| [&[method], &message[..]].concat()).collect();
    let member = Member::start();
    mutate::run(600, &seeds, |input| {
        let Some((method, message)) = input.split_first() else { return false };
        member.check(&call(requests[usize::from(*method) % requests.len()].0, message))
    });
}

fn sample_put() -> pb::PutRequest {
    pb::PutRequest { key: "a".into(), value: "1".into(), prev_kv: true, ..Default::default() }
}

/// Methods with a valid message each. Most numbers are set, so that a mutation finds them.
fn requests() -> Vec<(&'static str, Vec<u8>)> {
    use pb::request_op::Request;
    let (key, range_end) = (bytes::Bytes::from("a"), bytes::Bytes::from("z"));
    let range = pb::RangeRequest {
        key: key.clone(),
        range_end: range_end.clone(),
        limit: 5,
        revision: 2,
        sort_order: 2,
        sort_target: 1,
        min_mod_revision: 1,
        max_create_revision: 99,
        ..Default::default()
    };
    let target_union = Some(pb::compare::TargetUnion::ModRevision(1));
    let compare =
        vec![pb::Compare { result: 1, target: 2, key: key.clone(), target_union, ..Default::default() }];
    let inner = txn_of([op(Request::RequestPut(sample_put()))]);
    let (success, failure) =
        (vec![op(Request::RequestTxn(inner))], vec![op(Request::RequestRange(range.clone()))]);
    let create = pb::WatchCreateRequest {
        key: key.clone(),
        range_end: range_end.clone(),
        start_revision: 2,
        watch_id: 3,
        filters: vec![1],
        fragment: true,
        ..Default::default()
    };
    let watch = watch_request(create);
    vec![
        ("KV/Put", sample_put().encode_to_vec()),
        ("KV/Range", range.encode_to_vec()),
        ("KV/Txn", pb::TxnRequest { compare, success, failure }.encode_to_vec()),
        ("Watch/Watch", watch.encode_to_vec()),
        (
            "KV/RangeStream",
            pb::RangeRequest { key: key.clone(), limit: 5, revision: 2, ..Default::default() }
                .encode_to_vec(),
        ),
        ("KV/DeleteRange", pb::DeleteRangeRequest { key, range_end, prev_kv: true }.encode_to_vec()),
        ("Lease/LeaseGrant", pb::LeaseGrantRequest { ttl: 60, id: 7 }.encode_to_vec()),
        ("Lease/LeaseKeepAlive", pb::LeaseKeepAliveRequest { id: 7 }.encode_to_vec()),
        ("Lease/LeaseTimeToLive", pb::LeaseTimeToLiveRequest { id: 7, keys: true }.encode_to_vec()),
        ("Lease/LeaseRevoke", pb::LeaseRevokeRequest { id: 7 }.encode_to_vec()),
        ("Maintenance/HashKV", pb::HashKvRequest { revision: 2 }.encode_to_vec()),
        ("KV/Compact", pb::CompactionRequest { revision: 1, physical: true }.encode_to_vec()),
    ]
}

/// The bytes of a connection with one call.
fn call(method: &str, message: &[u8]) -> Vec<u8> {
    let headers = frame(HEADERS, END_HEADERS, 1, &fields(method, &[]));
    connection(&[headers, frame(DATA, END_STREAM, 1, &prefixed(0, message))].concat())
}

fn connection(frames: &[u8]) -> Vec<u8> {
    [PREFACE, &frame(SETTINGS, 0, 0, &[]), frames].concat()
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The header block of a call, as HPACK literals.
fn fields(method: &str, more: &[(&str, &str)]) -> Vec<u8> {
    let path = format!("/etcdserverpb.{method}");
    let usual =
        [(":method", "POST"), (":scheme", "http"), (":path", &*path), ("content-type", "application/grpc")];
    let literal = |(name, value): &(&str, &str)| {
        [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
    };
    usual.iter().chain(more).flat_map(literal).collect()
}

fn prefixed(is_compressed: u8, message: &[u8]) -> Vec<u8> {
    [&[is_compressed][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

/// Whether a connection's output has a successful response: status 200 in HTTP/1, a message in HTTP/2.
fn is_success(mut output: &[u8]) -> bool {
    if output.starts_with(b"HTTP/1") {
        return output[8..].starts_with(b" 200");
    }
    while let [a, b, c, kind, ..] = *output {
        if kind == DATA {
            return true;
        }
        output = output.get(9 + u32::from_be_bytes([0, a, b, c]) as usize..).unwrap_or_default();
    }
    false
}

thread_local! {
    /// Whether this thread has panicked, also in a task: the runtime hides those.
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// Runs the storage's background workers as tasks.
struct Tasks;

impl Host for Tasks {
    fn run(&self, _: &'static str, _: Urgency, keeper: Keeper) -> Result<(), ServeError> {
        tokio::spawn(keeper);
        Ok(())
    }
}

struct Member {
    runtime: Runtime,
    port: Port,
    _stop: FlagPole,
    _dir: tempfile::TempDir,
}

impl Member {
    fn start() -> Member {
        static HOOK: Once = Once::new();
        HOOK.call_once(|| {
            let report = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                HAS_PANICKED.set(true);
                report(panic);
            }));
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let (runtime, dir) = (runtime.expect("a runtime"), tempfile::tempdir().expect("a directory"));
        let (pole, (ready, port)) = (FlagPole::new(), tokio::sync::oneshot::channel());
        let (mut settings, stop) = (settings(dir.path()), pole.flag());
        // Small files, because the disk is in memory.
        let log = &mut settings.engine.log;
        (log.segment_bytes, log.prepare_after_bytes, log.reserve_bytes) = (1 << 20, 1 << 19, 1 << 20);
        runtime.spawn(async move {
            let start = Start {
                settings: &settings,
                disk: Arc::new(MemoryDisk::new()),
                seed: 1,
                host: Arc::new(Tasks),
                force: false,
                stop,
            };
            let ended = live(start, drop, |member| async move {
                member.joined().await;
                ready.send(member.client_port()).expect("the test waits");
                Ok(std::future::ready(()))
            });
            panic!("the member has ended: {:?}", ended.await);
        });
        let port = runtime.block_on(port).expect("it starts");
        let member = Member { runtime, port, _stop: pole, _dir: dir };
        assert!(member.check(&call("KV/Put", &sample_put().encode_to_vec())), "revision 2 is there");
        member
    }

    /// Sends `input` on a new connection; returns whether it got a successful response.
    fn check(&self, input: &[u8]) -> bool {
        HAS_PANICKED.set(false);
        let output = self.runtime.block_on(self.exchange(input));
        let get = pb::RangeRequest { key: "a".into(), ..Default::default() }.encode_to_vec();
        let next = self.runtime.block_on(self.exchange(&call("KV/Range", &get)));
        assert!(!HAS_PANICKED.get(), "a task has panicked");
        assert!(is_success(&next), "the next client is not served");
        is_success(&output)
    }

    async fn exchange(&self, input: &[u8]) -> Vec<u8> {
        let (mut client, server) = tokio::io::duplex(1 << 20);
        let serving = tokio::spawn(self.port.clone().serve(server));
        client.write_all(input).await.expect("there is room");
        // Time is paused: this returns once the member is idle.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let mut output = Vec::new();
        while client.read_buf(&mut output).now_or_never().is_some_and(|read| read.is_ok_and(|read| read > 0))
        {
        }
        drop(client);
        soon(serving).await.expect("it ends without a panic");
        output
    }
}
