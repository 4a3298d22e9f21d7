//! Three members: replication, requests at any member, and the loss of one member.

use std::sync::atomic::Ordering;
use std::time::Duration;

use raft::Error;
use raft::request::{Alarm, AlarmKind, LeaseGrant, Put, Range};

use crate::harness::cluster::Cluster;
use crate::harness::division::told;
use crate::harness::{bytes, next, poll, put, range, wait_while, watch, watching};

#[tokio::test(start_paused = true)]
async fn what_is_written_at_one_member_is_read_at_all() {
    let cluster = Cluster::start(3).await;
    for id in 1..=3 {
        let revision = cluster.server(id).put("a", &format!("by {id}")).await;
        for reader in 1..=3 {
            let pair = cluster.server(reader).get("a", 0).await.expect("written");
            assert_eq!(
                (pair.mod_revision, &pair.value[..]),
                (revision, format!("by {id}").as_bytes()),
                "at {reader}"
            );
        }
        let request = Range { serializable: true, ..range("a", "") };
        let own = cluster.store(id).range(request).await.expect("range").revision;
        assert!(own >= revision, "whoever wrote can read it there without asking");
    }
    let members = cluster.store(1).members();
    assert!(members.iter().all(|member| !member.client_urls.is_empty()), "{members:?}");
    for id in 2..=3 {
        assert_eq!(cluster.store(id).members(), members, "all know the same members");
    }
}

