//! Several raft groups under one order of revisions.

use std::time::Duration;

use engine::disk::MemoryDisk;
use raft::auth::{Access, AuthChange};
use raft::request::{CompareResult, CompareTarget, Put, Range, RangeChange, TxnOp, TxnOpAnswer};
use raft::{Division, Error, MemberRules};
use tokio::time::Instant;

use crate::harness::auth::{add_user, as_user, enable_auth};
use crate::harness::cluster::Cluster;
use crate::harness::division::{open_divided, owners, settled, started, to, told, watch_all};
use crate::harness::{Server, bytes, compare, config, delete, events, put, puts, range, small, txn};

#[tokio::test(start_paused = true)]
async fn writes_of_all_groups_take_one_dense_row_of_revisions() {
    let disk = MemoryDisk::new();
    let server = open_divided(&disk).await;
    let mut watching = watch_all(&server, 0);
    let mut want = Vec::new();
    for (revision, key) in (2..).zip(["a", "b", "c", "d", "b", "c1", "b1", "b"]) {
        assert_eq!(server.put(key, "x").await, revision, "{key}");
        want.push(format!("put {key}=x@{revision}"));
    }
    assert_eq!(server.delete("b").await, 10);
    assert_eq!(server.delete("b").await, 10, "what deletes nothing takes no revision");
    want.push("del b@10".to_owned());
    assert_eq!(told(&mut watching, want.len()).await, want);
    let b = server.get("b", 9).await.expect("it was there");
    assert_eq!((b.create_revision, b.mod_revision, b.version), (3, 9, 3));
    assert_eq!(server.get("b", 0).await, None);
    server.kill().await;

    let server = open_divided(&disk).await;
    assert_eq!(server.put("c", "y").await, 11, "after a restart");
    want.push("put c=y@11".to_owned());
    assert_eq!(told(&mut watch_all(&server, 2), want.len()).await, want, "the past is read from all logs");
}

#[tokio::test(start_paused = true)]
async fn a_transaction_over_several_groups_is_one_revision() {
    let server = open_divided(&MemoryDisk::new()).await;
    server.fill(["a", "b", "c"], "1").await;
    let puts =
        |value| ["a", "b", "c"].map(|key| TxnOp::Put(Put { prev_kv: true, ..put(key, value) })).to_vec();
    let version = |key, version| compare(key, CompareResult::Equal, CompareTarget::Version(version));
    let request = txn(vec![version("b", 1), version("c", 1)], puts("2"), Vec::new());
    let answer = server.store.txn(request.clone()).await.expect("it runs");
    assert_eq!((answer.revision, answer.answer.succeeded), (5, true));
    for key in ["a", "b", "c"] {
        let pair = server.get(key, 0).await.expect("written");
        assert_eq!((pair.mod_revision, pair.version, &pair.value[..]), (5, 2, &b"2"[..]), "{key}");
        assert_eq!(&server.get(key, 4).await.expect("as before").value[..], b"1");
    }
    let answer = server.store.txn(request).await.expect("it runs");
    assert_eq!((answer.revision, answer.answer.succeeded), (5, false), "now it changes nothing");
    // The transactions have released their locks.
    assert_eq!(server.put("b", "3").await, 6);
    assert_eq!(server.store.delete_range(delete("a", "z")).await.expect("deleted").answer.deleted, 3);
    assert_eq!(server.put("c", "4").await, 8);
}

#[tokio::test(start_paused = true)]
async fn an_answer_of_another_group_has_the_revision_that_it_got() {
    let server = open_divided(&MemoryDisk::new()).await;
    server.put("b", "1").await;
    let get = TxnOp::Range(range("b", ""));
    let ops = vec![get.clone(), TxnOp::Put(put("b", "2")), TxnOp::Put(put("b1", "2")), get];
    let answer = server.store.txn(txn(Vec::new(), ops, Vec::new())).await.expect("it runs");
    assert_eq!((answer.revision, &answer.answer.revisions[..]), (3, &[2, 3, 3, 3][..]));
    let read = |answer: &TxnOpAnswer| {
        let TxnOpAnswer::Range(range) = answer else { panic!("it was a read: {answer:?}") };
        (range.kvs[0].mod_revision, range.kvs[0].version)
    };
    assert_eq!(read(&answer.answer.answers[0]), (2, 1));
    assert_eq!(read(&answer.answer.answers[3]), (3, 2));
}

