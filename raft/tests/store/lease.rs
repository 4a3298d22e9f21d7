//! Leases of one member.

use std::time::Duration;

use engine::disk::MemoryDisk;
use futures_util::future::join_all;
use raft::Error;
use raft::auth::Access;
use raft::request::{LeaseGrant, Put};

use crate::harness::auth::{add_user, as_user, enable_auth};
use crate::harness::cluster::Cluster;
use crate::harness::{Server, events, next, put, watch, watching};

#[tokio::test(start_paused = true)]
async fn an_expired_lease_takes_its_keys_in_one_revision() {
    let server = Server::open(&MemoryDisk::new()).await;
    let id = server.grant(0, 5).await;
    assert!(id > 0);
    server.attach(["b", "a", "c"], "v", id).await;
    server.put("c", "detached").await;
    let mut stream = watching(&server.store, watch("a", "z", 0)).await;
    tokio::time::sleep(Duration::from_millis(4_900)).await;
    assert!(server.get("a", 0).await.is_some(), "not before its time");
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(events(&next(&mut stream).await), ["del a@6", "del b@6"], "in key order, one revision");
    assert!(server.get("c", 0).await.is_some(), "a put without the lease detached it");
    assert_eq!(server.store.lease_time_to_live(id, true).await.expect("ttl").answer.ttl_seconds, -1);
}

#[tokio::test(start_paused = true)]
async fn leases_that_end_together_do_not_all_go_at_once() {
    let server = Server::open(&MemoryDisk::new()).await;
    for lease in 1..=20 {
        server.grant(lease, 5).await;
        server.attach(["a", "b", "c"].map(|key| format!("{key}{lease}")), "v", lease).await;
    }
    let before = server.store.status();
    tokio::time::sleep(Duration::from_secs(6)).await;
    let after = server.store.status();
    assert_eq!(after.revision, before.revision + 20, "each in a revision of its own");
    let entries = after.raft_applied_index - before.raft_applied_index;
    assert!(entries >= 10, "{entries} entries for 60 keys, where 4 are a part");
}

