//! Retiring raft groups, down to the home group alone.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use engine::disk::{Disk, MemoryDisk};
use raft::request::RetirementStage::{self, Draining, Retired};
use raft::request::{MemberChange, Put, RangeChange, TxnOp};
use raft::{Error, Store};

use crate::harness::division::{open_divided, owners, settled, to, told, watch_all};
use crate::harness::{Server, bytes, delete, eventually, put, txn};

fn running(store: &Store) -> Vec<u32> {
    store.groups().expect("they are known").iter().map(|status| status.group).collect()
}

fn stage(store: &Store, group: u32) -> Option<RetirementStage> {
    store.group_retirements().expect("they are known").get(&group).copied()
}

/// Puts `count` keys with this prefix; returns their events.
async fn write(server: &Server, prefix: &str, count: usize, value: &str) -> Vec<String> {
    let mut events = Vec::new();
    for key in (0..count).map(|n| format!("{prefix}{n}")) {
        events.push(format!("put {key}={value}@{}", server.put(&key, value).await));
    }
    events
}

async fn compact(server: &Server) {
    server.store.compact(server.store.revision()).await.expect("compacted");
}

fn has_segments_of(server: &Server, group: u32) -> bool {
    let sealed = server.store.engine().log().sealed();
    sealed.iter().flat_map(|segment| &segment.groups).any(|(of, ..)| *of == group)
}

