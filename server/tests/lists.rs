//! Large lists over a real connection arrive complete, and use little memory while the client does not read
//! them.

mod common;

use bytes::Bytes;
use common::clients::etcdserverpb::kv_client::KvClient;
use common::kv::{deletion, open_watch, put, put_op, txn_of, watch_of};
use common::{Connection, resident_bytes, served, soon};
use http_body_util::BodyExt as _;
use server_base::protocol::pb::etcdserverpb as pb;
use tonic::body::Body;
use tower::Service as _;

/// Keys of a list, and bytes of each value: 20 MB together.
const KEYS: usize = 2000;
const VALUE_BYTES: usize = 10_000;

fn key(n: usize) -> Bytes {
    Bytes::from(format!("k{n:05}"))
}

fn value(n: usize) -> Bytes {
    Bytes::from(vec![u8::try_from(n % 251).expect("small"); VALUE_BYTES])
}

/// Keys written in one transaction.
const TOGETHER: usize = 100;

async fn fill(kv: &mut KvClient<Connection>) {
    for first in (0..KEYS).step_by(TOGETHER) {
        let puts = (first..first + TOGETHER).map(|n| put_op(key(n), value(n)));
        kv.txn(txn_of(puts)).await.expect("written");
    }
}

fn all() -> pb::RangeRequest {
    pb::RangeRequest { key: Bytes::from("k"), range_end: Bytes::from("l"), ..Default::default() }
}

#[test]
fn what_is_made_at_once_is_whole_too() {
    served(async |running| {
        let mut kv = running.connect().await.kv().max_decoding_message_size(usize::MAX);
        fill(&mut kv).await;
        let read = |range| pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(range)) };
        let txn = pb::TxnRequest { success: vec![read(all()), read(all())], ..Default::default() };
        let answer = soon(kv.txn(txn)).await.expect("read").into_inner();
        assert!(answer.succeeded && answer.header.expect("a header").revision == 21);
        for response in answer.responses {
            let Some(pb::response_op::Response::ResponseRange(range)) = response.response else {
                panic!("no range")
            };
            let rows = range.kvs.iter().map(|pair| (pair.key.clone(), pair.value.clone()));
            assert!(rows.eq((0..KEYS).map(|n| (key(n), value(n)))), "in a transaction");
        }
        let (by_value, descend) =
            (pb::range_request::SortTarget::Value, pb::range_request::SortOrder::Descend);
        let sorted = pb::RangeRequest {
            sort_target: by_value.into(),
            sort_order: descend.into(),
            limit: 700,
            ..all()
        };
        let answer = soon(kv.range(sorted)).await.expect("read").into_inner();
        assert_eq!((answer.kvs.len(), answer.more, answer.count), (700, true, 2000));
        assert!(answer.kvs.is_sorted_by(|a, b| a.value >= b.value), "by value");
        assert_eq!(answer.kvs[0].value, value(250));
        let future = pb::RangeRequest { revision: 1000, ..all() };
        let refused = kv.txn(pb::TxnRequest { success: vec![read(future)], ..Default::default() }).await;
        assert_eq!(refused.expect_err("not there yet").code(), tonic::Code::OutOfRange);
    });
}

#[test]
fn a_list_of_many_pieces_is_whole() {
    served(async |running| {
        let mut kv = running.connect().await.kv().max_decoding_message_size(usize::MAX);
        fill(&mut kv).await;
        for (request, rows, more, why) in [
            (all(), KEYS, false, "everything"),
            (pb::RangeRequest { limit: 1500, ..all() }, 1500, true, "a limit beyond the first piece"),
            (pb::RangeRequest { limit: 2000, ..all() }, 2000, false, "a limit that cuts nothing"),
        ] {
            let answer = soon(kv.range(request)).await.expect("read").into_inner();
            assert_eq!((answer.kvs.len(), answer.more, answer.count), (rows, more, 2000), "{why}");
            assert_eq!(answer.header.expect("a header").revision, 21, "{why}");
            for (n, pair) in answer.kvs.iter().enumerate() {
                assert_eq!((&pair.key, &pair.value), (&key(n), &value(n)), "{why}, row {n}");
                assert_eq!(
                    (pair.mod_revision, pair.version),
                    ((n / TOGETHER) as i64 + 2, 1),
                    "{why}, row {n}"
                );
            }
        }
        let backwards =
            pb::RangeRequest { sort_order: pb::range_request::SortOrder::Descend.into(), ..all() };
        let answer = soon(kv.range(backwards)).await.expect("read").into_inner();
        assert!(answer.kvs.iter().map(|pair| &pair.key[..]).eq((0..KEYS).rev().map(|n| key(n).to_vec())));
    });
}

#[test]
fn a_watcher_of_a_large_deletion_gets_one_answer_that_is_whole() {
    served(async |running| {
        let connection = running.connect().await;
        let mut kv = connection.kv();
        fill(&mut kv).await;
        let create = pb::WatchCreateRequest { prev_kv: true, ..watch_of("k", "l") };
        let mut answers = open_watch(&connection, create).await;
        assert_eq!(
            soon(kv.delete_range(deletion("k", "l"))).await.expect("deleted").into_inner().deleted,
            KEYS as i64
        );
        soon(put(&kv, "k", "")).await;
        let told = soon(answers.message()).await.expect("a stream").expect("an answer");
        assert_eq!((told.events.len(), told.fragment), (KEYS, false));
        for (n, event) in told.events.into_iter().enumerate() {
            let (pair, before) = (event.kv.expect("a key"), event.prev_kv.expect("what it was"));
            assert_eq!((event.r#type, pair.key, pair.mod_revision), (1, key(n), 22), "event {n}");
            assert_eq!((before.key, before.value), (key(n), value(n)), "event {n}");
        }
        let told = soon(answers.message()).await.expect("a stream").expect("an answer");
        assert_eq!((told.events.len(), told.header.expect("a header").revision), (1, 23));
    });
}

#[test]
fn lists_that_nobody_reads_cost_little_and_delay_nobody() {
    served(async |running| {
        let mut kv = running.connect().await.kv();
        fill(&mut kv).await;
        let before = resident_bytes();
        let mut unread = Vec::new();
        for _ in 0..40 {
            let mut connection = running.connect().await;
            let message = prost::Message::encode_to_vec(&all());
            let mut framed = vec![0];
            framed.extend(u32::try_from(message.len()).expect("small").to_be_bytes());
            framed.extend(message);
            let request = http::Request::post("/etcdserverpb.KV/Range")
                .header("content-type", "application/grpc")
                .header("te", "trailers")
                .body(Body::new(http_body_util::Full::new(Bytes::from(framed))))
                .expect("a request");
            let response = soon(connection.call(request)).await.expect("an answer begins");
            unread.push((connection, response));
        }
        for n in 0..50 {
            soon(put(&kv, "x", value(n))).await;
        }
        let grown = resident_bytes().saturating_sub(before);
        assert!(grown < 200 << 20, "40 unread lists of 20 MB took {} MiB", grown >> 20);
        // A stalled list must still complete once it is read.
        let (_connection, response) = unread.pop().expect("forty");
        let body = soon(response.into_body().collect()).await.expect("the rest comes");
        assert_eq!(body.trailers().expect("a status")["grpc-status"], "0");
        assert!(body.to_bytes().len() > KEYS * VALUE_BYTES);
    });
}
