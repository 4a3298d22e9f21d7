//! Ordering bugs that multiple groups and range moves could cause. Each test describes a bug that occurred in
//! a store, or the rule of the protocol that it guards.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all, join3};
use raft::auth::{Access, AuthChange, Permission};
use raft::request::{CompareResult, CompareTarget, MemberChange, Put, Range, RangeChange, Txn, TxnOp};
use raft::{Error, MemberRules, WatchStream};
use tokio::time::Instant;

use crate::harness::auth::{add_user, as_user, enable_auth};
use crate::harness::cluster::Cluster;
use crate::harness::division::{owners, settled, spread, started, three, to, told, until_led_by, watch_all};
use crate::harness::{Server, bytes, compare, events, next, put, puts, range, silent, txn, wait_while};

/// Reads a key with retries, because a member needs a moment to recover from a partition.
async fn get_at_last(server: &Server, key: &str) -> String {
    for _ in 0..100 {
        if let Ok(read) = server.store.range(range(key, "")).await {
            return String::from_utf8_lossy(&read.answer.kvs[0].value).into_owned();
        }
    }
    panic!("no read succeeds")
}

/// Requests a progress notification. Returns the events before it, and its revision.
async fn progress(stream: &mut WatchStream) -> (Vec<String>, i64) {
    stream.progress();
    let mut told = Vec::new();
    loop {
        let answer = next(stream).await;
        told.extend(events(&answer));
        if answer.watch_id == -1 {
            return (told, answer.revision);
        }
    }
}

/// A watch that resumed after a merge lost the right-hand range (cockroach#43967). After a split, it
/// restarted at its first revision (cockroach#35963), or was off by one (cockroach#91116).
#[tokio::test(start_paused = true)]
async fn a_watch_is_resumed_right_behind_what_it_was_told() {
    let cluster = started().await;
    let mut whole = watch_all(cluster.server(2), 2);
    let mut last = 1;
    for (round, change) in (0..).zip([
        RangeChange::Split(bytes("b5")),
        to("b5", 2),
        to("b1", 2),
        RangeChange::Merge(bytes("b5")),
        RangeChange::Merge(bytes("c")),
        to("c", 0),
        RangeChange::Merge(bytes("b")),
    ]) {
        let (here, there) = (cluster.server(round % 3 + 1), cluster.server((round + 1) % 3 + 1));
        here.put("b1", "before").await;
        here.store.range_change(change.clone()).await.unwrap_or_else(|error| panic!("{change:?}: {error}"));
        here.put("b9", "after").await;
        let want = [format!("put b1=before@{}", last + 1), format!("put b9=after@{}", last + 2)];
        assert_eq!(told(&mut watch_all(there, last + 1), 2).await, want, "{change:?}");
        assert_eq!(told(&mut whole, 2).await, want, "{change:?}: one that goes on");
        last += 2;
    }
    cluster.store(1).compact(last).await.expect("compacted");
    cluster.store(3).linearizable_barrier().await.expect("it is there too");
    let mut late = watch_all(cluster.server(3), 2);
    assert!(next(&mut late).await.created);
    assert_eq!(next(&mut late).await.compact_revision, last);
}

/// Guards against progress that covers more keys than were waited for (cockroach#44077).
#[tokio::test(start_paused = true)]
async fn progress_claims_nothing_that_a_group_still_owes() {
    let cluster = settled().await;
    let mut watching = watch_all(cluster.server(3), 2);
    assert!(next(&mut watching).await.created);
    // Member 3 receives the home log, but not the log of the group of `b`.
    cluster.network.hold(2, 3, true);
    assert_eq!(cluster.server(1).put("b", "x").await, 2);
    watching.progress();
    silent(&mut watching).await;
    cluster.network.hold(2, 3, false);
    assert_eq!(progress(&mut watching).await, (vec!["put b=x@2".to_owned()], 2));
}