#[tokio::test(start_paused = true)]
async fn no_request_fails_and_no_event_is_lost_while_groups_are_retired() {
    let cluster = settled().await;
    cluster.store(1).range_change(RangeChange::Split(bytes("b5"))).await.expect("split");
    let leases = [cluster.server(1).grant(7, 600).await, cluster.server(1).grant(8, 600).await];
    let mut live = watch_all(cluster.server(3), 0);
    let is_done = Cell::new(false);
    let writer = async |member: u64, keys: &[&str], lease| {
        let mut events = Vec::new();
        while !is_done.get() {
            let puts = keys.iter().map(|key| TxnOp::Put(Put { lease, ..put(key, "x") })).collect();
            let written = cluster.store(member).txn(txn(Vec::new(), puts, Vec::new())).await;
            let revision = written.expect("no request fails").revision;
            events.extend(keys.iter().map(|key| (revision, format!("put {key}=x@{revision}"))));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        events
    };
    let retiring = async {
        for group in [1, 2] {
            tokio::time::sleep(Duration::from_millis(50)).await;
            cluster.store(3).group_retire(group).await.expect("accepted");
            assert_eq!(stage(cluster.store(3), group), Some(Retired));
        }
        is_done.set(true);
    };
    let (a, b, c, d, e, f, ()) = tokio::join!(
        writer(1, &["b"], 0),
        writer(2, &["b"], 0),
        writer(3, &["c"], 0),
        writer(2, &["b7", "c7"], 0),
        writer(1, &["b8"], leases[0]),
        writer(3, &["c8"], leases[1]),
        retiring
    );
    let mut want = [a, b, c, d, e, f].concat();
    want.sort();
    let want: Vec<String> = want.into_iter().map(|(_, event)| event).collect();
    assert_eq!(told(&mut live, want.len()).await, want);
    for id in 1..=3 {
        eventually("only the home group runs", || running(cluster.store(id)) == [0]).await;
        assert!(owners(cluster.server(id)).iter().all(|(_, group)| *group == 0));
        assert_eq!(told(&mut watch_all(cluster.server(id), 2), want.len()).await, want, "member {id}");
    }
    cluster.store(1).lease_revoke(leases[0]).await.expect("it needs no retired group");
    cluster.store(1).move_leader(2).await.expect("transferred");
    cluster.store(2).lease_revoke(leases[1]).await.expect("nor by the state that a new leader takes over");
    assert_eq!(cluster.server(2).get("b8", 0).await, None);
    assert_eq!(cluster.server(2).get("c8", 0).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_retirement_goes_on_after_a_restart_in_each_stage_and_frees_the_log() {
    let disk = MemoryDisk::new();
    let mut server = open_divided(&disk).await;
    let restart = async |server: Server| {
        server.kill().await;
        open_divided(&disk).await
    };
    let value = "v".repeat(2_000);
    let want = write(&server, "b", 100, &value).await;
    let accepted = eventually("it drains", || stage(&server.store, 1) == Some(Draining));
    tokio::select! {
        _ = server.store.group_retire(1) => panic!("its leader has not reported yet"),
        () = accepted => {}
    }
    server = restart(server).await;
    eventually("it is retired without the client", || stage(&server.store, 1) == Some(Retired)).await;
    for is_flushed in [false, true] {
        if is_flushed {
            server.store.defragment().await.expect("flushed");
        }
        server = restart(server).await;
        assert_eq!((running(&server.store), stage(&server.store, 1)), (vec![0, 2], Some(Retired)));
        assert_eq!(told(&mut watch_all(&server, 2), want.len()).await, want, "flushed: {is_flushed}");
        assert!(has_segments_of(&server, 1));
    }

    // One value stays in the group's entries.
    server.store.delete_range(delete("b1", "c")).await.expect("deleted");
    write(&server, "a", 40, &value).await;
    compact(&server).await;
    assert_eq!(stage(&server.store, 1), None, "it is dropped");
    server = restart(server).await;
    server.store.defragment().await.expect("freed");
    eventually("its segments are freed", || !has_segments_of(&server, 1)).await;
    server = restart(server).await;
    let log = server.store.engine().log();
    assert_eq!((log.bounds(1), log.vote(1), running(&server.store)), (None, None, vec![0, 2]));
    assert_eq!(server.get("b0", 0).await.expect("it was relocated").value, value);
    server.kill().await;
    let disk: Arc<dyn Disk> = Arc::new(disk);
    assert_eq!(engine::check::check(&disk, &mut |_| {}).expect("checked").damages, []);
}

#[tokio::test(start_paused = true)]
async fn a_group_drains_until_an_unavailable_member_has_its_log() {
    let mut cluster = settled().await;
    cluster.kill(3).await;
    let want = write(cluster.server(1), "b", 20, "x").await;
    cluster.store(1).group_retire(1).await.expect("accepted");
    assert_eq!(stage(cluster.store(1), 1), Some(Draining));
    let notes = cluster.store(1).range_plan().await.expect("planned").notes;
    assert!(notes[0].starts_with("group 1 is draining"), "{notes:?}");
    assert!(owners(cluster.server(1)).iter().all(|(_, group)| *group != 1));
    assert_eq!(cluster.store(2).range_change(to("c", 1)).await, Err(Error::GroupDraining));

    // Another home leader finishes the retirement.
    cluster.kill(1).await;
    cluster.open(3).await;
    eventually("the member has caught up", || stage(cluster.store(3), 1).is_some()).await;
    cluster.open(1).await;
    for id in 1..=3 {
        eventually("it is retired", || stage(cluster.store(id), 1) == Some(Retired)).await;
        assert_eq!(told(&mut watch_all(cluster.server(id), 2), want.len()).await, want, "member {id}");
    }
}

#[tokio::test(start_paused = true)]
async fn members_leave_and_join_during_and_after_a_retirement() {
    let mut cluster = settled().await;
    cluster.kill(3).await;
    let want = write(cluster.server(1), "b", 20, "x").await;
    cluster.store(1).group_retire(1).await.expect("accepted");
    cluster.store(1).member_change(MemberChange::Remove(3)).await.expect("removed");
    eventually("it is retired", || stage(cluster.store(1), 1) == Some(Retired)).await;

    let new = cluster.add(false).await.expect("added");
    cluster.join_and_serve(new).await;
    cluster.decided_by(&[1, 2, new]).await;
    assert_eq!(running(cluster.store(new)), [0, 2]);
    assert_eq!(
        told(&mut watch_all(cluster.server(new), 2), want.len()).await,
        want,
        "the history came along"
    );
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lost_entries_of_a_retired_group_gets_a_new_store() {
    let mut cluster = settled().await;
    cluster.kill(3).await;
    let old_copy = cluster.disks[2].crash(1);
    cluster.open(3).await;
    let want = write(cluster.server(1), "b", 20, "x").await;
    cluster.store(1).group_retire(1).await.expect("accepted");
    assert_eq!(stage(cluster.store(1), 1), Some(Retired));

    cluster.kill(3).await;
    cluster.disks[2] = old_copy;
    cluster.open(3).await;
    cluster.give_up(3).await;
    cluster.join_and_serve(3).await;
    assert_eq!(told(&mut watch_all(cluster.server(3), 2), want.len()).await, want);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_goes_back_to_one_group_and_new_groups_get_new_ids() {
    let disk = MemoryDisk::new();
    let mut server = open_divided(&disk).await;
    for group in [2, 1] {
        server.store.group_retire(group).await.expect("accepted");
    }
    for is_flushed in [false, true] {
        if is_flushed {
            server.store.defragment().await.expect("flushed");
        }
        server.kill().await;
        server = open_divided(&disk).await;
        server.put("b", "x").await;
        assert_eq!(running(&server.store), [0], "flushed: {is_flushed}");
    }
    for id in 3..18 {
        assert_eq!(server.store.group_add().await, Ok(id));
    }
    assert_eq!(server.store.group_add().await, Err(Error::TooManyGroups));
    server.store.group_retire(17).await.expect("accepted");
    assert_eq!(server.store.group_add().await, Ok(18));
    server.store.range_change(to("b", 18)).await.expect("moved");
    server.put("b", "y").await;
    assert_eq!(
        server.store.groups().expect("known").last().map(|last| (last.group, last.txns)),
        Some((18, 1))
    );
}

#[tokio::test(start_paused = true)]
async fn what_cannot_be_retired_is_rejected_with_the_reason() {
    let server = open_divided(&MemoryDisk::new()).await;
    let pinned = serde_json::json!({"paused": true, "pins": [{"prefix": "c", "group": 2}]});
    server.store.set_range_policy(&serde_json::from_value(pinned).expect("a policy")).await.expect("set");
    for (group, want, why) in [
        (2, Err(Error::GroupPinned("c".to_owned())), "a pin names it"),
        (0, Err(Error::HomeGroupRequired), "the home group"),
        (3, Err(Error::GroupNotFound), "it never existed"),
        (u32::MAX, Err(Error::GroupNotFound), "nor did this"),
        (1, Ok(()), "it runs"),
        (1, Ok(()), "a retry"),
    ] {
        assert_eq!(server.store.group_retire(group).await, want, "{why}");
    }
    assert_eq!(server.store.range_change(to("b", 1)).await, Err(Error::GroupNotFound));
    assert_eq!(server.store.group_lead(1, 0).await, Err(Error::GroupNotFound));
}

#[tokio::test(start_paused = true)]
async fn a_retired_group_keeps_its_log_until_the_retirement_is_flushed() {
    let server = open_divided(&MemoryDisk::new()).await;
    let is_kept = || server.store.engine().log().groups().contains(&1);
    server.upkeep.send_replace(false);
    server.put("b", "x").await;
    server.store.group_retire(1).await.expect("accepted");
    server.put("a", "x").await;
    compact(&server).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!((stage(&server.store, 1), is_kept()), (None, true), "a restart would replay its entries");
    server.upkeep.send_replace(true);
    server.store.defragment().await.expect("flushed");
    eventually("its log has ended", || !is_kept()).await;
}
