//! A member that cannot follow the log sends its clients away, and keeps its probes.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::net::SocketAddr;
use std::time::Duration;

use server_base::protocol::pb::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::Code;
use tonic::body::Body;
use tower::Service as _;

use crate::common::hosts::Hosts;
use crate::common::kv::{open_watch, put, try_put, watch_of};
use crate::common::program::Running;
use crate::common::surroundings::SlowSyncs;
use crate::common::{Connection, page, soon, until};

/// Whether a client that waits for the server's SETTINGS, as gRPC's do, gets them.
async fn completes_handshake(address: SocketAddr) -> bool {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    soon(stream.read_u8()).await.is_ok()
}

async fn serves_metrics(connection: &Connection) -> bool {
    let request = http::Request::get("/metrics").body(Body::empty()).unwrap();
    soon(connection.clone().call(request)).await.is_ok_and(|response| response.status() == 200)
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_with_a_stalled_disk_sheds_its_clients_until_it_has_caught_up() {
    let (mut hosts, syncs) = (Hosts::new(""), SlowSyncs::new(Duration::ZERO));
    let [healthy, stalled] = [0, 2].map(|n| hosts.address(n));
    hosts.start_together(&[0, 1], 3, "");
    let (_follower, lines) = Running::ready(syncs.apply(&mut hosts.command(2, 3, "")));
    let (idle, watching) = (Connection::new(stalled).await, Connection::new(stalled).await);
    let mut watch = open_watch(&watching, watch_of("k", "")).await;
    drop(watching);
    let mut leases = Connection::new(stalled).await.lease();
    let id = soon(leases.lease_grant(LeaseGrantRequest { ttl: 600, id: 0 })).await.unwrap().into_inner().id;
    let (renew, renewals) = tokio::sync::mpsc::unbounded_channel();
    let renewals = tokio_stream::wrappers::UnboundedReceiverStream::new(renewals);
    let mut renewed = soon(leases.lease_keep_alive(renewals)).await.unwrap().into_inner();

    syncs.set_delay(Duration::from_secs(3600));
    soon(put(&healthy, "k", "")).await;
    assert_eq!(soon(watch.message()).await.unwrap_err().code(), Code::Unavailable);
    lines.find("shedding its clients");
    until(async || !serves_metrics(&idle).await).await;
    assert!(!completes_handshake(stalled).await);
    assert!(completes_handshake(healthy).await);
    renew.send(LeaseKeepAliveRequest { id }).unwrap();
    assert_eq!(soon(renewed.message()).await.unwrap().unwrap().ttl, 600, "an open keepalive needs no disk");

    assert_eq!(soon(page(stalled, "GET", "/livez")).await.status, 200);
    assert_eq!(soon(page(stalled, "GET", "/readyz")).await.status, 503);
    let eager = Connection::new(stalled).await;
    assert!(serves_metrics(&eager).await, "also over HTTP/2");
    eager.status().await;
    let rejected = soon(try_put(&eager, "k", "")).await.unwrap_err();
    assert!(rejected.message().contains("use another endpoint"), "{rejected}");
    until(async || !serves_metrics(&eager).await).await;

    syncs.set_delay(Duration::ZERO);
    lines.find("accepting clients again");
    assert!(completes_handshake(stalled).await);
    soon(put(&stalled, "k", "")).await;

    syncs.set_delay(Duration::from_secs(3600));
    soon(put(&healthy, "k", "")).await;
    lines.find("shedding its clients");
    (0..2).for_each(|n| hosts.kill(n));
    renew.send(LeaseKeepAliveRequest { id }).unwrap();
    assert_eq!(soon(renewed.message()).await.unwrap_err().code(), Code::Unavailable, "it cannot renew");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_keepalive_that_requires_a_leader_outlasts_the_stalled_disk_of_a_former_leader() {
    let (mut hosts, syncs) = (Hosts::new(""), [(); 3].map(|()| SlowSyncs::new(Duration::ZERO)));
    (0..3).for_each(|n| hosts.spawn_command(n, syncs[n].apply(&mut hosts.command(n, 3, ""))));
    hosts.until_serving(&[0, 1, 2]);
    let mut statuses = Vec::new();
    for n in 0..3 {
        statuses.push(hosts.connect(n).await.status().await);
    }
    let leader =
        statuses.iter().position(|status| status.header.unwrap().member_id == statuses[0].leader).unwrap();

    let mut leases = hosts.connect(leader).await.lease();
    let id = soon(leases.lease_grant(LeaseGrantRequest { ttl: 600, id: 0 })).await.unwrap().into_inner().id;
    let (renew, renewals) = tokio::sync::mpsc::unbounded_channel();
    let mut request = tonic::Request::new(tokio_stream::wrappers::UnboundedReceiverStream::new(renewals));
    // etcd's Go client always sets this.
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let mut renewed = soon(leases.lease_keep_alive(request)).await.unwrap().into_inner();

    syncs[leader].set_delay(Duration::from_secs(3600));
    let other = hosts.connect((leader + 1) % 3).await;
    until(async || soon(try_put(&other, "k", "")).await.is_ok()).await;
    // A stream that requires a leader ends after three election timeouts without one.
    let ended = tokio::time::timeout(Duration::from_secs(5), renewed.message()).await;
    assert!(ended.is_err(), "{ended:?}");
    renew.send(LeaseKeepAliveRequest { id }).unwrap();
    assert_eq!(soon(renewed.message()).await.unwrap().unwrap().ttl, 600);
}