/// A new leader reported progress past its predecessor's unapplied writes (tikv#7360). Progress regressed
/// after a merge (tiflow#873), or stalled for ever after a membership change (tikv#19768) or on a stale route
/// (cockroach#119543).
#[tokio::test(start_paused = true)]
async fn progress_goes_on_through_every_change_and_never_back() {
    let mut cluster = settled().await;
    let mut watching = watch_all(cluster.server(3), 2);
    let mut last = 1;
    for step in ["move", "merge", "no leader of `c`", "no home leader", "another member"] {
        match step {
            "move" => drop(cluster.store(1).range_change(to("b", 2)).await.expect("moved")),
            "merge" => {
                drop(cluster.store(1).range_change(RangeChange::Merge(bytes("c"))).await.expect("merged"))
            }
            "no leader of `c`" => {
                cluster.lead(1, 2, 2).await;
                cluster.network.cut(2, true);
            }
            "no home leader" => {
                cluster.network.cut(2, false);
                get_at_last(cluster.server(2), "b").await;
                cluster.network.cut(cluster.leader().await, true);
            }
            _ => {
                (1..=2).for_each(|id| cluster.network.cut(id, false));
                get_at_last(cluster.server(1), "b").await;
                // A member can be added only after all have been connected for a while.
                tokio::time::sleep(Duration::from_secs(10)).await;
                let id = cluster.add(false).await.expect("added");
                cluster.join_and_serve(id).await;
            }
        }
        // A write that races with the change may need a retry.
        let mut revision = Err(Error::Timeout);
        while revision.is_err() {
            revision = cluster.store(3).put(put("b", step)).await.map(|put| put.revision);
        }
        let (told, reached) = progress(&mut watching).await;
        assert_eq!(Ok(reached), revision, "{step}");
        assert!(reached > last, "{step}");
        assert_eq!(told.last(), Some(&format!("put b={step}@{reached}")), "before that is claimed");
        last = reached;
    }
}

/// Guards against a range's former owner serving stale reads (tikv#8034).
#[tokio::test(start_paused = true)]
async fn a_former_owner_that_knows_nothing_answers_nothing() {
    let cluster = settled().await;
    cluster.server(1).put("b", "old").await;
    cluster.store(2).linearizable_barrier().await.expect("it has it too");
    cluster.network.cut(2, true);
    cluster.store(1).range_change(to("b", 2)).await.expect("moved, once another leads its group");
    cluster.server(1).put("b", "new").await;
    let get = range("b", "");
    cluster.store(2).range(get.clone()).await.expect_err("nobody confirms it");
    let local = cluster.store(2).range(Range { serializable: true, ..get }).await.expect("as it was");
    assert_eq!(&local.answer.kvs[0].value[..], b"old");
    cluster.network.cut(2, false);
    assert_eq!(get_at_last(cluster.server(2), "b").await, "new");
}

/// A failed merge left a marker, which a slow replica mistook for that of the next merge (tikv#6460).
#[tokio::test(start_paused = true)]
async fn what_a_lost_leader_had_locked_is_free_with_the_next() {
    let cluster = settled().await;
    cluster.server(1).put("b", "1").await;
    // The home leader never hears that `b` is locked.
    cluster.network.hold(2, 1, true);
    let lost = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        cluster.network.cut(1, true);
    };
    let (moved, ()) = join(cluster.store(1).range_change(to("b", 2)), lost).await;
    moved.expect_err("its leader is lost");
    assert_eq!(cluster.server(3).put("b", "2").await, 3);
    assert_eq!(owners(cluster.server(3))[1], ("b".to_owned(), 1), "nothing has moved");
    cluster.store(3).range_change(to("b", 2)).await.expect("moved");
    assert_eq!(cluster.server(3).put("b", "3").await, 4);
    cluster.network.hold(2, 1, false);
    cluster.network.cut(1, false);
    assert_eq!(get_at_last(cluster.server(1), "b").await, "3");
    assert_eq!(owners(cluster.server(1)), owners(cluster.server(3)));
}

/// Guards against a lock request that is not resent after the group's leader dies.
#[tokio::test(start_paused = true)]
async fn a_transaction_outlives_the_leader_of_its_group() {
    let cluster = settled().await;
    cluster.network.cut(2, true);
    let answer = cluster.store(1).txn(puts(["a", "b", "c"], "x")).await;
    assert_eq!(answer.map(|answer| answer.revision), Ok(2));
}