#[tokio::test(start_paused = true)]
async fn a_lease_holds_keys_of_all_groups() {
    let server = open_divided(&MemoryDisk::new()).await;
    let lease = server.grant(7, 60).await;
    for (revision, key) in (2..).zip(["a", "b", "c"]) {
        let attached = Put { lease, ..put(key, "x") };
        assert_eq!(server.store.put(attached).await.expect("attached").revision, revision);
    }
    assert_eq!(server.put("b", "no lease any more").await, 5);
    let status = server.store.lease_time_to_live(lease, true).await.expect("it lives").answer;
    assert_eq!(status.keys, [bytes("a"), bytes("c")]);
    assert_eq!(server.store.lease_revoke(lease).await.expect("it ends").revision, 6, "all at once");
    assert_eq!((server.get("a", 0).await, server.get("c", 0).await), (None, None));
    assert!(server.get("b", 0).await.is_some());
    let short = server.grant(8, 1).await;
    server.store.put(Put { lease: short, ..put("c", "x") }).await.expect("attached");
    let mut watching = watch_all(&server, 7);
    assert_eq!(told(&mut watching, 1).await, ["put c=x@7"]);
    let ended = tokio::time::timeout(Duration::from_secs(5), watching.next()).await;
    assert_eq!(events(&ended.expect("it expires").expect("history")), ["del c@8"]);
}

