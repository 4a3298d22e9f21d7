//! Limits on requests and connections, and idle timeouts.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use server_base::protocol::pb::etcdserverpb::{
    PutRequest, RangeRequest, WatchCreateRequest, WatchRequest, request_op,
};
use server_base::settings::Settings;
use server_member::serve::Server;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::common::kv::{op, open_watch, put_op, put_request, txn_of, watch_of};
use crate::common::{Connection, block_on, end, served, served_as, served_with, settings, soon};

#[test]
fn streams_beyond_the_limit_wait() {
    let adjust = |settings: &mut Settings| settings.listen.max_concurrent_streams = 2;
    served_as(adjust, async |running| {
        let connection = running.connect().await;
        let mut kv = connection.kv();
        kv.put(put_request("a", "")).await.expect("one at a time");
        let mut watches = Vec::new();
        for _ in 0..2 {
            let (requests, queue) = mpsc::channel::<WatchRequest>(1);
            let mut client = connection.watch();
            let answers = soon(client.watch(ReceiverStream::new(queue))).await.expect("begun").into_inner();
            watches.push((requests, answers));
        }
        let mut third = std::pin::pin!(kv.put(put_request("a", "")));
        tokio::time::timeout(Duration::from_millis(300), third.as_mut()).await.expect_err("there is no room");
        drop(watches.pop());
        soon(third).await.expect("now there is");
    });
}

#[test]
fn a_request_is_as_large_as_in_etcds_log() {
    // The bytes that etcd's log entry adds to a request: its id, tags and lengths.
    const AROUND: usize = 18;
    served(async |running| {
        let mut kv = running.connect().await.kv();
        for (len, want, why) in [
            (1_572_864, Ok(()), "the limit"),
            (1_572_865, Err("etcdserver: request is too large"), "one byte more"),
        ] {
            // A value of that length has a tag and a length of three bytes.
            let value = Bytes::from(vec![b'v'; len - AROUND - 4 - put_request("a", "").encoded_len()]);
            let put = put_request("a", value);
            assert_eq!(put.encoded_len() + AROUND, len);
            let got = kv.put(put.clone()).await;
            assert_eq!(got.as_ref().map(drop).map_err(Status::message), want, "{why}");
            let read = RangeRequest { key: put.value, ..RangeRequest::default() };
            kv.txn(txn_of([op(request_op::Request::RequestRange(read))]))
                .await
                .expect("what only reads is not logged");
        }
        let unsound = PutRequest { ignore_value: true, ..put_request("a", "v".repeat(1_600_000)) };
        let refused = kv.put(unsound).await.expect_err("two faults");
        assert_eq!(refused.message(), "etcdserver: value is provided");
    });
}

/// etcd#10705, etcd#7923: after a limit was raised, some layer still enforced the old one.
#[test]
fn limits_that_are_raised_are_raised_everywhere() {
    let adjust =
        |settings: &mut Settings| (settings.max_request_bytes, settings.max_txn_ops) = (8 << 20, 4000);
    served_as(adjust, async |running| {
        let connection = running.connect().await;
        let mut kv = connection.kv().max_decoding_message_size(usize::MAX);
        let create = WatchCreateRequest { prev_kv: true, ..watch_of("a", "z") };
        let mut told = open_watch(&connection, create).await;

        let large = |len: usize| put_request("a", vec![b'v'; len]);
        kv.put(large(6 << 20)).await.expect("6 MiB");
        let event = soon(told.message()).await.expect("told").expect("told").events.remove(0);
        assert_eq!(event.kv.expect("a pair").value.len(), 6 << 20);
        let refused = kv.put(large(8 << 20)).await.expect_err("the limit, and a key");
        assert_eq!(refused.message(), "etcdserver: request is too large");
        let refused = kv.put(large(9 << 20)).await.expect_err("more than gRPC takes");
        assert_eq!(refused.message(), "grpc: received message larger than max (9437192 vs. 8912896)");

        let puts = |count: usize| txn_of((0..count).map(|n| put_op(format!("k{n}"), "")));
        let refused = kv.txn(puts(4001)).await.expect_err("one more");
        assert_eq!(refused.message(), "etcdserver: too many operations in txn request");
        for revision in [3, 4] {
            let done = kv.txn(puts(4000)).await.expect("4000").into_inner();
            assert_eq!(done.header.expect("a header").revision, revision);
            let events = soon(told.message()).await.expect("told").expect("told").events;
            assert_eq!(events.len(), 4000, "one answer for all");
            assert!(events.iter().all(|event| event.prev_kv.is_some() == (revision == 4)));
        }
    });
}

/// The HTTP/2 client preface and an empty SETTINGS frame.
const BEGINNING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const PING: &[u8] = &[0, 0, 8, 6, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8];