/// Guards against a lock that takes effect before its group has committed it.
#[tokio::test(start_paused = true)]
async fn a_lock_that_its_group_never_agreed_on_holds_nobody() {
    let cluster = settled().await;
    cluster.server(1).put("b", "1").await;
    // The leader of `b` can receive but not send. It takes the lock, and is then replaced.
    cluster.network.hold_all(&[2], &[1, 3], true);
    let is_first = compare("b", CompareResult::Equal, CompareTarget::Version(1));
    let both = cluster.store(1).txn(Txn { compare: vec![is_first], ..puts(["a", "b"], "both") });
    let alone = async {
        // A request to a leader that is being replaced may have an unknown outcome.
        while cluster.store(3).put(put("b", "alone")).await.is_err() {}
    };
    let (both, ()) = join(both, alone).await;
    let both = both.expect("it runs");
    let puts = cluster.server(3).get("b", 0).await.expect("written").version;
    let told = told(&mut watch_all(cluster.server(3), 2), usize::try_from(puts).expect("few")).await;
    let want = format!("put b=both@{}", both.revision);
    let of_b: Vec<_> = told.iter().filter(|event| event.starts_with("put b=")).collect();
    assert_eq!(of_b.iter().position(|event| **event == want), both.answer.succeeded.then_some(1), "{told:?}");
}

/// Guards against a group's new leader evaluating requests on older state than its predecessor saw.
#[tokio::test(start_paused = true)]
async fn a_leader_that_is_behind_decides_nothing() {
    let cluster = settled().await;
    cluster.server(1).put("b", "1").await;
    cluster.store(3).linearizable_barrier().await.expect("it has that");
    // Member 3 receives nothing from the home leader, so it misses this transaction.
    cluster.network.hold(1, 3, true);
    cluster.store(2).txn(puts(["a", "b"], "2")).await.expect("it runs");
    cluster.lead(2, 1, 3).await;
    let late = cluster.store(2).put(put("b", "3"));
    tokio::pin!(late);
    tokio::time::timeout(Duration::from_millis(300), &mut late).await.expect_err("it knows too little");
    cluster.network.hold(1, 3, false);
    assert_eq!(late.await.map(|put| put.revision), Ok(4));
    assert_eq!(cluster.server(1).get("b", 0).await.expect("written").version, 3);
}

/// Guards against a group's new leader forgetting the locks.
#[tokio::test(start_paused = true)]
async fn a_lock_outlives_the_leader_that_took_it() {
    let cluster = settled().await;
    cluster.server(1).put("b", "1").await;
    // Stall the lock request to the leader of `c`.
    cluster.network.hold(1, 3, true);
    let is_first = compare("b", CompareResult::Equal, CompareTarget::Version(1));
    let both = cluster.store(1).txn(Txn { compare: vec![is_first], ..puts(["b", "c"], "2") });
    let late = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        cluster.lead(2, 1, 1).await;
        let late = cluster.store(2).put(put("b", "3"));
        tokio::pin!(late);
        tokio::time::timeout(Duration::from_millis(300), &mut late).await.expect_err("the key is locked");
        cluster.network.hold(1, 3, false);
        late.await.expect("the transaction is over").revision
    };
    let (both, late) = join(both, late).await;
    let both = both.expect("it runs");
    assert_eq!((both.answer.succeeded, both.revision, late), (true, 3, 4));
}

/// Guards against keys that are attached between the steps of a revocation, and survive it.
#[tokio::test(start_paused = true)]
async fn no_key_is_attached_to_a_lease_that_is_ending() {
    let cluster = settled().await;
    let lease = cluster.server(1).grant(7, 60).await;
    cluster.server(1).attach(["a", "b", "c"], "x", lease).await;
    // The revocation stalls until the group of `b` has a new leader.
    cluster.network.cut(2, true);
    let attached = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let [home, other] = ["a1", "c1"].map(|key| cluster.store(3).put(Put { lease, ..put(key, "late") }));
        join(home, other).await
    };
    let (ended, (home, other)) = join(cluster.store(1).lease_revoke(lease), attached).await;
    assert_eq!(ended.map(|ended| ended.revision), Ok(5), "all keys at once");
    assert_eq!(
        [home, other].map(|put| put.map(drop)),
        [Err(Error::LeaseNotFound), Err(Error::LeaseNotFound)]
    );
    let all = range("a", "d");
    assert_eq!(cluster.store(3).range(all).await.expect("read").answer.count, 0);
}

