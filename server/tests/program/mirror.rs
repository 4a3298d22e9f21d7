//! `keelson mirror` between running clusters. Two new clusters are copies of each other.

#![allow(clippy::disallowed_methods, reason = "tests the real binary in real time")]

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use server_base::client::Client;
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::protocol::pb::etcdserverpb::request_op::Request;
use server_base::protocol::pb::mvccpb::KeyValue;
use tokio::net::TcpStream;

use crate::common::hosts::Hosts;
use crate::common::kv::{deletion, op, put, put_leased, put_op, put_request, range, txn_of};
use crate::common::program::{Lines, Running, keelson, port};
use crate::common::scrape::metric;
use crate::common::surroundings::Proxy;
use crate::common::topology::{Topology, topology};
use crate::common::{connect, local, within};

mod accounts;
mod forks;
mod safety;

const DEADLINE: Duration = Duration::from_secs(90);

struct Mirror {
    process: Running,
    lines: Lines,
    metrics: SocketAddr,
}

impl Mirror {
    /// Starts a mirror, and waits until it has caught up.
    fn start(source: &[SocketAddr], target: &[SocketAddr]) -> Mirror {
        let mirror = Mirror::begin(source, target, &[]);
        mirror.lines.find("caught up");
        mirror
    }

    /// As [`Mirror::start`], between two single members.
    fn between(source: &Hosts, target: &Hosts) -> Mirror {
        Mirror::start(&[source.address(0)], &[target.address(0)])
    }

    fn begin(source: &[SocketAddr], target: &[SocketAddr], flags: &[String]) -> Mirror {
        let list =
            |addresses: &[SocketAddr]| Vec::from_iter(addresses.iter().map(ToString::to_string)).join(",");
        let metrics = local(port());
        let (process, lines) = Running::begin(
            keelson(&[
                "mirror".to_owned(),
                format!("--endpoints={}", list(source)),
                format!("--to={}", list(target)),
                format!("--listen-metrics={metrics}"),
            ])
            .args(flags),
        );
        Mirror { process, lines, metrics }
    }

    async fn metric(&self, series: &str) -> f64 {
        metric(self.metrics, &format!("keelson_mirror_{series}")).await
    }

    async fn reaches(&self, revision: i64) {
        until(async || self.metric("target_revision").await >= revision as f64).await;
    }

    /// Writes to the target until the mirror has exited for that reason.
    async fn exits_under_writes(self, target: &Client) {
        until(async || {
            put(target, "stray", "v").await;
            TcpStream::connect(self.metrics).await.is_err()
        })
        .await;
        let error = self.lines.find("another client writes to the target");
        assert!(error.contains("If clients have switched to the target, disable the mirror"), "{error}");
    }

    /// Checks that the mirror exits with 1, and that its error contains `cause`.
    fn fails(self, cause: &str) {
        let lines = self.lines.rest();
        let is_the_error = |line: &String| line.starts_with("keelson:") && line.contains(cause);
        assert!(lines.iter().any(is_the_error), "{cause}: {lines:#?}");
        assert_eq!(self.process.exit_code(), Some(1));
    }

    fn cut_over(self) {
        self.process.signal("USR1");
        let lines = self.lines.rest();
        assert!(!lines.iter().any(|line| line.starts_with("keelson:")), "{lines:#?}");
    }
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    within(DEADLINE, async || holds().await.then_some(()).ok_or("the condition does not hold")).await;
}

async fn grant(client: &Client, id: i64, ttl: i64) {
    client.lease().lease_grant(pb::LeaseGrantRequest { id, ttl }).await.expect("granted");
}

/// Grants a lease with the key `lock`, and keeps it alive for as long as the member runs.
async fn hold_lock(client: &Client, id: i64, ttl: i64) {
    grant(client, id, ttl).await;
    put_leased(client, "lock", "v", id).await;
    let renewals = stream::repeat(pb::LeaseKeepAliveRequest { id }).then(async |renewal| {
        tokio::time::sleep(Duration::from_millis(200)).await;
        renewal
    });
    let responses = client.lease().lease_keep_alive(renewals).await.expect("renewed").into_inner();
    tokio::spawn(responses.count());
}

