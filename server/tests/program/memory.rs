//! The memory of a real process, as docs/operate/capacity.md gives it.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::common::kv::put;
use crate::common::program::{Running, keelson, member, port};
use crate::common::{Connection, soon};

fn anonymous_mib(running: &Running) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", running.id())).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("Linux reports it");
    line.trim_end_matches("kB").trim().parse::<u64>().expect("a number").div_ceil(1024)
}

#[test]
fn an_empty_member_takes_little_memory() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = keelson(&member(dir.path(), port(), port()));
    // Each shard has a heap of its own.
    let (running, _log) = Running::ready(command.env("BENCH_KEELSON_SHARDS", "2"));
    assert!(anonymous_mib(&running) <= 12, "{} MiB", anonymous_mib(&running));
}

#[tokio::test]
async fn json_responses_that_clients_do_not_read_stay_within_the_budget() {
    let (dir, client) = (tempfile::tempdir().unwrap(), port());
    let mut command = keelson(&member(dir.path(), client, port()));
    let (running, _log) = Running::ready(command.arg("--answer-memory-bytes=8MiB"));
    let connection = Connection::new(([127, 0, 0, 1], client).into()).await;
    for n in 0..160 {
        soon(put(&connection, &format!("k/{n}"), vec![b'v'; 100_000])).await;
    }
    let (before, body) = (anonymous_mib(&running), r#"{"key":"ay8=","range_end":"azA="}"#);
    let start_list = |_| {
        let mut stream = TcpStream::connect(("127.0.0.1", client)).unwrap();
        write!(
            stream,
            "POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
        .unwrap();
        // The first rows show that the response has begun.
        stream.read_exact(&mut [0; 4096]).unwrap();
        stream
    };
    let _unread: Vec<_> = (0..10).map(start_list).collect();
    let grown = anonymous_mib(&running).saturating_sub(before);
    assert!(grown < 50, "{grown} MiB for ten responses of 20 MiB");
}