#[tokio::test(start_paused = true)]
async fn they_go_on_without_a_leader_that_was_killed() {
    let mut cluster = Cluster::start(3).await;
    let mut revision = cluster.server(1).put("a", "0").await;
    // Many rounds, to expose repeated split votes between the two survivors.
    for round in 0..50 {
        let [leader, other, _] = cluster.roles().await;
        cluster.kill(leader).await;
        let began = tokio::time::Instant::now();
        // A write that was under way might have an unknown outcome; this one begins afterwards.
        let next = loop {
            match cluster.store(other).put(put("a", &round.to_string())).await {
                Ok(answer) => break answer.revision,
                Err(Error::LeaderChanged) => {}
                Err(error) => panic!("round {round}: {error}"),
            }
        };
        assert!(next > revision, "round {round}: {next} after {revision}");
        assert!(began.elapsed() < Duration::from_secs(2), "round {round}: it took {:?}", began.elapsed());
        revision = next;
        cluster.serve(leader).await;
        let pair = cluster.server(leader).get("a", 0).await.expect("there");
        assert_eq!(pair.mod_revision, revision, "round {round}: who comes back catches up");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_says_at_once_that_it_leads() {
    let cluster = Cluster::start(3).await;
    let mut leader = cluster.leader().await;
    for round in 0..20 {
        let next = leader % 3 + 1;
        cluster.store(leader).move_leader(next).await.expect("moved");
        // Calls that need a leader would be refused otherwise.
        assert_eq!(cluster.store(next).status().leader, next, "round {round}");
        leader = next;
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_at_a_follower_sees_every_change_once() {
    let cluster = Cluster::start(3).await;
    let [leader, follower, _] = cluster.roles().await;
    let mut stream = watching(cluster.store(follower), watch("k", "", 0)).await;
    cluster.server(leader).count_up("k", 20).await;
    let seen = told(&mut stream, 20).await;
    let first = cluster.store(leader).revision() - 19;
    let want: Vec<String> = (0..20).map(|n| format!("put k={n}@{}", first + n)).collect();
    assert_eq!(seen, want);
    stream.progress();
    assert!(next(&mut stream).await.revision >= first + 19);
}

#[tokio::test(start_paused = true)]
async fn leases_live_on_when_the_leader_dies() {
    let mut cluster = Cluster::start(3).await;
    let [leader, follower, _] = cluster.roles().await;
    let store = cluster.store(follower).clone();
    let id = store.lease_grant(LeaseGrant { id: 5, ttl_seconds: 10 }).await.expect("grant").answer.id;
    store.put(Put { lease: id, ..put("a", "v") }).await.expect("put");
    tokio::time::sleep(Duration::from_secs(6)).await;
    let left = store.lease_time_to_live(id, true).await.expect("ttl").answer;
    assert!((3..=4).contains(&left.ttl_seconds), "{left:?}: the leader's time, not the follower's");
    assert_eq!(left.keys, [bytes("a")]);
    store.lease_keep_alive(id).await.expect("renewed");
    cluster.kill(leader).await;
    tokio::time::sleep(Duration::from_secs(8)).await;
    assert!(cluster.server(follower).get("a", 0).await.is_some(), "it was renewed 8 s ago");
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.server(follower).get("a", 0).await, None, "it ended");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_was_cut_off_ends_no_lease_when_it_comes_back() {
    let cluster = Cluster::start(3).await;
    let store = cluster.store(1).clone();
    let id = store.lease_grant(LeaseGrant { id: 5, ttl_seconds: 10 }).await.expect("grant").answer.id;
    // Isolate every member, so that no leader can be elected and no lease renewed.
    for member in 1..=3 {
        cluster.network.cut(member, true);
    }
    tokio::time::sleep(Duration::from_secs(60)).await;
    for member in 1..=3 {
        cluster.network.cut(member, false);
    }
    assert_eq!(store.lease_keep_alive(id).await.expect("renewed").answer, 10, "it waited for its holder");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_follower_catches_up_however_long_it_was_away() {
    let mut cluster = Cluster::start(3).await;
    let [leader, away, _] = cluster.roles().await;
    cluster.kill(away).await;
    // Write enough to cause flushes, seal segments, and exceed the in-memory tail of the log.
    cluster.server(leader).fill((0..1_500).map(|n| format!("k{}", n % 50)), &"v".repeat(1_000)).await;
    let released = || cluster.store(leader).engine().stats().segments_released;
    cluster.store(leader).compact(cluster.store(leader).revision()).await.expect("compact");
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(released(), 0, "nobody else can give the one that is away what it lacks");
    let status = cluster.store(leader).status();
    assert!(status.log_held_bytes > 1_000_000, "{status:?}");
    assert!(status.db_size < 300_000, "fifty keys of a thousand bytes, and some segments: {status:?}");
    cluster.serve(away).await;
    let last = cluster.server(away).get("k49", 0).await.expect("there");
    assert_eq!(last.mod_revision, cluster.store(leader).revision());
    tokio::time::sleep(Duration::from_secs(5)).await;
    for id in 1..=3 {
        let released = cluster.store(id).engine().stats().segments_released;
        assert!(released > 5, "member {id} let go of {released} segments once all had them");
        let status = cluster.store(id).status();
        assert_eq!(status.log_held_bytes, 0, "nobody lacks anything: {status:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn nobody_waits_for_the_disk_while_a_follower_catches_up() {
    let mut cluster = Cluster::start(3).await;
    let [leader, away, _] = cluster.roles().await;
    cluster.kill(away).await;
    // Stall the leader's disk reads. Only the lagging follower should have to wait for them.
    cluster.server(leader).disk_reads.send_replace(false);
    cluster.server(leader).fill((0..200).map(|n| format!("k{n}")), &"v".repeat(1_000)).await;
    cluster.open(away).await;
    for n in 0..100 {
        let began = tokio::time::Instant::now();
        cluster.server(leader).put("k", &n.to_string()).await;
        assert!(began.elapsed() < Duration::from_millis(50), "put {n} took {:?}", began.elapsed());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let (has, all) = (cluster.store(away).revision(), cluster.store(leader).revision());
    assert!(has < all - 200, "it has {has} of {all}, although nobody could read them");
    cluster.server(leader).disk_reads.send_replace(true);
    cluster.joined(away).await;
    assert_eq!(cluster.server(away).get("k", 0).await.expect("there").value, bytes("99"));
    assert!(cluster.server(leader).reads.load(Ordering::Relaxed) > 0, "the log's tail was not enough");
}

#[tokio::test(start_paused = true)]
async fn a_follower_without_space_stops_puts_in_its_own_name() {
    let mut cluster = Cluster::start(3).await;
    let [leader, follower, _] = cluster.roles().await;
    cluster.kill(follower).await;
    cluster.quotas.insert(follower, 100_000);
    cluster.serve(follower).await;
    let alarm = Alarm { member: follower, kind: AlarmKind::NoSpace };
    let store = cluster.store(leader).clone();
    for round in 0..3 {
        let mut puts = 0;
        while store.put(put("a", &"v".repeat(2_000))).await != Err(Error::NoSpace) {
            puts += 1;
            assert!(puts < 5_000, "round {round}: {:?}", cluster.store(follower).status());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(store.alarms(), [alarm], "round {round}");
        store.delete_range(crate::harness::delete("b", "")).await.expect("deletions go on");
        store.compact(store.revision()).await.expect("compactions go on");
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(store.alarms(), [], "round {round}: {:?}", cluster.store(follower).status());
    }
    // A manually raised alarm is never cleared automatically, whichever member took the request.
    store.alarm_raise(alarm).await.expect("raised");
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(store.alarms(), [alarm]);
}

/// Three members whose logs and memtables are never full.
async fn roomy() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.options.log.segment_bytes = 8 << 20;
    cluster.options.memtable_bytes_max = 8 << 20;
    cluster.options.log_bytes_max_since_flush = 64 << 20;
    cluster.started().await
}

#[tokio::test(start_paused = true)]
async fn a_follower_gets_its_space_back_though_its_leader_has_plenty() {
    let mut cluster = roomy().await;
    let [leader, follower, _] = cluster.roles().await;
    cluster.kill(follower).await;
    cluster.quotas.insert(follower, 400_000);
    cluster.serve(follower).await;
    let store = cluster.store(leader).clone();
    let mut puts = 0;
    while store.put(put(&format!("k{}", puts % 3), &"v".repeat(20_000))).await != Err(Error::NoSpace) {
        puts += 1;
        assert!(puts < 500, "{:?}", cluster.store(follower).status());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    store.compact(store.revision()).await.expect("compactions go on");
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(store.alarms(), [], "{:?}", cluster.store(follower).engine().stats());
}

#[tokio::test(start_paused = true)]
async fn every_member_gives_back_its_space_when_it_is_asked() {
    let cluster = roomy().await;
    let leader = cluster.leader().await;
    cluster.server(leader).fill((0..60).map(|n| format!("k{}", n % 3)), &"v".repeat(20_000)).await;
    cluster.store(leader).compact(cluster.store(leader).revision()).await.expect("compacted");
    for id in 1..=3 {
        cluster.store(id).defragment().await.expect("defragmented");
        let stats = cluster.store(id).engine().stats();
        assert!(stats.db_size_bytes < 200_000, "member {id} has 60,000 bytes alive: {stats:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lost_its_data_does_not_return() {
    let mut cluster = Cluster::start(3).await;
    let [leader, wiped, _] = cluster.roles().await;
    cluster.kill(wiped).await;
    cluster.wipe(wiped);
    cluster.open(wiped).await;
    cluster.server(leader).put("a", "1").await;
    let joined = tokio::time::timeout(Duration::from_secs(10), cluster.store(wiped).joined()).await;
    assert_eq!(joined, Ok(Err(Error::Wiped)), "it has promised more than it knows");
    assert_eq!(cluster.store(wiped).revision(), 1, "nobody sends it anything");
}

#[tokio::test(start_paused = true)]
async fn a_member_wiped_before_its_first_word_does_not_return_either() {
    let mut cluster = Cluster::new(3);
    cluster.open_all(1..=3).await;
    // Member 3 never publishes its attributes, but it votes and acknowledges entries.
    cluster.joined(1).await;
    cluster.joined(2).await;
    let revision = cluster.server(1).put("a", "1").await;
    wait_while(Duration::from_millis(10), || cluster.store(3).revision() < revision).await;
    cluster.kill(3).await;
    cluster.wipe(3);
    cluster.open(3).await;
    let joined = tokio::time::timeout(Duration::from_secs(10), cluster.store(3).joined()).await;
    assert_eq!(joined, Ok(Err(Error::Wiped)), "it has promised more than it knows");
    assert_eq!(cluster.store(3).revision(), 1, "nobody sends it anything");
    cluster.server(1).put("a", "2").await;
}

#[tokio::test(start_paused = true)]
async fn a_wiped_member_is_no_majority_with_one_that_was_away() {
    let mut cluster = Cluster::start(3).await;
    // Nothing is flushed yet, so after a restart the member must learn the commit index from its peers.
    cluster.kill(1).await;
    let revision = cluster.server(2).put("a", "1").await;
    cluster.kill_all([2, 3]).await;
    cluster.wipe(3);
    cluster.open(3).await;
    cluster.open(1).await;
    let ended = tokio::time::timeout(Duration::from_secs(20), cluster.store(3).failed()).await;
    assert_eq!(ended, Ok(Error::Wiped), "it is told");
    assert_eq!(cluster.store(1).status().leader, 0, "the put would be lost");
    cluster.serve(2).await;
    cluster.joined(1).await;
    assert_eq!(cluster.server(1).get("a", 0).await.expect("there").mod_revision, revision);
}

/// Waits until member `id` sees `want` active alarms.
async fn until_alarms(cluster: &Cluster, id: u64, want: usize) {
    poll(10, 10, async || cluster.store(id).alarms(), |alarms| alarms.len() == want).await;
}

#[tokio::test(start_paused = true)]
async fn the_alarm_of_a_member_without_space_ends_when_that_is_away() {
    let mut cluster = Cluster::start(3).await;
    let [leader, short, _] = cluster.roles().await;
    cluster.kill(short).await;
    cluster.quotas.insert(short, 1);
    cluster.serve(short).await;
    until_alarms(&cluster, leader, 1).await;
    assert!(matches!(cluster.store(leader).put(put("a", "1")).await, Err(Error::NoSpace)));
    cluster.kill(short).await;
    until_alarms(&cluster, leader, 0).await;
    cluster.server(leader).put("a", "1").await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn leadership_moves_without_an_error_or_a_pause() {
    let cluster = Cluster::start(3).await;
    let mut leader = cluster.leader().await;
    let (done, stopped) = tokio::sync::watch::channel(false);
    let writers: Vec<_> = (1..=3)
        .map(|id| {
            let (store, stopped) = (cluster.store(id).clone(), stopped.clone());
            tokio::spawn(async move {
                let (mut written, mut longest) = (0, Duration::ZERO);
                while !*stopped.borrow() {
                    let began = tokio::time::Instant::now();
                    store.put(put(&format!("w{id}"), "v")).await.expect("nobody notices");
                    longest = longest.max(began.elapsed());
                    written += 1;
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                (written, longest)
            })
        })
        .collect();
    for round in 0..10 {
        let next = leader % 3 + 1;
        if round % 2 == 0 {
            cluster.store(leader).move_leader(next).await.expect("it moves");
            assert_eq!(cluster.leader().await, next, "round {round}");
        } else {
            cluster.store(leader).hand_over().await;
        }
        let now = cluster.leader().await;
        assert_ne!(now, leader, "round {round}");
        leader = now;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    done.send_replace(true);
    let mut revision = 1;
    for writer in writers {
        let (written, longest) = writer.await.expect("no error");
        assert!(longest < Duration::from_millis(200), "a write took {longest:?}");
        revision += written;
    }
    assert_eq!(cluster.store(leader).revision(), revision, "each was written once");
}

#[tokio::test(start_paused = true)]
async fn the_last_one_that_stops_waits_for_nobody() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    cluster.kill_all((1..=3).filter(|id| *id != leader)).await;
    let began = tokio::time::Instant::now();
    cluster.store(leader).hand_over().await;
    assert!(began.elapsed() < Duration::from_millis(100), "it took {:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn who_has_no_leader_knows_it() {
    let cluster = Cluster::start(3).await;
    let [leader, other, _] = cluster.roles().await;
    cluster.network.cut(leader, true);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(cluster.store(leader).status().leader, 0, "it was cut off from the others");
    let next = cluster.store(other).status().leader;
    assert!(next != 0 && next != leader, "the others have chosen {next}");
    let refused = cluster.store(leader).put(put("a", "1")).await;
    assert_eq!(refused.map(|answer| answer.revision), Err(Error::Timeout));
    cluster.network.cut(leader, false);
    cluster.server(leader).put("a", "2").await;
    assert_eq!(cluster.store(leader).status().leader, next, "it follows again");
}