/// The revision, all keys, and the IDs of all leases.
async fn content(address: SocketAddr) -> (i64, Vec<KeyValue>, Vec<i64>) {
    let client = connect(address).await;
    let keys = client.kv().range(range("\0", "\0")).await.expect("read").into_inner();
    let leases =
        client.lease().lease_leases(pb::LeaseLeasesRequest {}).await.expect("listed").into_inner().leases;
    let mut leases = Vec::from_iter(leases.iter().map(|lease| lease.id));
    leases.sort_unstable();
    (keys.header.expect("a header").revision, keys.kvs, leases)
}

#[tokio::test]
#[ignore = "slow"]
async fn the_mirror_outlasts_the_restart_of_each_member() {
    let mut clusters = [Hosts::with_topology("").found(3), Hosts::with_topology("").found(3)];
    let [source, target] = [0, 1].map(|side| [0, 1, 2].map(|n| clusters[side].address(n)));
    let mirror = Mirror::start(&source, &target);
    grant(&connect(source[0]).await, 7, 600).await;
    for (side, n) in [(0, 0), (1, 0), (0, 1), (1, 1), (0, 2), (1, 2)] {
        let client = connect(source[(n + 1) % 3]).await;
        // The member stops while these puts are on their way to the target.
        stream::iter(0..50)
            .for_each_concurrent(None, async |key| _ = put_leased(&client, format!("k{key}"), "v", 7).await)
            .await;
        clusters[side].restart(n, 3);
        mirror.reaches(connect(source[n]).await.revision().await.expect("a revision")).await;
    }
    for cluster in ["source", "target"] {
        assert!(mirror.metric(&format!("errors_total{{cluster=\"{cluster}\"}}")).await > 0.0, "{cluster}");
    }
    mirror.lines.find("request failed; retrying");
    mirror.cut_over();
    assert_eq!(content(target[0]).await, content(source[0]).await);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_burst_and_many_leases_starve_neither_writes_nor_a_short_lease() {
    const ROUND_TRIP: Duration = Duration::from_millis(20);
    // With groups, a guard on another group's key makes a cross-group transaction. Those commit one at a
    // time, so a smaller burst makes a longer backlog.
    let puts = if topology() == Topology::Groups { 1000 } else { 4000 };
    let (source, target) = (Hosts::with_topology("").found(1), Hosts::with_topology("").found(1));
    let (client, standby) = (connect(source.address(0)).await, connect(target.address(0)).await);
    for client in [&client, &standby] {
        stream::iter(100..5100).for_each_concurrent(256, |id| grant(client, id, 3600)).await;
    }
    let link = Proxy::to(target.address(0).port());
    link.set_latency(ROUND_TRIP / 2);
    let mirror = Mirror::start(&[source.address(0)], &[link.address()]);
    hold_lock(&client, 7, 8).await;
    stream::iter(0..puts)
        .for_each_concurrent(256, async |n| _ = put(&client, format!("k{}", n % 999), "v").await)
        .await;
    mirror.reaches(client.revision().await.expect("a revision")).await;
    mirror.cut_over();
    assert_eq!(content(target.address(0)).await, content(source.address(0)).await);
}

#[tokio::test]
#[ignore = "slow"]
async fn many_revisions_share_a_round_trip() {
    const PUTS: u32 = 400;
    // The round trip is so long that a busy host does not matter.
    const ROUND_TRIP: Duration = Duration::from_millis(500);
    let (source, target) = (Hosts::with_topology("").found(1), Hosts::with_topology("").found(1));
    let (client, link) = (connect(source.address(0)).await, Proxy::to(target.address(0).port()));
    let mirror = Mirror::start(&[source.address(0)], &[link.address()]);
    link.set_latency(ROUND_TRIP / 2);
    let started = Instant::now();
    stream::iter(0..PUTS)
        .for_each_concurrent(64, async |n| _ = put(&client, format!("k{}", n % 9), "v").await)
        .await;
    mirror.reaches(client.revision().await.expect("a revision")).await;
    assert!(started.elapsed() < ROUND_TRIP * PUTS / 5, "{:?}", started.elapsed());
}

#[tokio::test]
#[ignore = "slow"]
async fn a_write_whose_response_is_lost_is_applied_once() {
    let (source, target) = (Hosts::with_topology("").found(1), Hosts::with_topology("").found(1));
    let (client, standby) = (connect(source.address(0)).await, connect(target.address(0)).await);
    let link = Proxy::to(target.address(0).port());
    let mirror = Mirror::start(&[source.address(0)], &[link.address(), target.address(0)]);
    link.set_latency(Duration::from_secs(2));
    let revision = put(&client, "k", "v").await;
    until(async || standby.revision().await.expect("a revision") == revision).await;
    drop(link);
    mirror.reaches(put(&client, "k", "v").await).await;
    mirror.cut_over();
    assert_eq!(content(target.address(0)).await, content(source.address(0)).await);
}

#[tokio::test]
#[ignore = "slow"]
async fn revisions_at_the_limits_of_a_request_are_mirrored() {
    let flags = "--max-request-bytes=100000";
    let (source, target) = (Hosts::with_topology(flags).found(1), Hosts::with_topology(flags).found(1));
    let (mirror, client) = (Mirror::between(&source, &target), connect(source.address(0)).await);
    let (key, mut len) = ("long".repeat(20), 100_000);
    while client.kv().put(put_request(&key, "v".repeat(len))).await.is_err() {
        len -= 10;
    }
    stream::iter(0..400)
        .for_each_concurrent(None, async |n| _ = put(&client, format!("k{n:03}"), "v").await)
        .await;
    let delete = |key, end| op(Request::RequestDeleteRange(deletion(key, end)));
    // The first two operations delete adjacent keys, and the put falls between them.
    let ops = [delete("k000", "k099x"), delete("k100", "k150"), delete("k200", "k399"), put_op("k099y", "v")];
    client.kv().txn(txn_of(ops)).await.expect("committed");
    mirror.cut_over();
    assert_eq!(content(target.address(0)).await, content(source.address(0)).await);
}

#[tokio::test]
#[ignore = "slow"]
async fn the_write_of_another_client_ends_an_idle_mirror() {
    let (source, target) = (Hosts::with_topology("").found(1), Hosts::with_topology("").found(1));
    let mirror = Mirror::between(&source, &target);
    put(&connect(target.address(0)).await, "stray", "v").await;
    mirror.lines.find("another client writes to the target");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_standby_keeps_its_leases_after_the_source_is_lost_until_it_is_promoted() {
    const TTL: i64 = 5;
    let (source, target) = (Hosts::with_topology("").found(1), Hosts::with_topology("").found(1));
    let (mirror, client) = (Mirror::between(&source, &target), connect(source.address(0)).await);
    hold_lock(&client, 7, TTL).await;
    let revision = put(&client, "k", "v").await;
    mirror.reaches(revision).await;
    let before = content(source.address(0)).await;
    source.signal(0, "KILL");
    until(async || mirror.metric("lag_seconds").await > 2.0 * TTL as f64).await;
    mirror.lines.find("the target is behind");
    assert_eq!(content(target.address(0)).await, before);

    mirror.process.end("TERM");
    mirror.lines.find(&format!("with the target at revision {revision}"));
    let standby = connect(target.address(0)).await;
    assert!(put(&standby, "promoted", "v").await > revision);
    until(async || content(target.address(0)).await.1.iter().all(|pair| pair.key != "lock")).await;
}
