//! The admission policy: its replication, the fair queue of writes, shedding and rate limits.

use std::time::Duration;

use engine::disk::MemoryDisk;
use raft::auth::{AuthChange, Caller};
use raft::policy::{Class, Client, Policy};
use raft::{Error, Store};
use serde_json::json;
use tokio::task::JoinHandle;

use crate::harness::auth::{as_user, enable_auth};
use crate::harness::cluster::Cluster;
use crate::harness::{Server, config, policy, put, range};

const HEARTBEAT: &str = "/registry/leases/kube-node-lease/n1";

/// Spawns a put from client `host`. The task returns the revision.
fn send(store: &Store, host: u64, key: &str, value_bytes: usize) -> JoinHandle<raft::Result<i64>> {
    let store = store.clone().for_client(Client { host, connection: host });
    let request = put(key, &"x".repeat(value_bytes));
    tokio::spawn(async move { Ok(store.put(request).await?.revision) })
}

#[tokio::test(start_paused = true)]
async fn a_policy_is_replicated_and_survives_a_restart_of_all() {
    let mut cluster = Cluster::start(3).await;
    let follower = cluster.leader().await % 3 + 1;
    let wanted = json!({"weights": {"lists": 9}, "quotas": [{"prefix": "a/", "hard_keys": 1}]});
    cluster.server(follower).set_policy(wanted.clone()).await;
    let invalid = cluster.store(follower).set_policy(&policy(json!({"weights": {"bulk": 0}}))).await;
    assert!(matches!(invalid, Err(Error::InvalidPolicy(_))), "{invalid:?}");
    // The second restart follows a flush, so the policy is read from the stored state, not the log.
    for filler_bytes in [0, 300_000] {
        cluster.server(1).put("filler", &"x".repeat(filler_bytes)).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        for id in 1..=3 {
            cluster.kill(id).await;
            cluster.open(id).await;
        }
        for id in 1..=3 {
            cluster.joined(id).await;
            assert_eq!(*cluster.store(id).policy(), policy(wanted.clone()), "member {id}");
        }
    }
    cluster.leader().await;
    cluster.store(1).set_policy(&Policy::default()).await.expect("reset");
    assert_eq!(*cluster.store(1).policy(), Policy::default());
}