/// In these tests, a deletion is split into parts of four keys.
#[tokio::test(start_paused = true)]
async fn a_large_deletion_over_several_groups_takes_one_revision() {
    let disk = MemoryDisk::new();
    let server = open_divided(&disk).await;
    let keys: Vec<String> =
        ["a", "b", "c"].iter().flat_map(|of| (0..9).map(move |n| format!("{of}{n}"))).collect();
    let lease = server.grant(7, 60).await;
    for key in &keys {
        let attached = if key.ends_with('8') { 0 } else { lease };
        server.store.put(Put { lease: attached, ..put(key, "x") }).await.expect("written");
    }
    let mut watching = watch_all(&server, 0);
    let others = async {
        for _ in 0..20 {
            server.put("c8", "y").await;
            server.put("d", "y").await;
        }
    };
    let deleted = async {
        let deleted = server.store.delete_range(delete("a", "c")).await.expect("deleted");
        assert_eq!(deleted.answer.deleted, 18);
        deleted.revision
    };
    let (revision, ()) = futures_util::future::join(deleted, others).await;
    let ended = server.store.lease_revoke(lease).await.expect("it ends").revision;
    assert_eq!(ended, 28 + 40 + 2, "one for each write, each deletion");
    let mut want: Vec<String> = keys[..18].iter().map(|key| format!("del {key}@{revision}")).collect();
    want.extend(keys[18..26].iter().map(|key| format!("del {key}@{ended}")));
    let deletions =
        |told: Vec<String>| told.into_iter().filter(|event| event.starts_with("del")).collect::<Vec<_>>();
    assert_eq!(deletions(told(&mut watching, 66).await), want);
    assert!(server.get("a1", revision - 1).await.is_some() && server.get("a1", revision).await.is_none());
    assert_eq!(server.put("b1", "z").await, ended + 1, "nothing is locked any more");
    server.kill().await;

    let server = open_divided(&disk).await;
    assert_eq!(deletions(told(&mut watch_all(&server, 29), 66).await), want, "as history");
    assert!(server.get("b8", 0).await.is_none() && server.get("c8", 0).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn members_of_a_cluster_agree_on_the_order_of_all_groups() {
    let cluster = started().await;
    let writes = (1..=3).map(|id| {
        let server = cluster.server(id);
        async move {
            for round in 0..20 {
                for key in ["a", "b", "c"] {
                    server.put(&format!("{key}{id}"), &round.to_string()).await;
                }
                server.store.txn(puts(["b", "c"], "both")).await.expect("it runs");
            }
        }
    });
    futures_util::future::join_all(writes).await;
    let last = 1 + 3 * 20 * 4;
    let mut seen = Vec::new();
    for id in 1..=3 {
        assert_eq!(cluster.store(id).linearizable_barrier().await, Ok(last), "dense at member {id}");
        seen.push(told(&mut watch_all(cluster.server(id), 2), 3 * 20 * 5).await);
    }
    assert!(seen.iter().all(|told| *told == seen[0]), "one history");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_gone_delays_only_writes_of_its_own_keys() {
    let cluster = settled().await;
    cluster.server(1).put("b", "1").await;
    let mut watching = watch_all(cluster.server(3), 2);
    cluster.network.cut(2, true);
    let began = Instant::now();
    for at in [1, 3] {
        assert_eq!(cluster.server(at).get("b", 0).await.expect("it can be read").mod_revision, 2);
        cluster.server(at).fill(["a", "c"], "2").await;
    }
    assert_eq!(told(&mut watching, 5).await.len(), 5, "watches go on");
    assert!(began.elapsed() < Duration::from_millis(100), "nobody waited: {:?}", began.elapsed());
    // This write waits until another member leads its group.
    assert_eq!(cluster.server(1).put("b", "2").await, 7);
    assert!(began.elapsed() > Duration::from_millis(500), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn ranges_split_move_and_merge_under_their_clients() {
    let disk = MemoryDisk::new();
    let server = open_divided(&disk).await;
    let mut watching = watch_all(&server, 0);
    let lease = server.grant(7, 60).await;
    server.store.put(Put { lease, ..put("b1", "x") }).await.expect("attached");
    server.put("b2", "x").await;
    let first = [("", 0), ("b", 1), ("c", 2), ("d", 0)].map(|(start, group)| (start.to_owned(), group));
    assert_eq!(owners(&server), first);
    for (change, want, why) in [
        (to("b1", 7), Err(Error::GroupNotFound), "no such group"),
        (RangeChange::Merge(bytes("c")), Err(Error::RangeOwners), "of two groups"),
        (RangeChange::Merge(bytes("c1")), Err(Error::RangeNotFound), "within a range"),
        (RangeChange::Split(bytes("b2")), Ok(3), "a part of a group's keys"),
        (RangeChange::Split(bytes("b2")), Err(Error::RangeExists), "twice"),
        (to("b2", 0), Ok(3), "home"),
        (to("b1", 2), Ok(3), "between two others"),
        (to("a", 1), Ok(3), "from home"),
        (to("a", 1), Ok(3), "where it is"),
    ] {
        let done = server.store.range_change(change).await.map(|done| done.revision);
        assert_eq!(done, want, "{why}: it takes no revision");
    }
    let moved =
        [("", 1), ("b", 2), ("b2", 0), ("c", 2), ("d", 0)].map(|(start, group)| (start.to_owned(), group));
    assert_eq!(owners(&server), moved);
    assert_eq!(server.store.ranges().expect("they are known")[1].keys, 1);
    for (revision, key) in (4..).zip(["a", "b1", "b2", "c"]) {
        assert_eq!(server.put(key, "y").await, revision, "{key}");
    }
    let b = server.get("b1", 0).await.expect("it has moved with its past");
    assert_eq!((b.create_revision, b.version, b.lease), (2, 2, 0));
    assert_eq!(server.store.range_change(to("b2", 2)).await.map(|done| done.revision), Ok(7));
    assert_eq!(
        server.store.range_change(RangeChange::Merge(bytes("b2"))).await.map(|done| done.revision),
        Ok(7)
    );
    let want = ["put b1=x@2", "put b2=x@3", "put a=y@4", "put b1=y@5", "put b2=y@6", "put c=y@7"];
    assert_eq!(told(&mut watching, want.len()).await, want);
    let groups = server.store.groups().expect("they are known");
    let figures: Vec<_> = groups.iter().map(|group| (group.ranges, group.keys, group.txns)).collect();
    assert_eq!(figures, [(1, 0, 2), (1, 1, 2), (2, 3, 2)]);
    server.kill().await;

    let server = open_divided(&disk).await;
    let merged = [("", 1), ("b", 2), ("c", 2), ("d", 0)].map(|(start, group)| (start.to_owned(), group));
    assert_eq!(owners(&server), merged, "after a restart");
    assert_eq!(server.put("b1", "z").await, 8);
    let want = [&want[..], &["put b1=z@8"]].concat();
    assert_eq!(told(&mut watch_all(&server, 2), want.len()).await, want);
}

#[tokio::test(start_paused = true)]
async fn keys_move_under_load_and_no_write_is_lost() {
    let cluster = started().await;
    const WRITES: i64 = 100;
    let writers = (1..=3).map(|id| {
        let server = cluster.server(id);
        async move {
            for round in 1..=WRITES {
                // Each put must build on the previous version, whichever group owns the key by now.
                let is_next = compare("b", CompareResult::Greater, CompareTarget::Version(-1));
                let ops = vec![TxnOp::Put(put("b", "x")), TxnOp::Put(put(&format!("b{id}"), "x"))];
                let answer = server.store.txn(txn(vec![is_next], ops, Vec::new())).await.expect("it runs");
                assert!(answer.answer.succeeded);
                let own = server.get(&format!("b{id}"), 0).await.expect("just written");
                assert_eq!((own.version, own.mod_revision), (round, answer.revision));
            }
        }
    });
    let mover = async {
        for round in 0..30 {
            let server = cluster.server(round % 3 + 1);
            server.store.range_change(to("b", round as u32 % 3)).await.expect("moved");
        }
    };
    futures_util::future::join(futures_util::future::join_all(writers), mover).await;
    for id in 1..=3 {
        assert_eq!(cluster.store(id).linearizable_barrier().await, Ok(1 + 3 * WRITES), "member {id}");
        let b = cluster.server(id).get("b", 0).await.expect("written");
        assert_eq!((b.version, b.mod_revision), (3 * WRITES, 1 + 3 * WRITES));
    }
}

#[tokio::test(start_paused = true)]
async fn a_permission_that_was_taken_back_lets_nobody_write_in_any_group() {
    let server = open_divided(&MemoryDisk::new()).await;
    add_user(&server.store, "bob", &[(Access::ReadWrite, "a", "z")]).await;
    enable_auth(&server.store).await;
    let bob = as_user(&server.store, "bob");
    for key in ["a", "b", "c"] {
        bob.put(put(key, "x")).await.expect("permitted");
    }
    let back = AuthChange::RevokePermission { role: "bob".into(), key: bytes("a"), range_end: bytes("z") };
    server.store.auth_change(back).await.expect("taken back");
    let bob = as_user(&server.store, "bob");
    for key in ["a", "b", "c"] {
        assert_eq!(bob.put(put(key, "y")).await, Err(Error::PermissionDenied), "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_begins_while_the_cluster_runs() {
    let mut cluster = Cluster::start(3).await;
    let mut watching = watch_all(cluster.server(2), 2);
    cluster.server(1).put("b", "1").await;
    assert_eq!(cluster.store(1).range_change(to("b", 1)).await.map(drop), Err(Error::GroupNotFound));
    for (at, want) in [(2, 1), (3, 2)] {
        assert_eq!(cluster.store(at).group_add().await, Ok(want));
    }
    for (revision, (at, group)) in (3..).zip([(1, 1), (2, 2), (3, 0), (1, 2)]) {
        cluster.store(at).range_change(to("b", group)).await.expect("moved");
        assert_eq!(cluster.server(at).put("b", &group.to_string()).await, revision, "by group {group}");
    }
    let want = ["put b=1@2", "put b=1@3", "put b=2@4", "put b=0@5", "put b=2@6"];
    assert_eq!(told(&mut watching, want.len()).await, want);

    // Adding a group is rejected while a member is down, because that member would be left behind.
    cluster.kill(3).await;
    let leader = cluster.leader().await;
    for _ in 0..1_000 {
        if cluster.store(leader).group_add().await == Err(Error::Unhealthy) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let groups = cluster.store(leader).groups().expect("they are known").len();
    assert_eq!(cluster.store(leader).group_add().await, Err(Error::Unhealthy));

    // Restart all members on their existing data.
    cluster.rules = MemberRules { strict: false, ..MemberRules::default() };
    cluster.kill_all(1..=2).await;
    cluster.serve_all(1..=3).await;
    assert_eq!(cluster.server(3).put("b", "again").await, 7);
    assert_eq!(cluster.store(3).groups().expect("they are known").len(), groups);

    // A member that joins later gets all groups.
    let id = cluster.add(false).await.expect("added");
    cluster.join_and_serve(id).await;
    assert_eq!(cluster.server(id).put("b", "new").await, 8);
    assert_eq!(
        told(&mut watch_all(cluster.server(id), 2), 7).await.last().map(String::as_str),
        Some("put b=new@8")
    );
}

#[tokio::test(start_paused = true)]
async fn a_single_member_begins_a_group_and_finds_it_again() {
    let disk = MemoryDisk::new();
    let server = Server::open_with(&disk, small(), config()).await;
    server.put("b", "1").await;
    assert_eq!(server.store.group_add().await, Ok(1));
    server.store.range_change(to("b", 1)).await.expect("moved");
    assert_eq!(server.put("b", "2").await, 3);
    server.kill().await;

    let server = Server::open_with(&disk, small(), config()).await;
    assert_eq!(server.put("b", "3").await, 4);
    for group in 2..Division::GROUPS_MAX {
        assert_eq!(server.store.group_add().await, Ok(group));
    }
    assert_eq!(server.store.group_add().await, Err(Error::TooManyGroups));
}

/// Virtual time stands still while tasks are runnable, so slowness alone cannot cause a timeout.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn requests_do_not_stand_before_the_entries_that_they_wait_for() {
    let cluster = settled().await;
    // Widen the write window, so that all puts are in flight at once.
    cluster.server(2).set_policy(serde_json::json!({"write_window_bytes": 1 << 30})).await;
    let lease = cluster.server(1).grant(7, 600).await;
    let value = "v".repeat(1 << 20);
    // Member 2 leads the group of these keys, and the home leader waits for its entries.
    let puts = (0..80).map(|n| {
        let attached = Put { lease, ..put(&format!("b{n}"), &value) };
        cluster.store(2).put(attached)
    });
    let done = tokio::time::timeout(Duration::from_secs(60), futures_util::future::join_all(puts)).await;
    for answer in done.expect("they end") {
        answer.expect("written");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_of_another_group_filters_by_the_revision_that_it_gets() {
    let server = open_divided(&MemoryDisk::new()).await;
    for key in ["a", "b"] {
        let get = Range { max_mod_revision: 100, ..range(key, "") };
        let ops = vec![TxnOp::Put(put(key, "1")), TxnOp::Range(get)];
        let answer = server.store.txn(txn(Vec::new(), ops, Vec::new())).await.expect("it runs");
        let TxnOpAnswer::Range(read) = &answer.answer.answers[1] else { panic!("it was a read") };
        assert_eq!(read.kvs.len(), 1, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_member_leads_one_of_three_groups_wherever_the_home_leader_is() {
    let cluster = settled().await;
    for (from, want) in [(1, [2, 1, 3]), (2, [3, 2, 1])] {
        cluster.store(from).move_leader(want[0]).await.expect("it moves");
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(cluster.leaders(1), want);
    }
}
