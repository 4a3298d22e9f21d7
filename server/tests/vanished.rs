//! Clients that vanish in the middle of a call leave nothing behind.

mod common;

use std::net::SocketAddr;

use bytes::Bytes;
use common::kv::{put, put_request, try_put, watch_of, watch_request};
use common::{Connection, eventually, page, resident_bytes, served, soon};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use server_base::protocol::pb::etcdserverpb::{self as pb, request_op};
use tokio_stream::StreamExt as _;
use tonic::Status;
use tonic::body::Body;
use tower::Service as _;

/// The number of calls of each kind, spread over `CONNECTIONS` connections.
const CALLS: usize = 1000;
const CONNECTIONS: usize = 20;

fn framed(message: &impl Message) -> Vec<u8> {
    let len = u32::try_from(message.encoded_len()).expect("short");
    [&[0][..], &len.to_be_bytes(), &message.encode_to_vec()].concat()
}

fn all() -> pb::RangeRequest {
    pb::RangeRequest { key: Bytes::from("k"), range_end: Bytes::from("l"), ..Default::default() }
}

/// Each kind of call, with the bytes that its client sends. All but the last two are left unfinished.
fn kinds() -> Vec<(&'static str, Vec<u8>)> {
    let watch = |key: &'static str, start_revision| {
        framed(&watch_request(pb::WatchCreateRequest { start_revision, prev_kv: true, ..watch_of(key, "l") }))
    };
    let put = framed(&put_request("half", [b'v'; 10_000]));
    let read = pb::RequestOp { request: Some(request_op::Request::RequestRange(all())) };
    vec![
        ("KV/Range", framed(&all())),
        ("KV/RangeStream", framed(&all())),
        ("KV/Put", put[..5000].to_vec()),
        ("Watch/Watch", watch("k", 2)),
        ("Watch/Watch", watch("k", 0)),
        ("Lease/LeaseKeepAlive", framed(&pb::LeaseKeepAliveRequest { id: 7 })),
        ("KV/Txn", framed(&pb::TxnRequest { success: vec![read], ..Default::default() })),
        ("Maintenance/HashKV", framed(&pb::HashKvRequest::default())),
    ]
}

/// Starts [`CALLS`] calls. Each sends `sent`, leaves its stream open, and reads nothing.
async fn begin(server: SocketAddr, path: &'static str, sent: Vec<u8>) {
    for _ in 0..CONNECTIONS {
        let mut connection = Connection::new(server).await;
        for _ in 0..CALLS / CONNECTIONS {
            let first = tokio_stream::once(Ok::<_, Status>(Frame::data(Bytes::from(sent.clone()))));
            let request = http::Request::post(format!("/etcdserverpb.{path}"))
                .header("content-type", "application/grpc")
                .header("te", "trailers")
                .body(Body::new(StreamBody::new(first.chain(tokio_stream::pending()))))
                .expect("a request");
            let answering = connection.call(request);
            tokio::spawn(async move {
                let _answer = answering.await;
                std::future::pending::<()>().await;
            });
        }
    }
}

/// The numbers of unfinished calls, watchers and watch streams.
async fn under_way(metrics: SocketAddr) -> [f64; 3] {
    let text = page(metrics, "GET", "/metrics").await.text;
    let sum = |name: &str| -> f64 {
        let lines = text.lines().filter(|line| line.starts_with(name));
        lines.map(|line| line.rsplit(' ').next().expect("a value").parse::<f64>().expect("a number")).sum()
    };
    [
        sum("grpc_server_started_total{") - sum("grpc_server_handled_total{"),
        sum("etcd_debugging_mvcc_watcher_total "),
        sum("etcd_debugging_mvcc_watch_stream_total "),
    ]
}

/// Polls a condition for up to a minute.
async fn until(comes: impl AsyncFn() -> bool) {
    eventually("the condition", async || comes().await.then_some(())).await;
}

#[test]
fn nothing_is_left_of_calls_whose_clients_vanish() {
    served(async |running| {
        let connection = running.connect().await;
        for n in 0..200 {
            put(&connection, format!("k{n}"), [b'v'; 10_000]).await;
        }
        let before = resident_bytes();
        for (path, sent) in kinds() {
            // The clients have their own runtime, so that dropping it closes their sockets.
            let clients = tokio::runtime::Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()
                .expect("a runtime");
            clients.spawn(begin(running.client, path, sent)).await.expect("begun");
            // The first ranges may fit into the flow-control window, and so complete.
            let waiting = match path {
                "KV/RangeStream" => CALLS / 2,
                "Watch/Watch" | "Lease/LeaseKeepAlive" => CALLS,
                _ => 0,
            };
            until(async || under_way(running.metrics).await[0] >= waiting as f64).await;
            clients.shutdown_background();
            until(async || under_way(running.metrics).await == [0.0; 3]).await;
            soon(try_put(&connection, "x", "")).await.expect("nobody else minds");
        }
        let grown = resident_bytes().saturating_sub(before);
        assert!(grown < 50 << 20, "{} MiB are left", grown >> 20);
    });
}