#[tokio::test(start_paused = true)]
async fn a_flood_is_shed_without_effect_while_heartbeats_and_other_clients_go_first() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    cluster.server(leader).set_policy(json!({"write_window_bytes": 65_536, "queue_bytes": 1 << 20})).await;
    for id in [leader, leader % 3 + 1] {
        let (server, store) = (cluster.server(id), cluster.store(id));
        let before = store.linearizable_barrier().await.expect("the policy has arrived");
        let keys: Vec<String> = (0..300).map(|n| format!("flood/{id}/{n}")).collect();
        let flood: Vec<_> = keys.iter().map(|key| send(store, 1, key, 10_000)).collect();
        let (heartbeat, modest) = (send(store, 1, HEARTBEAT, 500), send(store, 2, "modest", 10_000));

        let window = 7;
        let heartbeat = heartbeat.await.expect("no panic").expect("a heartbeat is served");
        assert!(heartbeat - before <= window + 1, "it was write {}", heartbeat - before);
        let modest = modest.await.expect("no panic").expect("another client is not shed");
        assert!(modest - before <= window + 4, "it was write {}", modest - before);

        let (mut shed, mut last) = (0, 0);
        for (key, sent) in keys.iter().zip(flood) {
            match sent.await.expect("no panic") {
                Ok(revision) => {
                    assert!(std::mem::replace(&mut last, revision) < revision, "{key} is out of order");
                }
                Err(error) => {
                    assert_eq!((error, server.get(key, 0).await), (Error::TooManyRequests, None), "{key}");
                    shed += 1;
                }
            }
        }
        assert!((150..=200).contains(&shed), "{shed} shed; the queue holds about 100");
        assert_eq!(store.revision(), before + 302 - shed);
        let stats = store.class_stats()[Class::Default as usize];
        assert_eq!((stats.shed, stats.waiting), (shed.cast_unsigned(), 0));
        assert_eq!(store.class_stats()[Class::System as usize].shed, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_within_the_bounds_is_served_whole_and_an_abandoned_write_is_not() {
    let server = Server::open(&MemoryDisk::new()).await;
    server.syncs.send_replace(false);
    let burst: Vec<_> = (0..500).map(|n| send(&server.store, 1, &format!("k{n}"), 10_000)).collect();
    let abandoned = send(&server.store, 1, "abandoned", 1);
    tokio::time::sleep(Duration::from_millis(100)).await;
    abandoned.abort();
    abandoned.await.expect_err("it was still waiting");
    server.syncs.send_replace(true);
    for sent in burst {
        sent.await.expect("no panic").expect("nothing is shed");
    }
    assert_eq!(server.put("after", "").await, 502);
}

#[tokio::test(start_paused = true)]
async fn a_rate_limit_covers_its_prefix_alone_and_never_the_policy() {
    let mut server = Server::open(&MemoryDisk::new()).await;
    server.store = server.store.asked_by(Caller::Nobody);
    server.set_policy(json!({"rate_limits": [{"prefix": "a/", "requests_per_second": 1, "burst": 3}]})).await;
    server.fill(["a/1"; 3], "").await;
    assert_eq!(server.store.put(put("a/2", "")).await.map(drop), Err(Error::TooManyRequests));
    let all = range("\0", "\0");
    assert_eq!(server.store.range(all).await.map(drop), Ok(()), "a wider list");
    let own = range("a/", "a0");
    assert_eq!(server.store.range(own).await.map(drop), Err(Error::TooManyRequests), "a list of the prefix");
    server.put("b", "").await;
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert_eq!(server.get("a/2", 0).await, None);
    assert_eq!(server.store.class_stats().iter().map(|stats| stats.rate_limited).sum::<u64>(), 2);

    server.set_policy(json!({"rate_limits": [{"prefix": "", "requests_per_second": 1}]})).await;
    server.put("b", "").await;
    assert_eq!(server.store.put(put("b", "")).await.map(drop), Err(Error::TooManyRequests));
    server.set_policy(json!({})).await;
    server.put("b", "").await;
}

#[tokio::test(start_paused = true)]
async fn denied_requests_leave_the_rate_limit_of_a_prefix_to_its_users() {
    let server = Server::open(&MemoryDisk::new()).await;
    server.set_policy(json!({"rate_limits": [{"prefix": "a/", "requests_per_second": 1}]})).await;
    let guest = AuthChange::AddUser { name: "guest".to_owned(), password: None };
    server.store.auth_change(guest).await.expect("added");
    enable_auth(&server.store).await;
    let put_as = async |name: &str| as_user(&server.store, name).put(put("a/1", "")).await.map(drop);
    for _ in 0..3 {
        assert_eq!(put_as("guest").await, Err(Error::PermissionDenied));
    }
    assert_eq!(put_as("root").await, Ok(()));
    assert_eq!(put_as("root").await, Err(Error::TooManyRequests));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_burst_of_large_writes_waits_for_a_slow_disk() {
    const SYNC: Duration = Duration::from_millis(400);
    for (stored, count, bytes, syncs, why) in [
        (json!({}), 150, 900_000, 1..35, "the window grows"),
        (
            json!({"write_window_bytes": 65_536, "queue_bytes": 2 << 20}),
            30,
            65_536,
            30..64,
            "a stored policy keeps its window",
        ),
    ] {
        let server = Server::open_with(&MemoryDisk::new(), engine::Options::default(), config()).await;
        server.set_policy(stored).await;
        server.put("the disk was fast", "").await;
        server.syncs.send_replace(false);
        let burst: Vec<_> = (0..count).map(|n| send(&server.store, 1, &format!("k{n}"), bytes)).collect();
        let mut taken = 0;
        while !burst.iter().all(JoinHandle::is_finished) {
            // Thirty of these syncs outlast the request timeout.
            tokio::time::sleep(SYNC).await;
            server.sync_once();
            taken += 1;
        }
        for sent in burst {
            sent.await.expect("no panic").expect(why);
        }
        assert!(syncs.contains(&taken), "{why}: {taken} syncs");
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_fills_the_memory_budget_keeps_its_heartbeats() {
    let server = Server::open(&MemoryDisk::new()).await;
    let client = raft::policy::Client { host: 1, connection: 1 };
    let store = server.store.clone().for_client(client);
    store.limit_request_memory(8 << 20);
    let [burst, small] = [(); 2].map(|()| store.charge_request(client).unwrap());
    burst.add(7 << 20).unwrap();
    small.add(9_000).unwrap();
    assert_eq!(store.put(put("/registry/events/e", "")).await.unwrap_err(), raft::Error::TooManyRequests);
    assert_eq!(store.take_urgency(), raft::Urgency::None);
    store.put(put("/registry/leases/kube-node-lease/n", "")).await.unwrap();
    assert_eq!(store.take_urgency(), raft::Urgency::Heartbeat);
    assert_eq!(Vec::from_iter(store.class_stats().iter().map(|stats| stats.memory_limited)), [0, 0, 1, 0, 0]);
}

const TENANTS_HEARTBEAT: &str = "/a/leases/kube-node-lease/n1";

#[tokio::test(start_paused = true)]
async fn stored_rules_replace_the_default_ones() {
    let server = Server::open(&MemoryDisk::new()).await;
    let class = || {
        let keys = [(TENANTS_HEARTBEAT.as_bytes(), &b""[..])];
        server.store.policy().classify(raft::policy::Method::Write, &keys, None).0
    };
    assert_eq!(class(), Class::System);
    server.set_policy(json!({"rules": []})).await;
    assert_eq!(class(), Class::Default);
    server.set_policy(json!({"rules": [{"class": "system", "kubernetes": "heartbeats"}]})).await;
    assert_eq!(class(), Class::System);
}

#[tokio::test(start_paused = true)]
async fn a_tenants_flood_of_heartbeats_starves_no_other_tenant_and_stays_within_its_quota() {
    let server = Server::open(&MemoryDisk::new()).await;
    server
        .set_policy(json!({"write_window_bytes": 65_536, "quotas": [{"prefix": "/a/", "hard_keys": 250}]}))
        .await;
    let (store, before) = (&server.store, server.store.revision());
    let flood: Vec<_> =
        (0..300).map(|n| send(store, 1, &format!("{TENANTS_HEARTBEAT}-{n}"), 6_000)).collect();
    let others =
        [send(store, 2, "/b/leases/kube-node-lease/n1", 500), send(store, 2, "/b/pods/shop/web", 6_000)];
    for other in others {
        let position = other.await.unwrap().unwrap() - before;
        assert!(position <= 24, "the two windows hold 17 writes, but it was write {position}");
    }
    let mut rejected = 0;
    for sent in flood {
        rejected += u32::from(sent.await.unwrap() == Err(Error::NoSpace));
    }
    assert_eq!((rejected, store.class_stats()[Class::System as usize].served), (50, 301));
}
