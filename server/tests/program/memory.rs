//! The memory of a real process, as docs/operate/capacity.md gives it.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::common::kv::put;
use crate::common::program::Running;
use crate::common::single::Single;
use crate::common::soon;

fn anonymous_mib(running: &Running) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", running.id())).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("Linux reports it");
    line.trim_end_matches("kB").trim().parse::<u64>().expect("a number").div_ceil(1024)
}

#[test]
fn an_empty_member_takes_little_memory() {
    // Each shard has a heap of its own.
    let member = Single::start_with(|command| _ = command.env("BENCH_KEELSON_SHARDS", "2"));
    assert!(anonymous_mib(&member.process) <= 12, "{} MiB", anonymous_mib(&member.process));
}

#[tokio::test]
#[ignore = "slow"]
async fn json_responses_that_clients_do_not_read_stay_within_the_budget() {
    let member = Single::start("--answer-memory-bytes=8MiB");
    let connection = member.connect().await;
    for n in 0..160 {
        soon(put(&connection, &format!("k/{n}"), vec![b'v'; 100_000])).await;
    }
    let (before, body) = (anonymous_mib(&member.process), r#"{"key":"ay8=","range_end":"azA="}"#);
    let start_list = |_| {
        let mut stream = TcpStream::connect(member.address).unwrap();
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
    let grown = anonymous_mib(&member.process).saturating_sub(before);
    assert!(grown < 50, "{grown} MiB for ten responses of 20 MiB");
}
