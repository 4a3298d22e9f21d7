//! gRPC call handling: compression, deadlines, metadata, and cancelled streams.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use server_base::protocol::pb::etcdserverpb::{
    LeaseKeepAliveRequest, TxnRequest, WatchRequest, WatchResponse,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::{Code, Request, Streaming};

use crate::common::clients::etcdserverpb::watch_client::WatchClient;
use crate::common::kv::{put, put_request, range, watch_of, watch_request};
use crate::common::scrape::metric;
use crate::common::{Connection, served, soon, until};

/// A watch stream, which stays open until its request sender is dropped.
struct Watching {
    _requests: mpsc::UnboundedSender<WatchRequest>,
    answers: Streaming<WatchResponse>,
}

/// Watches the keys from `key` on.
async fn watch(client: &mut WatchClient<Connection>, key: &str) -> Watching {
    let (requests, queue) = mpsc::unbounded_channel();
    requests.send(watch_request(watch_of(key, "\0"))).expect("the queue is open");
    let answers = soon(client.watch(UnboundedReceiverStream::new(queue))).await.expect("begun").into_inner();
    let mut watching = Watching { _requests: requests, answers };
    assert!(watching.next().await.created);
    watching
}

impl Watching {
    async fn next(&mut self) -> WatchResponse {
        soon(self.answers.message()).await.expect("it goes on").expect("it goes on")
    }
}

#[test]
#[ignore = "slow"]
fn calls_may_be_compressed_both_ways() {
    served(async |running| {
        let connection = running.connect().await;
        let mut kv = connection.kv().send_compressed(Gzip).accept_compressed(Gzip);
        let mut watches = connection.watch().send_compressed(Gzip).accept_compressed(Gzip);
        let mut watching = watch(&mut watches, "a").await;
        for n in 0..40 {
            kv.put(put_request(format!("k{n:02}"), "v".repeat(10_000))).await.expect("put");
        }
        assert_eq!(watching.next().await.events[0].kv.as_ref().expect("a pair").value.len(), 10_000);
        let small = kv.range(range("k00", "")).await.expect("range");
        assert_eq!(small.metadata().get("grpc-encoding").expect("compressed"), "gzip");
        assert_eq!(small.into_inner().kvs[0].value.len(), 10_000);
        let large = kv.range(range("k", "l")).await.expect("range").into_inner();
        assert_eq!(large.kvs.len(), 40, "what comes in pieces comes as it is");
        kv.txn(TxnRequest::default()).await.expect("txn");
        let mut leases = connection.lease().send_compressed(Gzip).accept_compressed(Gzip);
        let once = tokio_stream::once(LeaseKeepAliveRequest { id: 7 });
        let mut kept = leases.lease_keep_alive(once).await.expect("begun").into_inner();
        assert_eq!(kept.message().await.expect("answered").expect("answered").ttl, 0);

        let mut plain = connection.kv().accept_compressed(Gzip);
        let answer = plain.put(put_request("a", "v")).await.expect("put");
        assert!(answer.metadata().get("grpc-encoding").is_none(), "nobody compressed the request");
        let bomb = kv.put(put_request("a", "v".repeat(200 << 20))).await.expect_err("200 MiB in 200 kB");
        assert_eq!(bomb.code(), Code::ResourceExhausted);
        assert_eq!(bomb.message(), "grpc: received message after decompression larger than max 2097152");
    });
}

#[test]
fn calls_end_at_the_clients_deadline() {
    served(async |running| {
        let connection = running.connect().await;
        let mut kv = connection.kv();
        // The timeout is set as metadata, since a client's own clock would end the call first.
        for (timeout, want, why) in [
            ("1n", Some(Code::DeadlineExceeded), "over before it began"),
            ("10S", None, "time enough"),
            ("99999999H", None, "more than a clock has"),
            ("1x", Some(Code::Internal), "no timeout at all"),
        ] {
            let mut request = Request::new(range("a", ""));
            request.metadata_mut().insert("grpc-timeout", timeout.parse().expect("text"));
            assert_eq!(kv.range(request).await.err().map(|status| status.code()), want, "{timeout}: {why}");
        }
        let mut watches = connection.watch();
        let (requests, queue) = mpsc::unbounded_channel();
        requests.send(watch_request(watch_of("a", ""))).expect("the queue is open");
        let mut request = Request::new(UnboundedReceiverStream::new(queue));
        request.metadata_mut().insert("grpc-timeout", "500m".parse().expect("text"));
        let mut answers = watches.watch(request).await.expect("begun").into_inner();
        assert!(soon(answers.message()).await.expect("created").expect("created").created);
        assert_eq!(metric(running.metrics, "etcd_debugging_mvcc_watcher_total").await, 1.0);
        let ended = soon(answers.message()).await.expect_err("half a second is over");
        assert_eq!((ended.code(), ended.message()), (Code::DeadlineExceeded, "context deadline exceeded"));
        assert_eq!(
            metric(running.metrics, "etcd_debugging_mvcc_watcher_total").await,
            0.0,
            "nothing is left of it"
        );
    });
}