/// Reads until the server closes.
async fn all_of(stream: &mut TcpStream) -> Vec<u8> {
    let mut all = Vec::new();
    let mut piece = [0; 1024];
    loop {
        match soon(stream.read(&mut piece)).await {
            // A client that was still sending gets a reset instead of EOF.
            Ok(0) | Err(_) => return all,
            Ok(len) => all.extend_from_slice(&piece[..len]),
        }
    }
}

#[test]
#[ignore = "slow"]
fn who_does_not_answer_is_left() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut settings = settings(dir.path());
    settings.listen.keepalive_interval = Some(Duration::from_millis(200));
    settings.listen.keepalive_timeout = Some(Duration::from_secs(3));
    served_with(settings, dir, async |running| {
        let connection = running.connect().await;
        let mut silent = TcpStream::connect(running.client).await.expect("it listens");
        silent.write_all(BEGINNING).await.expect("sent");
        let came = all_of(&mut silent).await;
        assert!(came.windows(5).any(|frame| frame == [0, 0, 8, 6, 0]), "it was pinged first: {came:?}");
        tokio::time::sleep(Duration::from_millis(600)).await;
        connection.kv().put(put_request("a", "")).await.expect("one that answers is kept");
    });
}

#[test]
fn who_pings_too_often_is_sent_away() {
    served(async |running| {
        let connection = running.connect().await;
        let mut pinging = TcpStream::connect(running.client).await.expect("it listens");
        pinging.write_all(BEGINNING).await.expect("sent");
        for _ in 0..4 {
            pinging.write_all(PING).await.expect("sent");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let came = all_of(&mut pinging).await;
        let goaway = b"\0\0\x16\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0btoo_many_pings";
        assert!(came.ends_with(goaway), "{came:?}");
        let pongs = came.windows(5).filter(|frame| *frame == [0, 0, 8, 6, 1]).count();
        assert_eq!(pongs, 4, "all were answered: {came:?}");
        connection.kv().put(put_request("a", "")).await.expect("nobody else minds");
    });
}

#[test]
#[ignore = "slow"]
fn a_probe_of_the_bandwidth_is_acknowledged_after_a_long_response_and_on_a_quiet_connection() {
    const PROBE: &[u8] = &[0, 0, 8, 6, 0, 0, 0, 0, 0, 2, 4, 16, 16, 9, 14, 7, 7];
    let has_answer = |came: &[u8], ping: &[u8]| {
        let answer = [&ping[..4], &[1], &ping[5..]].concat();
        came.windows(answer.len()).any(|frame| frame == answer)
    };
    served(async |running| {
        let mut client = TcpStream::connect(running.client).await.expect("it listens");
        let mut came = Vec::new();
        let mut until = async |sent: &[u8], is_there: &dyn Fn(&[u8]) -> bool| {
            client.write_all(sent).await.expect("sent");
            while !is_there(&came) {
                assert!(soon(client.read_buf(&mut came)).await.expect("open") > 0);
            }
            came.clone()
        };
        let settings_are_taken = |came: &[u8]| came.windows(5).any(|frame| frame == [0, 0, 0, 4, 1]);
        until(&[BEGINNING, PROBE].concat(), &settings_are_taken).await;
        let get =
            |stream| [&[0, 0, 15, 1, 5, 0, 0, 0, stream][..], b"\x82\x86\x04\x08/metrics\x01\x01k"].concat();
        until(&[1, 3, 5, 7, 9].map(get).concat(), &|came| has_answer(came, PROBE)).await;

        let mut quiet = TcpStream::connect(running.client).await.expect("it listens");
        quiet.write_all(&[BEGINNING, PROBE].concat()).await.expect("sent");
        let mut came = Vec::new();
        while !has_answer(&came, PROBE) {
            assert!(soon(quiet.read_buf(&mut came)).await.expect("open") > 0);
        }
    });
}

#[test]
fn the_cluster_remembers_where_peers_reach_a_member() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = settings(dir.path());
    let mut second = first.clone();
    second.peer_urls = vec!["http://elsewhere:2380".to_owned()];
    second.client_urls = vec!["http://elsewhere:2379".to_owned()];
    second.name = "renamed".to_owned();
    for (settings, name, client, why) in [
        (first, "default", "http://127.0.0.1:2379", "a first start"),
        (second, "renamed", "http://elsewhere:2379", "only name and client URLs are its own to tell"),
    ] {
        let server = Server::start(settings).expect("it starts");
        let address = server.addresses()[0];
        let members = block_on(async { Connection::new(address).await.members().await });
        end(server);
        assert_eq!(members.len(), 1, "{why}");
        assert_eq!(members[0].peer_ur_ls, ["http://127.0.0.1:2380"], "{why}");
        assert_eq!(
            (members[0].name.as_str(), &members[0].client_ur_ls[..]),
            (name, &[client.to_owned()][..]),
            "{why}"
        );
    }
}