#[tokio::test(start_paused = true)]
async fn a_lease_holds_its_own_keys_whatever_its_number() {
    let server = Server::open(&MemoryDisk::new()).await;
    let held = [(1, "a"), (i64::MAX, "b"), (i64::MIN, "c"), (-2, "d"), (-1, "e")];
    for (id, key) in held {
        server.grant(id, 100).await;
        server.attach([key], "v", id).await;
    }
    for (n, (id, key)) in held.into_iter().enumerate() {
        let status = server.store.lease_time_to_live(id, true).await.expect("ttl").answer;
        assert_eq!(status.keys, [crate::harness::bytes(key)], "lease {id}");
        server.store.lease_revoke(id).await.expect("revoke");
        for (other, (_, key)) in held.into_iter().enumerate() {
            assert_eq!(server.get(key, 0).await.is_some(), other > n, "{key} after lease {id} is revoked");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_kept_alive_lives() {
    let server = Server::open(&MemoryDisk::new()).await;
    let id = server.grant(77, 3).await;
    server.attach(["a"], "v", id).await;
    for _ in 0..5 {
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(server.store.lease_keep_alive(77).await.expect("renew").answer, 3);
    }
    assert!(server.get("a", 0).await.is_some());
    let status = server.store.lease_time_to_live(77, true).await.expect("ttl").answer;
    assert_eq!((status.granted_ttl_seconds, status.keys.len()), (3, 1));
    assert_eq!(server.store.lease_keep_alive(78).await.expect("renew").answer, 0, "no such lease");
}

#[tokio::test(start_paused = true)]
async fn grants_and_revocations_follow_etcd() {
    let server = Server::open(&MemoryDisk::new()).await;
    let grant = |id, ttl_seconds| server.store.lease_grant(LeaseGrant { id, ttl_seconds });
    assert_eq!(
        grant(5, -10).await.expect("grant").answer.ttl_seconds,
        2,
        "raised to one and a half elections"
    );
    assert_eq!(grant(5, 10).await, Err(Error::LeaseExists));
    assert_eq!(grant(-5, 10).await.expect("negative ids are ids").answer.id, -5);
    assert_eq!(grant(6, 9_000_000_001).await, Err(Error::LeaseTtlTooLarge));
    assert_eq!(grant(7, 9_000_000_000).await.expect("the longest").answer.ttl_seconds, 9_000_000_000);
    assert_eq!(server.store.leases().await.expect("leases").answer, [5, -5, 7], "soonest first");
    assert_eq!(server.store.lease_revoke(404).await, Err(Error::LeaseNotFound));
    assert_eq!(server.store.lease_revoke(-5).await.expect("revoke").revision, 1, "no keys, no revision");
    server.attach(["a", "b"], "v", 7).await;
    assert_eq!(server.store.lease_revoke(7).await.expect("revoke").revision, 4);
    assert_eq!(server.get("a", 0).await, None);
    let gone = server.store.put(Put { lease: 7, ..put("c", "v") }).await;
    assert_eq!(gone.expect_err("the lease is gone"), Error::LeaseNotFound);
}

#[tokio::test(start_paused = true)]
async fn deadlines_survive_a_restart() {
    let disk = MemoryDisk::new();
    let server = Server::open(&disk).await;
    let id = server.grant(1, 30).await;
    server.attach(["a"], "v", id).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    server.put("tick", "carries lease time").await;
    server.kill().await;
    tokio::time::sleep(Duration::from_secs(100)).await;
    let server = Server::open(&disk).await;
    let left = server.store.lease_time_to_live(id, false).await.expect("ttl").answer.ttl_seconds;
    assert!((9..=10).contains(&left), "lease time stood still while the member was down: {left} s left");
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert_eq!(server.get("a", 0).await, None, "the deadline was kept");
}

#[tokio::test(start_paused = true)]
async fn a_crash_loses_a_second_of_lease_time_at_most() {
    let disk = MemoryDisk::new();
    let mut server = Server::open(&disk).await;
    server.grant(1, 9).await;
    server.grant(2, 60).await;
    for _ in 0..4 {
        tokio::time::sleep(Duration::from_secs(4)).await;
        server.kill().await;
        server = Server::open(&disk).await;
    }
    let left = async |id| server.store.lease_time_to_live(id, false).await.expect("ttl").answer.ttl_seconds;
    let (first, second) = (left(1).await, left(2).await);
    assert_eq!(first, -1, "16 seconds are more than nine");
    assert!((44..=48).contains(&second), "{second} of 60 s left after 16, of which 4 may be lost");
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_revocations_shares_log_entries() {
    let cluster = Cluster::start(1).await;
    let (server, store) = (cluster.server(1), cluster.store(1));
    join_all((1..=40).map(async |lease| {
        server.grant(lease, 600).await;
        store.put(Put { lease, ..put(&format!("a{lease}"), "") }).await.unwrap();
    }))
    .await;
    let (index, revision) = (store.applied_index(), store.revision());
    // A key changes its lease in the same turn.
    let moved = store.put(Put { lease: 40, ..put("a20", "") });
    let (moved, revoked) =
        tokio::join!(biased; moved, join_all((1..=39).map(|lease| store.lease_revoke(lease))));
    assert!(moved.is_ok() && revoked.iter().all(Result::is_ok));
    assert_eq!((store.revision() - revision, server.get("a20", 0).await.unwrap().lease), (39, 40));
    assert!(store.applied_index() - index <= 3, "{} entries", store.applied_index() - index);
}

#[tokio::test(start_paused = true)]
async fn a_lease_expires_while_a_write_is_always_waiting() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let server = cluster.server(leader);
    server.attach(["lock"], "v", server.grant(0, 2).await).await;
    cluster.network.delay(leader, Duration::from_millis(25));
    let write = async |number: u64| {
        tokio::time::sleep(Duration::from_millis(10 * number)).await;
        server.put("busy", "v").await
    };
    let count = async {
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        server.store.lease_count()
    };
    assert_eq!(tokio::join!(join_all((0..300).map(write)), count).1, 0);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_counts_from_its_arrival_even_if_its_client_gives_up() {
    let server = Server::open(&MemoryDisk::new()).await;
    let (renewed, _orphan) = (server.grant(1, 30).await, server.grant(2, 30).await);
    tokio::time::sleep(Duration::from_millis(29_500)).await;
    server.syncs.send_replace(false);
    let patience = Duration::from_millis(50);
    for _ in 0..3 {
        tokio::time::timeout(patience, server.put("fills the pipeline", "")).await.unwrap_err();
    }
    tokio::time::timeout(patience, server.store.lease_keep_alive(renewed)).await.unwrap_err();
    tokio::time::sleep(Duration::from_secs(10)).await;
    server.syncs.send_replace(true);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(server.store.leases().await.unwrap().answer, [renewed]);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_needs_permission_for_each_key_in_many_ranges() {
    let server = Server::open(&MemoryDisk::new()).await;
    let bounds = Vec::from_iter((0..50).map(|n| (format!("{n:02}/"), format!("{n:02}0"))));
    add_user(
        &server.store,
        "u",
        &Vec::from_iter(bounds.iter().map(|(key, end)| (Access::Write, &**key, &**end))),
    )
    .await;
    let id = server.grant(0, 3600).await;
    server.attach((0..50).flat_map(|n| (0..=n % 3).map(move |key| format!("{n:02}/{key}"))), "v", id).await;
    enable_auth(&server.store).await;
    let (root, user) = (as_user(&server.store, "root"), as_user(&server.store, "u"));
    for (_, forbidden) in &bounds {
        assert_eq!(user.lease_keep_alive(id).await.map(|at| at.answer), Ok(3600));
        root.put(Put { lease: id, ..put(forbidden, "v") }).await.expect("attached");
        assert_eq!(user.lease_keep_alive(id).await.err(), Some(Error::PermissionDenied), "{forbidden}");
        root.put(put(forbidden, "v")).await.expect("detached");
    }
}