/// Guards against a flush and a crash losing or duplicating entries that a group has committed but no cut
/// covers yet.
#[tokio::test(start_paused = true)]
async fn what_has_no_revision_yet_outlives_a_crash_of_all() {
    let mut cluster = settled().await;
    let keys = ["b", "b1", "b2", "b3"];
    let put_all = |at: &Server, value: &str| {
        join_all(keys.map(|key| {
            let (store, put) = (at.store.clone(), put(key, value));
            async move { store.put(put).await }
        }))
    };
    // Write enough to trigger flushes.
    for _ in 0..10 {
        let done = put_all(cluster.server(1), &"1".repeat(10_000)).await;
        assert!(done.iter().all(Result::is_ok), "{done:?}");
    }
    assert!(cluster.store(2).engine().stats().flushes > 0);
    cluster.network.cut(1, true);
    let unnumbered = put_all(cluster.server(2), "2");
    tokio::time::timeout(Duration::from_millis(300), unnumbered).await.expect_err("nobody gives revisions");
    assert!(cluster.store(2).groups().expect("they are known")[1].waiting > 0);
    cluster.kill_all(1..=3).await;
    cluster.serve_all(1..=3).await;
    let last = put_all(cluster.server(1), "3").await;
    let last = last.iter().map(|put| put.as_ref().expect("put").revision).max();
    assert_eq!(last, Some(1 + 12 * 4), "each once");
    for key in keys {
        assert_eq!(cluster.server(3).get(key, 0).await.expect("written").version, 12, "{key}");
    }
}

