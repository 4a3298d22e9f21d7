//! Fuzzes the server's own parsers of gRPC data: those for message length prefixes, nested transactions, the
//! key count of a Range response, and the `grpc-timeout` header.
//!
//! INPUT: `| parser u8 | n u8 | bytes |`. `n` sets the size of the chunks in which the bytes arrive. For the
//! transaction parser, it is the number of transactions that are nested around the bytes.
//!
//! PROPERTY: each parser agrees with a simple reference parser on the same bytes. For protobuf, the reference
//! is prost.

use std::time::Duration;

use bytes::Bytes;
use prometheus::IntCounter;
use prost::Message as _;

use super::rows::Rows;
use super::tap::{Counted, Kept, Watcher as _};
use crate::api::deadline;
use crate::protocol::limits::TXN_DEPTH_MAX;
use crate::protocol::nested::NestedTxn;
use crate::protocol::pb::etcdserverpb::request_op::Request;
use crate::protocol::pb::etcdserverpb::{Compare, PutRequest, RangeResponse, RequestOp, TxnRequest};
use crate::protocol::pb::mvccpb::KeyValue;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let op = |request| vec![RequestOp { request: Some(request) }];
    let put = op(Request::RequestPut(PutRequest { key: "a".into(), lease: 7, ..Default::default() }));
    let compare = vec![Compare { key: "a".into(), ..Default::default() }];
    let inner = TxnRequest { compare, success: put.clone(), failure: Vec::new() };
    let txn = TxnRequest { compare: Vec::new(), success: put, failure: op(Request::RequestTxn(inner)) };
    let kvs = vec![KeyValue { key: "a".into(), version: 1, ..Default::default() }; 3];
    let range = RangeResponse { header: Some(Default::default()), kvs, more: true, count: 300 };
    vec![
        [&[0, 6][..], &prefixed(b"one"), &prefixed(b""), &prefixed(b"three")].concat(),
        [vec![1, 0], txn.encode_to_vec()].concat(),
        [vec![1, TXN_DEPTH_MAX as u8 - 1], txn.encode_to_vec()].concat(),
        [vec![2, 3], range.encode_to_vec()].concat(),
        b"\x03\x0099999999H".to_vec(),
    ]
}

pub(crate) fn check(input: &[u8]) -> bool {
    let [parser, n, bytes @ ..] = input else { return false };
    let n = usize::from(*n);
    match parser % 4 {
        0 => prefixes(bytes, n + 1),
        1 => transaction(bytes, n),
        2 => rows(bytes, n + 1),
        _ => timeout(bytes),
    }
}

fn prefixes(body: &[u8], chunk_bytes: usize) -> bool {
    let counter = IntCounter::new("messages", "help").expect("a valid name");
    let (mut counted, mut kept) = (Counted::new(counter.clone()), Kept::default());
    for chunk in body.chunks(chunk_bytes).map(Bytes::copy_from_slice) {
        counted.pass(&chunk);
        kept.push(&chunk);
    }
    let (mut rest, mut messages) = (body, Vec::new());
    while let [_, a, b, c, d, ..] = *rest
        && let Some(message) = rest.split_off(..5 + u32::from_be_bytes([a, b, c, d]) as usize)
    {
        messages.push(message);
    }
    assert_eq!(counter.get(), messages.len() as u64);
    if let Some(message) = kept.message() {
        assert_eq!(prefixed(&message), messages[0]);
    }
    rest.is_empty()
}

fn transaction(bytes: &[u8], levels: usize) -> bool {
    let field = |tag, body: Vec<u8>| {
        let mut field = Vec::new();
        prost::encoding::bytes::encode(tag, &body, &mut field);
        field
    };
    let nested = |levels| (0..levels).fold(bytes.to_vec(), |txn, _| field(2, field(4, txn)));
    let (plain, read) = (TxnRequest::decode(bytes), NestedTxn::decode(bytes));
    // prost's own limit on nesting is lower.
    if !plain.as_ref().is_err_and(|error| error.to_string().contains("recursion limit")) {
        assert_eq!(read.ok(), plain.ok().map(|request| NestedTxn { request, is_too_deep: false }));
    }
    let Ok(read) = NestedTxn::decode(&nested(levels)[..]) else { return false };
    assert!(read.is_too_deep || levels <= TXN_DEPTH_MAX, "{levels} levels are accepted");
    assert!(depth(&read.request) <= TXN_DEPTH_MAX + usize::from(read.is_too_deep));
    !read.is_too_deep
}

/// Levels of transactions inside `txn`.
fn depth(txn: &TxnRequest) -> usize {
    let inner = txn.success.iter().chain(&txn.failure).filter_map(|op| match &op.request {
        Some(Request::RequestTxn(inner)) => Some(1 + depth(inner)),
        _ => None,
    });
    inner.max().unwrap_or(0)
}

fn rows(message: &[u8], chunk_bytes: usize) -> bool {
    let mut rows = Rows::new();
    prefixed(message).chunks(chunk_bytes).for_each(|chunk| rows.pass(chunk));
    let (Some(counted), Ok(range)) = (rows.counted(), RangeResponse::decode(message)) else { return false };
    assert_eq!(counted, (range.kvs.len() as u64, range.count as u64));
    true
}

fn timeout(text: &[u8]) -> bool {
    let Some(duration) = deadline::duration(text) else { return false };
    let (unit, digits) = text.split_last().expect("it has a unit");
    let count = str::from_utf8(digits).expect("digits").parse().expect("a number");
    assert_eq!(duration, deadline::duration(&[b'1', *unit]).expect("a unit") * count);
    assert!(duration < Duration::from_secs(100_000_000 * 3600));
    true
}

fn prefixed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}