#[test]
fn metadata_may_be_long() {
    served(async |running| {
        let connection = running.connect().await;
        let mut kv = connection.kv();
        for (fields, len) in [(1, 4 << 10), (1, 64 << 10), (1, 256 << 10), (300, 20)] {
            let mut request = Request::new(put_request("a", "v"));
            for n in 0..fields {
                let name: tonic::metadata::MetadataKey<_> = format!("trace-{n}").parse().expect("a name");
                request.metadata_mut().insert(name, "t".repeat(len).parse().expect("text"));
            }
            kv.put(request).await.unwrap_or_else(|refused| panic!("{fields} of {len}: {refused}"));
        }
    });
}

/// Starts 100 watches and 25 ranges, and cancels all of them at once.
async fn burst(connection: &Connection) {
    let mut calls = tokio::task::JoinSet::new();
    for n in 0..125 {
        let connection = connection.clone();
        calls.spawn(async move {
            if n % 5 == 4 {
                drop(connection.kv().range(range("a", "z")).await);
            } else {
                watch(&mut connection.watch(), "a").await;
                std::future::pending::<()>().await;
            }
        });
    }
    tokio::task::yield_now().await;
    drop(calls);
    tokio::task::yield_now().await;
}

#[test]
fn a_watch_outlives_bursts_of_others_on_its_connection() {
    served(async |running| {
        let connection = running.connect().await;
        let mut watching = watch(&mut connection.watch(), "a").await;
        let mut other = running.connect().await.kv();
        for n in 0..30 {
            burst(&connection).await;
            soon(other.put(put_request(format!("k{n}"), "v"))).await.expect("put");
            let told = watching.next().await;
            assert_eq!(told.events[0].kv.as_ref().expect("a pair").key, format!("k{n}"));
        }
        // The cancelled streams leave no watchers behind.
        until(async || metric(running.metrics, "etcd_debugging_mvcc_watcher_total").await == 1.0).await;
    });
}

/// Encodes an HTTP/2 frame.
fn frame(kind: u8, flags: u8, stream: u32, body: &[u8]) -> Vec<u8> {
    let len = u32::try_from(body.len()).expect("short").to_be_bytes();
    [&len[1..], &[kind, flags], &stream.to_be_bytes(), body].concat()
}

/// Frames that open a watch on each stream, and reset it at once.
fn given_up(streams: std::ops::Range<u32>) -> Vec<u8> {
    let path = b"/etcdserverpb.Watch/Watch";
    let kind = b"application/grpc";
    // POST, http, a path and a content type, by their numbers in HPACK's table.
    let headers = [&[0x83, 0x86, 0x04, 25][..], path, &[0x0f, 0x10, 16], kind].concat();
    let both = |n: u32| [frame(1, 4, 2 * n + 1, &headers), frame(3, 0, 2 * n + 1, &[0, 0, 0, 8])].concat();
    streams.flat_map(both).collect()
}

#[test]
fn ranges_that_are_reset_before_they_start_are_not_executed() {
    const RANGES: u32 = 20_000;
    let headers = [b"\x83\x86\x04\x16/etcdserverpb.KV/Range", &b"\x0f\x10\x10application/grpc"[..]].concat();
    let get = |id| [frame(1, 4, id, &headers), frame(0, 1, id, b"\0\0\0\0\x03\x0a\x01a")].concat();
    let mut sent = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, &[])].concat();
    for id in (0..RANGES).map(|n| 2 * n + 1) {
        sent.extend([get(id), frame(3, 0, id, &[0, 0, 0, 8])].concat());
    }
    let last = 2 * RANGES + 1;
    sent.extend(get(last));
    served(async |running| {
        let (mut from, mut to) = TcpStream::connect(running.client).await.expect("it listens").into_split();
        // These bytes mark a DATA frame on the last stream.
        let response = [&[0, 0][..], &last.to_be_bytes()].concat();
        let read = async {
            let mut came = Vec::new();
            while !came.windows(response.len()).any(|bytes| bytes == response) {
                assert!(from.read_buf(&mut came).await.expect("open") > 0, "the connection is kept");
            }
        };
        soon(async { tokio::join!(to.write_all(&sent), read) }).await.0.expect("sent");
        let name = r#"grpc_server_started_total{grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#;
        let started = metric(running.metrics, name).await;
        // A request starts if a read ends between it and its reset.
        assert!(started < f64::from(RANGES / 10), "{started}");
    });
}

