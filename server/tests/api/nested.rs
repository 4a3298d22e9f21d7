//! Transactions inside transactions, up to the depth limit and beyond it.

use std::net::SocketAddr;

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{self, WireType};
use server_base::protocol::pb::etcdserverpb::PutRequest;
use tonic::{Code, Status};

use crate::common::{Connection, served, served_with, settings};

const DEPTH_MAX: usize = 128;
const TOO_DEEP: &str = "keelson: txn request is nested more than 128 levels deep; flatten it";

/// A transaction with `depth` transactions inside it, the innermost of which puts `key`. Built without
/// recursion.
fn nested(depth: usize, key: &str) -> Bytes {
    let put = PutRequest { key: key.to_owned().into(), ..PutRequest::default() }.encode_to_vec();
    let mut reversed: Vec<u8> = put.into_iter().rev().collect();
    // From the inside: request_put and success, then request_txn and success for each level.
    for field in [2, 2].into_iter().chain([4, 2].repeat(depth)) {
        let mut head = Vec::new();
        encoding::encode_key(field, WireType::LengthDelimited, &mut head);
        encoding::encode_varint(reversed.len() as u64, &mut head);
        reversed.extend(head.into_iter().rev());
    }
    reversed.into_iter().rev().collect()
}

/// Sends a nested transaction over gRPC; returns whether its key exists afterwards, and the outcome.
pub(crate) async fn over_grpc(address: SocketAddr, depth: usize) -> (bool, Result<(), Status>) {
    let (connection, key) = (Connection::new(address).await, format!("{address}/{depth}"));
    let outcome = connection.unary("/etcdserverpb.KV/Txn", nested(depth, &key)).await;
    let count = connection.read(&key, "").await.count;
    (count == 1, outcome.map(drop))
}

/// Sends a nested transaction through the JSON gateway; returns the HTTP status and the body.
async fn over_json(address: SocketAddr, depth: usize) -> (u16, String) {
    let (open, close) = (r#"{"success":[{"request_txn":"#.repeat(depth), "}]}".repeat(depth));
    let body = format!(r#"{open}{{"success":[{{"request_put":{{"key":"YQ=="}}}}]}}{close}"#);
    crate::gateway::post_text(address, "/v3/kv/txn", body).await
}

#[test]
fn transactions_nest_as_deep_as_in_etcd() {
    served(async |running| {
        // Each level takes one of the 128 operations, and so does the put.
        for depth in [0, 43, 50, 100, 127] {
            let (is_written, outcome) = over_grpc(running.client, depth).await;
            assert!(is_written && outcome.is_ok(), "{depth}: {outcome:?}");
            let (status, text) = over_json(running.client, depth).await;
            assert_eq!((status, text.matches("response_txn").count()), (200, depth), "{text}");
            assert!(text.contains("response_put"), "{text}");
        }
        for depth in [128, 129, 100_000] {
            let (is_written, outcome) = over_grpc(running.client, depth).await;
            let rejected = outcome.expect_err("too deep");
            assert_eq!(rejected.message(), "etcdserver: too many operations in txn request", "{depth}");
            assert!(!is_written, "{depth}");
        }
    });
}

#[test]
fn the_depth_limit_holds_whatever_the_number_of_operations() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut settings = settings(dir.path());
    settings.max_txn_ops = 1 << 20;
    // Every request is logged as slow, which walks it once more.
    settings.observation.slow.apply = std::time::Duration::ZERO;
    served_with(settings, dir, async |running| {
        let (is_written, outcome) = over_grpc(running.client, DEPTH_MAX).await;
        assert!(is_written && outcome.is_ok(), "{outcome:?}");
        assert_eq!(over_json(running.client, DEPTH_MAX).await.0, 200);
        for depth in [DEPTH_MAX + 1, 100_000] {
            let (is_written, outcome) = over_grpc(running.client, depth).await;
            let rejected = outcome.expect_err("too deep");
            assert_eq!((rejected.code(), rejected.message()), (Code::InvalidArgument, TOO_DEEP));
            assert!(!is_written, "{depth}");
            let (status, text) = over_json(running.client, depth).await;
            assert!(status == 400 && text.contains(TOO_DEEP), "{depth}: {status} {text}");
        }
        for field in ["success", "compare", "unknown"] {
            let lists = format!(r#"{{"{field}":{}{}}}"#, "[".repeat(100_000), "]".repeat(100_000));
            let (status, _) = crate::gateway::post_text(running.client, "/v3/kv/txn", lists).await;
            assert_eq!(status, if field == "unknown" { 200 } else { 400 }, "{field}");
        }
    });
}
