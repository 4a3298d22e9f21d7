//! A rolling restart that takes the leader last.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::common::hosts::Hosts;
use crate::common::{soon, until};

async fn leader_of(members: &Hosts) -> usize {
    let mut leader = None;
    until(async || {
        for n in 0..3 {
            let status = members.connect(n).await.status().await;
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                leader = Some(n);
            }
        }
        leader.is_some()
    })
    .await;
    leader.expect("a member leads")
}

/// A restarted follower has no connection for log entries to the leader, and opens one when it takes over.
#[tokio::test]
#[ignore = "slow"]
async fn a_stopping_leader_finishes_a_write_through_its_successor() {
    const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
    const BODY: &str = r#"{"key":"YQ=="}"#;
    let mut members = Hosts::with_topology("--election-timeout=3000").found(3);
    let leader = leader_of(&members).await;
    for follower in (0..3).filter(|n| *n != leader) {
        members.restart(follower, 3);
    }

    // The interim response shows that the request has begun.
    let mut stream = TcpStream::connect(members.address(leader)).await.unwrap();
    let head = format!(
        "POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: {}\r\n\r\n",
        BODY.len()
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut interim = [0; CONTINUE.len()];
    soon(stream.read_exact(&mut interim)).await.unwrap();
    assert_eq!(interim, CONTINUE);

    members.signal(leader, "TERM");
    members.logs(leader, "transferred leadership");
    stream.write_all(BODY.as_bytes()).await.unwrap();
    let mut response = String::new();
    soon(stream.read_to_string(&mut response)).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "the response was {response:?}");
}