const RESETS: u32 = 200_000;

/// Resets streams as fast as they are read.
async fn attack(server: SocketAddr) {
    let mut attack = TcpStream::connect(server).await.expect("it listens");
    attack.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("sent");
    attack.write_all(&frame(4, 0, 0, &[])).await.expect("sent");
    let (mut from, mut to) = attack.into_split();
    tokio::spawn(async move { while from.read(&mut [0; 65_536]).await.is_ok_and(|len| len > 0) {} });
    for first in (0..RESETS).step_by(1000) {
        to.write_all(&given_up(first..first + 1000)).await.expect("it is read");
    }
}

#[test]
#[ignore = "slow"]
fn endless_resets_harm_nobody_else() {
    served(async |running| {
        let attackers = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let attack = attackers.spawn(attack(running.client));
        let mut kv = running.connect().await.kv();
        let mut slowest = Duration::ZERO;
        let mut puts = 0;
        while !attack.is_finished() {
            let began = tokio::time::Instant::now();
            soon(kv.put(put_request("a", "v".repeat(100)))).await.expect("put");
            slowest = slowest.max(began.elapsed());
            puts += 1;
        }
        attack.await.expect("it was not sent away");
        attackers.shutdown_background();
        println!("{puts} puts beside {RESETS} streams that were reset, the slowest took {slowest:?}");
        assert!(slowest < Duration::from_secs(2), "{slowest:?}");
    });
}

/// grpc-go reports a status within a message as `Internal: unexpected EOF`.
#[test]
#[ignore = "slow"]
fn an_interrupted_range_completes_its_message_before_the_status() {
    use http_body_util::{BodyExt as _, Full};
    use prost::Message as _;
    use server_base::protocol::pb::etcdserverpb::{CompactionRequest, RangeResponse};
    use tower::ServiceExt as _;

    const KEYS: usize = 1500;
    const TIMEOUT: Duration = Duration::from_secs(2);
    served(async |running| {
        let mut kv = running.connect().await.kv();
        let puts = (0..KEYS).map(|n| {
            let mut kv = kv.clone();
            async move { kv.put(put_request(format!("k{n}"), "v".repeat(8000))).await }
        });
        futures_util::future::try_join_all(puts).await.expect("written");
        for code in [Code::DeadlineExceeded, Code::OutOfRange] {
            let message = range("k", "l").encode_to_vec();
            let framed = [vec![0, 0, 0, 0, u8::try_from(message.len()).expect("short")], message].concat();
            let mut request =
                http::Request::post("/etcdserverpb.KV/Range").header("content-type", "application/grpc");
            if code == Code::DeadlineExceeded {
                request = request.header("grpc-timeout", format!("{}S", TIMEOUT.as_secs()));
            }
            let request =
                request.body(tonic::body::Body::new(Full::new(Bytes::from(framed)))).expect("a request");
            // Flow control stalls the response until its body is read.
            let response = running.connect().await.oneshot(request).await.expect("a response");
            if code == Code::DeadlineExceeded {
                tokio::time::sleep(TIMEOUT).await;
            } else {
                let revision = put(&kv, "a", "v").await;
                kv.compact(CompactionRequest { revision, physical: true }).await.expect("compacted");
            }
            let body = soon(response.into_body().collect()).await.expect("a body");
            let status = body.trailers().and_then(tonic::Status::from_header_map).expect("a status");
            assert_eq!(status.code(), code);
            let body = body.to_bytes();
            assert_eq!(body[1..5], u32::try_from(body.len() - 5).expect("it fits").to_be_bytes(), "{code}");
            let rows = RangeResponse::decode(&body[5..]).expect("a valid message");
            assert_eq!(rows.more, rows.kvs.len() < KEYS, "{code}");
        }
    });
}
