//! Logging: the content, the outputs, and which requests are logged.

#![allow(clippy::disallowed_methods, reason = "the real program, seen from outside")]

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use server_base::protocol::pb::etcdserverpb::{PutRequest, TxnRequest, request_op};

use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::kv::{op, put_op, put_request, range, txn_of};
use crate::common::program::{READY, Running, keelson, member, port};
use crate::common::single::Single;
use crate::common::{Connection, block_on, local, page, soon, until};

/// Runs `test` with a client of the member that listens at `client`.
fn with_client(client: u16, test: impl AsyncFnOnce(KvClient<Connection>)) {
    let address = local(client);
    block_on(async { test(Connection::new(address).await.kv()).await });
}

fn parsed(line: &str) -> Value {
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn started(dir: &Path, more: &[&str]) -> (u16, Vec<String>) {
    let client = port();
    let more = more.iter().map(|&word| word.to_owned());
    (client, member(dir, client, port()).into_iter().chain(more).collect())
}

#[test]
fn every_line_is_an_object_with_zaps_keys() {
    let variables = [
        ("ETCD_BOGUS", "1"),
        ("ETCD_VERSION", "9"),
        ("ETCD_MAX_TXN_OPS", "100"),
        ("ETCD_DATA_DIR", "elsewhere"),
    ];
    let member = Single::start_with(|command| _ = command.arg("--snapshot-count=5").envs(variables));
    member.process.end("TERM");
    let lines = member.log.rest();
    for line in &lines {
        let object = parsed(line);
        assert!(line.starts_with(r#"{"level":""#), "the level comes first: {line}");
        let places: Vec<_> =
            ["ts", "caller", "msg"].iter().map(|key| line.find(&format!("\"{key}\":"))).collect();
        assert!(places.is_sorted() && places[0].is_some(), "then time, caller and message: {line}");
        let time = object["ts"].as_str().expect("text");
        assert!(time.len() == 27 && time.ends_with('Z'), "microseconds in UTC: {time}");
        let (file, number) =
            object["caller"].as_str().and_then(|caller| caller.rsplit_once(':')).expect("a caller");
        assert!(file.ends_with(".rs") && number.parse::<u32>().is_ok(), "{line}");
        assert_ne!(object["level"], "error", "nothing goes wrong: {line}");
    }
    for (message, key, value) in [
        ("cannot set special environment variable", "key", "ETCD_VERSION"),
        ("recognized and used environment variable", "variable-name", "ETCD_MAX_TXN_OPS"),
        ("unrecognized environment variable", "environment-variable", "ETCD_BOGUS=1"),
        (
            "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment \
             variable or disable flag))",
            "environment-variable",
            "ETCD_DATA_DIR",
        ),
        ("serving client traffic insecurely; this is strongly discouraged!", "traffic", "grpc+http"),
    ] {
        let line = lines.iter().map(|line| parsed(line)).find(|line| line["msg"] == message);
        assert_eq!(
            line.unwrap_or_else(|| panic!("no line {message} in {lines:#?}"))[key],
            value,
            "{message}"
        );
    }
}

#[test]
fn a_member_serves_once_it_logs_a_line_that_launchers_wait_for() {
    let dir = tempfile::tempdir().expect("a directory");
    let (client, args) = started(dir.path(), &[]);
    for text in [
        r#""status":"SERVING""#,
        "grpc service status changed",
        "ready to serve client requests",
        "serving client traffic insecurely; this is strongly discouraged!",
    ] {
        let (running, lines) = Running::begin(&mut keelson(&args));
        lines.find(text);
        with_client(client, async |mut kv| {
            kv.put(put_request("a", "v")).await.expect(text);
        });
        running.end("TERM");
    }
}

#[test]
fn slow_requests_are_told_of() {
    let member = Single::start("--warning-apply-duration=1ns --warning-unary-request-duration=1ns");
    with_client(member.address.port(), async |mut kv| {
        kv.put(put_request("a", "v".repeat(3))).await.expect("written");
        let all = range("a", "b");
        kv.range(all.clone()).await.expect("read");
        let reads =
            TxnRequest { failure: vec![op(request_op::Request::RequestRange(all))], ..TxnRequest::default() };
        kv.txn(reads).await.expect("read");
        kv.txn(txn_of([put_op("a", "v".repeat(5))])).await.expect("written");
        kv.put(put_request("large", "v".repeat(100_000))).await.expect("written");
        kv.put(put_request("", "v")).await.expect_err("no key");
        kv.range(range("large", "")).await.expect("read");
    });
    for (prefix, request, response, method, why) in [
        ("", r#"put:<key:"a" value_size:3>"#, "size:", "Put", "a write"),
        (
            "read-only range ",
            r#"key:"a" range_end:"b""#,
            "range_response_count:1 size:",
            "Range",
            "a read, with how much it read",
        ),
        (
            "read-only txn ",
            r#"compare:<> success:<> failure:<request_range:<key:"a" range_end:"b">>"#,
            "responses:<> size:",
            "Txn",
            "no comparison succeeds: nothing is read",
        ),
        (
            "",
            r#"txn:<compare:<> success:<request_put:<key:"a" value_size:5>> failure:<>>"#,
            "size:",
            "Txn",
            "a transaction that writes",
        ),
        ("", "/etcdserverpb.KV/Put (too large to be shown)", "size:", "Put", "too long to be kept"),
        ("", r#"put:<value_size:1>"#, "", "Put", "one that fails"),
        (
            "read-only range ",
            r#"key:"large""#,
            "range_response_count:1 size:100",
            "Range",
            "an answer too long to be kept",
        ),
    ] {
        let line = member.log.find("apply request took too long");
        let object = parsed(&line);
        assert_eq!(
            (&object["level"], &object["expected-duration"]),
            (&"warn".into(), &"1ns".into()),
            "{line}"
        );
        assert_eq!(
            (&object["prefix"], &object["request"]),
            (&prefix.into(), &request.into()),
            "{why}: {line}"
        );
        assert!(object["response"].as_str().is_some_and(|text| text.starts_with(response)), "{why}: {line}");
        assert!(object["took"].as_str().is_some_and(|took| took.ends_with('s')), "{line}");
        let failed = object.get("error").is_some();
        assert_eq!(failed, why == "one that fails", "{line}");

        let line = member.log.find("request stats");
        let object = parsed(&line);
        assert_eq!(object["response type"], format!("/etcdserverpb.KV/{method}"), "{why}: {line}");
        for key in
            ["start time", "time spent", "request count", "request size", "response count", "response size"]
        {
            assert!(object.get(key).is_some(), "{key}: {line}");
        }
        assert!(object["remote"].as_str().is_some_and(|remote| remote.starts_with("127.0.0.1:")), "{line}");
        assert!(!line.contains("vvv"), "no value is shown: {line}");
    }
    member.process.end("TERM");
}

#[test]
#[ignore = "slow"]
fn a_line_goes_to_every_output_and_a_full_file_is_put_aside() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("keelson.log");
    let outputs = format!("--log-outputs=stdout,stderr,{}", file.display());
    let more = [
        &outputs,
        "--enable-log-rotation",
        r#"--log-rotation-config-json={"maxsize":1,"maxbackups":1,"compress":true}"#,
        "--warning-apply-duration=1ns",
    ];
    let (client, args) = started(dir.path(), &more);
    let copy = dir.path().join("stdout");
    let stdout = std::fs::OpenOptions::new().create(true).append(true).open(&copy).expect("made");
    let (running, lines) = Running::ready(keelson(&args).stdout(Stdio::from(stdout)));
    let ready = lines.find("ready to serve client requests");
    for place in [&copy, &file] {
        // The outputs are written one after the other, so poll.
        let is_there =
            || std::fs::read_to_string(place).is_ok_and(|text| text.lines().any(|line| line == ready));
        let mut tries = (0..200).map(|_| std::thread::sleep(Duration::from_millis(50)));
        assert!(is_there() || tries.any(|()| is_there()), "nothing in {}", place.display());
    }
    // Each put is logged with its key, which adds up to more than 2 MB.
    with_client(client, async |mut kv| {
        let long = PutRequest { key: Bytes::from(vec![b'k'; 30_000]), ..PutRequest::default() };
        for _ in 0..80 {
            kv.put(long.clone()).await.expect("written");
        }
    });
    running.end("TERM");
    let mut aside: Vec<String> = std::fs::read_dir(dir.path())
        .expect("it is there")
        .map(|entry| entry.expect("readable").file_name().to_string_lossy().into_owned())
        .filter(|name| name.starts_with("keelson-"))
        .collect();
    aside.sort();
    assert!(
        !aside.is_empty() && aside.len() <= 3,
        "two were put aside, one or both may be tidied: {aside:?}"
    );
    assert!(
        std::fs::metadata(&file).expect("there").len() <= 1 << 20,
        "the file that is written is small again"
    );
}

#[test]
fn lines_for_people_have_columns() {
    let member = Single::start("--log-format=console --log-level=info");
    let line = member.log.find(READY);
    let columns: Vec<&str> = line.split('\t').collect();
    assert_eq!(
        (columns.len(), columns[1], columns[3]),
        (5, "info", "ready to serve client requests"),
        "{line}"
    );
    assert!(columns[4].starts_with(r#"{"name": "default", "#), "{line}");
    member.process.end("TERM");
}

#[test]
#[ignore = "slow"]
fn a_member_serves_and_stops_while_its_log_is_not_read() {
    let dir = tempfile::tempdir().expect("a directory");
    let (client, args) = started(dir.path(), &["--log-level=debug"]);
    let running = Running::spawn(&mut keelson(&args));
    let address = local(client);
    block_on(async {
        until(async || std::net::TcpStream::connect(address).is_ok()).await;
        until(async || page(address, "GET", "/readyz").await.status == 200).await;
        let mut kv = Connection::new(address).await.kv();
        until(async || {
            for _ in 0..100 {
                soon(kv.range(range(&"k".repeat(8192), ""))).await.expect("a read");
            }
            !page(address, "GET", "/metrics").await.text.contains("keelson_log_lines_dropped_total 0\n")
        })
        .await;
        soon(kv.put(put_request("k", "v"))).await.expect("a write");
        assert_eq!(page(address, "GET", "/livez").await.status, 200);
    });
    running.end("TERM");
}