/// A member that restarted with a thousand idle groups started a thousand elections (cockroach#37906).
#[tokio::test(start_paused = true)]
async fn a_member_that_comes_back_disturbs_no_group() {
    let mut cluster = started().await;
    for _ in 3..8 {
        cluster.store(1).group_add().await.expect("it begins");
    }
    spread_to_first(&cluster).await;
    let before = cluster.terms(1);
    for _ in 0..3 {
        cluster.kill(3).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        cluster.serve(3).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    assert_eq!(cluster.terms(1), before);
}

/// Has the first member lead all groups.
async fn spread_to_first(cluster: &Cluster) {
    let groups = cluster.leaders(1).len();
    for group in 1..groups {
        cluster.store(1).group_lead(u32::try_from(group).expect("small"), 1).await.expect("told");
    }
    until_led_by(cluster, &vec![1; groups]).await;
}

/// Regression: a member with complete logs took seconds to apply them, because it read each cut from disk
/// separately.
#[tokio::test(start_paused = true)]
async fn whoever_is_behind_reads_the_disk_once_for_many_cuts() {
    let cluster = settled().await;
    cluster.network.hold(1, 3, true);
    let mut last = 0;
    for n in 0..300 {
        last = cluster.server(1).put(&format!("b{n}"), &"x".repeat(500)).await;
    }
    cluster.network.hold(1, 3, false);
    wait_while(Duration::from_millis(10), || cluster.store(3).revision() < last).await;
    let reads = cluster.server(3).reads.load(Ordering::Relaxed);
    assert!((1..100).contains(&reads), "{reads} reads of the disk for 300 cuts");
}

/// Regression: watches stalled on a member that had just caught up. It had collected no events because it had
/// no watchers at first, and the revisions had been compacted since.
#[tokio::test(start_paused = true)]
async fn watches_go_on_behind_what_was_compacted_before_they_were_told() {
    let cluster = settled().await;
    // The home log arrives in one batch, and its application waits for the log of `b`.
    (1..=2).for_each(|id| cluster.network.hold(id, 3, true));
    assert_eq!(cluster.server(1).put("b", "x").await, 2);
    assert_eq!(cluster.server(1).put("a", "x").await, 3);
    cluster.store(1).compact(3).await.expect("compacted");
    cluster.network.hold(1, 3, false);
    tokio::time::sleep(Duration::from_millis(100)).await;
    let mut watching = watch_all(cluster.server(3), 4);
    assert_eq!(next(&mut watching).await.revision, 1, "it is behind");
    cluster.network.hold(2, 3, false);
    for revision in 4..8 {
        assert_eq!(cluster.server(1).put("a", "y").await, revision);
        assert_eq!(told(&mut watching, 1).await, [format!("put a=y@{revision}")]);
    }
    assert_eq!(
        cluster.store(3).metrics().slow_watchers,
        0,
        "each that was behind is counted once, and no longer"
    );
}

/// Regression: two members that could reach the third but not each other kept leading their groups, which
/// blocked writes to them.
#[tokio::test(start_paused = true)]
async fn no_group_stands_still_while_two_members_do_not_hear_each_other() {
    let cluster = started().await;
    for (one, other) in [(1, 2), (2, 3), (1, 3)] {
        spread(&cluster).await;
        cluster.network.separate(one, &[other], true);
        // Write at the member that reaches both sides of the partition.
        let at = cluster.server(if one == 1 { 5 - other } else { 1 });
        for key in ["a", "b", "c"] {
            // Until the leaders change, writes may have unknown outcomes.
            while at.store.put(put(key, "x")).await.is_err() {}
        }
        let began = Instant::now();
        for _ in 0..20 {
            at.fill(["a", "b", "c"], "y").await;
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        let took = began.elapsed();
        assert!(took < Duration::from_secs(11), "{one} and {other}: {took:?}");
        cluster.network.separate(one, &[other], false);
    }
}

/// Regression: a key that was attached while its lease's revocation was queued was not locked, so a
/// transaction in another group still saw it after its deletion.
#[tokio::test(start_paused = true)]
async fn what_was_attached_before_a_lease_ended_stands_still_for_that_too() {
    let cluster = settled().await;
    let lease = cluster.server(1).grant(7, 60).await;
    cluster.store(1).put(Put { lease, ..put("b", "x") }).await.expect("attached");
    let pause = || tokio::time::sleep(Duration::from_millis(100));
    // Stall the lock requests to both groups.
    (2..=3).for_each(|id| cluster.network.hold(1, id, true));
    let attached = cluster.store(1).put(Put { lease, ..put("c", "x") });
    let ended = async {
        pause().await;
        cluster.store(1).lease_revoke(lease).await.expect("it ends").revision
    };
    let late = async {
        pause().await;
        pause().await;
        cluster.network.hold(1, 3, false);
        pause().await;
        // The home leader does not hear what the group of `c` commits.
        cluster.network.hold(3, 1, true);
        let is_there = compare("c", CompareResult::Equal, CompareTarget::Version(1));
        let ops = vec![TxnOp::Put(put("c1", "c is there"))];
        let late = cluster.store(3).txn(txn(vec![is_there], ops, Vec::new()));
        let release = async {
            pause().await;
            cluster.network.hold(1, 2, false);
            pause().await;
            pause().await;
            cluster.network.hold(3, 1, false);
        };
        join(late, release).await.0.expect("it runs")
    };
    let (attached, (ended, late)) = join(attached, join(ended, late)).await;
    attached.expect("attached");
    assert!(
        !late.answer.succeeded || late.revision < ended,
        "it saw at {} what ended at {ended}",
        late.revision
    );
}

/// Regression: a key whose group had no leader blocked all other attachments to the same lease.
#[tokio::test(start_paused = true)]
async fn keys_are_attached_to_a_lease_side_by_side() {
    let cluster = settled().await;
    let lease = cluster.server(1).grant(7, 60).await;
    let attach = |key| cluster.store(1).put(Put { lease, ..put(key, "x") });
    cluster.network.cut(3, true);
    let other = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        tokio::time::timeout(Duration::from_millis(100), attach("b"))
            .await
            .expect("at once")
            .expect("attached")
    };
    let (late, other) = join(attach("c"), other).await;
    assert_eq!((other.revision, late.map(|late| late.revision)), (2, Ok(3)));
}

/// Regression: a partitioned former leader still denied requests that had been permitted since.
#[tokio::test(start_paused = true)]
async fn a_former_leader_forbids_nothing() {
    let cluster = settled().await;
    add_user(cluster.store(1), "bob", &[]).await;
    enable_auth(cluster.store(1)).await;
    let put_by_bob = async |at| as_user(cluster.store(at), "bob").put(put("b", "x")).await.map(drop);
    assert_eq!(put_by_bob(2).await, Err(Error::PermissionDenied));
    cluster.network.cut(2, true);
    let permission = Permission { access: Access::ReadWrite, key: bytes("b"), range_end: Bytes::new() };
    let grant = AuthChange::GrantPermission { role: "bob".into(), permission };
    cluster.store(1).auth_change(grant).await.expect("granted");
    assert_eq!(put_by_bob(1).await, Ok(()));
    assert_eq!(put_by_bob(2).await, Err(Error::Timeout), "nobody knows here");
}

/// Regression: a removed member kept leading its group until the preferred successor came back.
#[tokio::test(start_paused = true)]
async fn whoever_leaves_lets_anybody_lead() {
    let mut cluster = Cluster::divided(4, &three());
    cluster.rules = MemberRules { strict: false, ..MemberRules::default() };
    cluster.serve_all(1..=4).await;
    spread(&cluster).await;
    cluster.kill(3).await;
    cluster.store(1).member_change(MemberChange::Remove(2)).await.expect("removed");
    let left = tokio::time::timeout(Duration::from_secs(20), cluster.store(2).failed()).await;
    assert_eq!(left, Ok(Error::Removed));
    cluster.server(1).put("b", "x").await;
}

/// Guards against a new leader that confirms a read before it knows what its predecessor has committed.
#[tokio::test(start_paused = true)]
async fn a_new_leader_confirms_no_read_before_it_has_committed_in_its_term() {
    let cluster = Cluster::start(3).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let ([old, new, other], network) = (cluster.roles::<3>().await, &cluster.network);
    // Only `new` gets the entry, and it does not learn of the commit.
    network.hold(old, other, true);
    network.hold(new, old, true);
    let acknowledge = async {
        tokio::time::sleep(Duration::from_millis(20)).await;
        network.hold(old, new, true);
        network.hold(new, old, false);
    };
    let (revision, ()) = join(cluster.server(old).put("a", "x"), acknowledge).await;
    assert!(cluster.store(new).revision() < revision);
    // The first commit of the new term waits for this disk. The confirmation of a read does not.
    cluster.server(other).sync_time.send_replace(Duration::from_millis(100));
    network.cut(old, true);
    assert_eq!(join_all([new, other].map(|id| get_at_last(cluster.server(id), "a"))).await, ["x", "x"]);
}

/// Guards against a write that reaches a range's former owner, and is evaluated there.
#[tokio::test(start_paused = true)]
async fn a_write_that_is_routed_by_outdated_ranges_ends_at_the_new_owner() {
    let cluster = settled().await;
    // The former owner is first the home group, and then group 1.
    for (key, owner) in [("a", 1), ("b", 2)] {
        cluster.network.hold(1, 3, true);
        cluster.store(1).range_change(to(key, owner)).await.expect("moved");
        cluster.store(2).linearizable_barrier().await.expect("it knows of the move");
        let release = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            cluster.network.hold(1, 3, false);
        };
        join(cluster.server(3).put(key, "x"), release).await;
        assert_eq!(cluster.store(3).groups().expect("they are known")[owner as usize].txns, 1, "{key}");
    }
}

/// Guards against a commit that never gets its revision, because it was reported to a lost home leader.
#[tokio::test(start_paused = true)]
async fn a_new_home_leader_cuts_what_was_reported_to_its_predecessor() {
    let cluster = settled().await;
    cluster.network.cut(1, true);
    assert_eq!(cluster.server(2).put("b", "x").await, 2);
}

/// Guards against a group's leader that accepts a write by permissions that have been revoked since.
#[tokio::test(start_paused = true)]
async fn a_change_of_permissions_follows_the_writes_of_a_leader_that_has_not_heard_of_it() {
    let cluster = settled().await;
    add_user(cluster.store(1), "bob", &[(Access::ReadWrite, "b", "c")]).await;
    enable_auth(cluster.store(1)).await;
    cluster.store(2).linearizable_barrier().await.expect("it has the user");
    let (bob, pause) = (as_user(cluster.store(2), "bob"), Duration::from_millis(100));
    cluster.network.hold(1, 2, true);
    let change = AuthChange::RevokePermission { role: "bob".into(), key: bytes("b"), range_end: bytes("c") };
    let write = async {
        tokio::time::sleep(pause).await;
        bob.put(put("b", "x")).await.expect("it is still permitted").revision
    };
    let release = async {
        tokio::time::sleep(2 * pause).await;
        cluster.network.hold(1, 2, false);
    };
    let (changed, written, ()) = join3(cluster.store(1).auth_change(change), write, release).await;
    assert_eq!((written, changed.expect("revoked").revision), (2, 2));
}
