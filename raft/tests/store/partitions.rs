//! Three members on a faulty network: elections, lost writes, and replayed or malformed peer messages.

use std::time::Duration;

use raft::request::LeaseGrant;
use raft::{Error, WatchCreate};
use tokio::time::Instant;

use crate::harness::cluster::Cluster;
use crate::harness::{bytes, division, events, next, put, range, silent, wait_while, watching};

/// The two members that do not lead.
fn others(leader: u64) -> [u64; 2] {
    [leader % 3 + 1, (leader + 1) % 3 + 1]
}

/// Starts three members whose peer traffic is recorded.
async fn recorded() -> Cluster {
    let cluster = Cluster::new(3);
    cluster.network.record();
    cluster.started().await
}

/// Retries a put at member `id` until it succeeds. Returns the time taken.
async fn until_written(cluster: &Cluster, id: u64) -> Duration {
    let began = Instant::now();
    loop {
        match cluster.store(id).put(put("until", "written")).await {
            Ok(_) => return began.elapsed(),
            Err(Error::LeaderChanged | Error::Timeout) => {}
            Err(error) => panic!("{error}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_raft_rejects_while_the_quorum_is_late_is_retried_and_applied_once() {
    for (leader, key) in [(1, "a"), (2, "b"), (3, "c")] {
        let cluster = division::settled().await;
        let before = cluster.server(leader).put(key, "before").await;
        let hold = |hold| others(leader).map(|other| cluster.network.hold(other, leader, hold));
        hold(true);
        // This wait is longer than the leader's lease, and shorter than any election timeout.
        tokio::time::sleep(Duration::from_millis(520)).await;
        let release = async {
            tokio::time::sleep(Duration::from_millis(30)).await;
            hold(false);
        };
        let (revision, ()) = tokio::join!(cluster.server(leader).put(key, "late"), release);
        assert_eq!(
            (revision, cluster.server(leader).put(key, "after").await),
            (before + 1, before + 2),
            "{key}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn members_elect_and_serve_at_round_trips_of_up_to_an_election_timeout() {
    for one_way_ms in [150, 300, 450] {
        let mut cluster = Cluster::start(3).await;
        (1..=3).for_each(|id| cluster.network.delay(id, Duration::from_millis(one_way_ms)));
        let first_term = cluster.store(cluster.leader().await).status().raft_term;
        for survivors in [3, 2] {
            let leader = cluster.leader().await;
            let term = cluster.store(leader).status().raft_term;
            assert!(term <= first_term + 2, "{one_way_ms} ms: more than one split vote up to term {term}");
            for _ in 0..5 {
                let revision = cluster.server(leader).put("k", "v").await;
                let read = cluster.server(leader).get("k", 0).await.expect("it was written");
                assert_eq!(read.mod_revision, revision);
                tokio::time::sleep(Duration::from_millis(730)).await;
            }
            assert_eq!(
                cluster.store(leader).status().raft_term,
                term,
                "{one_way_ms} ms, {survivors} members"
            );
            cluster.kill(leader).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_follower_completes_the_quorum_when_the_near_one_fails() {
    let mut cluster = Cluster::start(3).await;
    let [leader, near, distant] = cluster.roles().await;
    cluster.network.delay(distant, Duration::from_millis(200));
    cluster.server(distant).put("k", "before").await;
    cluster.kill(near).await;
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_millis(330)).await;
        let took = until_written(&cluster, leader).await;
        assert!(took < Duration::from_millis(410), "{took:?} is more than one round trip");
    }
}

#[tokio::test(start_paused = true)]
async fn long_round_trips_are_logged_with_the_flag_to_change() {
    let warnings = crate::harness::logs::warnings_of(async {
        let cluster = Cluster::start(3).await;
        let [leader, follower, _] = cluster.roles().await;
        for _ in 0..8 {
            cluster.network.hold(leader, follower, true);
            let release = async {
                tokio::time::sleep(Duration::from_millis(300)).await;
                cluster.network.hold(leader, follower, false);
            };
            tokio::join!(
                cluster.store(follower).member_states(),
                cluster.server(follower).get("a", 0),
                release
            );
        }
    });
    let warnings = warnings.await;
    assert!(
        warnings.iter().any(|line| line.contains("--election-timeout") && line.contains("round_trip_ms=")),
        "{warnings:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_hears_nobody_is_replaced() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    // The leader can send but not receive. Its heartbeats alone must not prevent an election.
    cluster.network.hold_all(&others(leader), &[leader], true);
    let took = until_written(&cluster, others(leader)[0]).await;
    assert!(took < Duration::from_secs(5), "it took {took:?}");
    let next = cluster.store(others(leader)[0]).status().leader;
    assert_ne!(next, leader);
    cluster.network.hold_all(&others(leader), &[leader], false);
    // The old leader must step down before a write through it can succeed.
    until_written(&cluster, leader).await;
    assert_eq!(cluster.store(leader).status().leader, next, "it follows");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_hears_nobody_disturbs_nobody() {
    let cluster = Cluster::start(3).await;
    let [leader, deaf, _] = cluster.roles().await;
    let term = cluster.store(leader).raft_term();
    cluster.network.hold_all(&others(deaf), &[deaf], true);
    for round in 0..100 {
        let began = Instant::now();
        cluster.server(leader).put("a", "1").await;
        assert!(began.elapsed() < Duration::from_millis(100), "put {round} took {:?}", began.elapsed());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    cluster.network.hold_all(&others(deaf), &[deaf], false);
    cluster.server(deaf).put("a", "2").await;
    assert_eq!(cluster.store(leader).status().leader, leader, "nobody had a reason to choose another one");
    assert_eq!(cluster.store(deaf).raft_term(), term);
}

#[tokio::test(start_paused = true)]
async fn who_is_behind_but_hears_its_leader_does_not_stand() {
    let mut cluster = Cluster::start(3).await;
    let [leader, behind, _] = cluster.roles().await;
    let term = cluster.store(leader).raft_term();
    cluster.kill(behind).await;
    // The follower's missing entries are only on the leader's disk, whose reads are stalled.
    cluster.server(leader).disk_reads.send_replace(false);
    cluster.server(leader).fill((0..100).map(|n| format!("k{n}")), &"v".repeat(1_000)).await;
    cluster.open(behind).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(cluster.store(behind).revision() < cluster.store(leader).revision(), "it is behind");
    cluster.server(leader).disk_reads.send_replace(true);
    cluster.joined(behind).await;
    for id in 1..=3 {
        let status = cluster.store(id).status();
        assert_eq!((status.leader, status.raft_term), (leader, term), "member {id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hand_over_whose_votes_are_lost_ends_well() {
    let cluster = Cluster::start(3).await;
    for round in 0..6 {
        let [leader, to, third] = cluster.roles().await;
        // The transferee campaigns in a higher term, but its vote requests are stalled.
        cluster.network.hold_all(&[to], &[leader, third], true);
        let moved = cluster.store(leader).move_leader(to).await;
        assert_eq!(moved, Err(Error::Timeout), "round {round}");
        tokio::time::sleep(Duration::from_millis(500 * round)).await;
        let took = until_written(&cluster, third).await;
        assert!(took < Duration::from_secs(5), "round {round}: {took:?} without it");
        cluster.network.hold_all(&[to], &[leader, third], false);
        let took = until_written(&cluster, to).await;
        assert!(took < Duration::from_secs(3), "round {round}: {took:?} after it was heard again");
        let term = cluster.store(cluster.leader().await).raft_term();
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(cluster.store(third).raft_term(), term, "round {round}: they are at peace");
    }
}

#[tokio::test(start_paused = true)]
async fn leases_kept_alive_by_others_outlive_a_leader_that_was_away() {
    let cluster = Cluster::start(3).await;
    let [leader, other, _] = cluster.roles().await;
    let store = cluster.store(other).clone();
    let id = store.lease_grant(LeaseGrant { id: 5, ttl_seconds: 5 }).await.expect("granted").answer.id;
    store.put(raft::request::Put { lease: id, ..put("a", "v") }).await.expect("put");
    cluster.network.cut(leader, true);
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(store.lease_keep_alive(id).await.expect("renewed").answer, 5);
    }
    cluster.network.cut(leader, false);
    tokio::time::sleep(Duration::from_secs(3)).await;
    for id in 1..=3 {
        assert!(cluster.server(id).get("a", 0).await.is_some(), "member {id}: it was renewed 3 s ago");
    }
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(cluster.server(leader).get("a", 0).await, None, "it ended");
}

#[tokio::test(start_paused = true)]
async fn a_watch_at_a_member_that_is_behind_tells_nothing_below_its_start() {
    let cluster = Cluster::start(3).await;
    let [leader, behind, _] = cluster.roles().await;
    cluster.network.hold(leader, behind, true);
    cluster.server(leader).count_up("k", 5).await;
    let start_revision = cluster.store(leader).revision() + 1;
    let watch =
        WatchCreate { key: bytes("k"), progress_notify: true, start_revision, ..WatchCreate::default() };
    let mut stream = watching(cluster.store(behind), watch).await;
    stream.progress();
    silent(&mut stream).await;
    cluster.network.hold(leader, behind, false);
    wait_while(Duration::from_millis(10), || cluster.store(behind).revision() < start_revision - 1).await;
    stream.progress();
    silent(&mut stream).await;
    cluster.server(leader).put("k", "5").await;
    assert_eq!(events(&next(&mut stream).await), [format!("put k=5@{start_revision}")]);
    stream.progress();
    assert_eq!(next(&mut stream).await.revision, start_revision);
}

#[tokio::test(start_paused = true)]
async fn progress_of_a_quiet_watch_is_answered_at_once_at_any_member() {
    let cluster = Cluster::start(3).await;
    for id in 1..=3 {
        let revision = cluster.server(id).put("busy", "1").await;
        let mut stream =
            watching(cluster.store(id), WatchCreate { key: bytes("quiet"), ..WatchCreate::default() }).await;
        stream.progress();
        let progress = next(&mut stream).await;
        assert_eq!((progress.watch_id, progress.revision), (-1, revision), "at {id}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_a_peer_says_again_changes_nothing() {
    let cluster = recorded().await;
    let first = cluster.leader().await;
    cluster.server(first).put("a", "1").await;
    let second = others(first)[0];
    cluster.store(first).move_leader(second).await.expect("moved");
    let third = others(second)[0];
    let revision = cluster.server(second).put("a", "2").await;
    let term = cluster.store(second).raft_term();
    // Replay the former leader's votes, entries and heartbeats to both other members.
    for to in others(first) {
        let said = cluster.network.said(first, to);
        assert!(said.iter().map(Vec::len).sum::<usize>() > 1_000, "it has led: {said:?}");
        for said in said {
            let (hello, rest) = said.split_at(frame_len(&said));
            let (ended, answered) = cluster.network.say(to, hello, rest, Duration::from_secs(1)).await;
            // The connection for requests to the new leader has carried only its handshake.
            let least = if rest.is_empty() { 0 } else { 50 };
            assert!(!ended && answered > least, "it is answered as anybody is: {answered} bytes");
        }
    }
    for id in 1..=3 {
        assert_eq!(cluster.server(id).get("a", 0).await.expect("there").mod_revision, revision, "at {id}");
    }
    let status = cluster.store(third).status();
    assert_eq!((status.leader, status.raft_term), (second, term));
}

/// Length of the first frame.
fn frame_len(bytes: &[u8]) -> usize {
    17 + u32::from_le_bytes(bytes[..4].try_into().expect("four bytes")) as usize
}

/// Encodes a frame of the peer protocol.
fn frame(id: u64, kind: u8, body: &[u8]) -> Vec<u8> {
    let checked = [&id.to_le_bytes()[..], &[kind], body].concat();
    let len = u32::try_from(body.len()).expect("short");
    [&len.to_le_bytes()[..], &crc32fast::hash(&checked).to_le_bytes(), &checked].concat()
}

#[tokio::test(start_paused = true)]
async fn nonsense_from_a_peer_is_dropped_and_counted() {
    let cluster = recorded().await;
    let [leader, victim, _] = cluster.roles().await;
    let said = cluster.network.said(leader, victim).concat();
    let hello = &said[..frame_len(&said)];
    let refused = || cluster.store(victim).metrics().peer_refusals;
    let mut damaged = frame(1, 1, b"entries");
    damaged[20] ^= 1;
    let endless = [&u32::MAX.to_le_bytes()[..], &[0; 64]].concat();
    let early = [hello, &frame(1, 2, &[])].concat();
    for (hello, rest, ends, why) in [
        (&b"GET / HTTP/1.1\r\n\r\n and so on"[..], vec![], true, "no peer at all"),
        (&frame(0, 0, b"hello"), vec![], true, "a hello that is none"),
        (&early, vec![], true, "more than a hello"),
        (hello, damaged, true, "a frame that was damaged"),
        (hello, endless, true, "a frame without end"),
        (hello, frame(1, 1, &[255; 40]), false, "entries that are none"),
        (hello, frame(1, 2, &[]), false, "a vote that is none"),
        (hello, frame(1, 16, &[255; 99]), false, "a request that is none"),
        (hello, frame(1, 99, &[]), false, "a kind that there is not"),
    ] {
        let before = refused();
        let (ended, _) = cluster.network.say(victim, hello, &rest, Duration::from_millis(300)).await;
        assert_eq!(ended, ends, "{why}");
        assert_eq!(refused(), before + 1, "{why}: it is counted");
    }
    cluster.server(victim).put("a", "1").await;
    assert_eq!(cluster.store(victim).status().leader, leader, "nobody else noticed");
}

#[tokio::test(start_paused = true)]
async fn whoever_asked_a_leader_and_takes_its_place_does_not_wait_for_it() {
    let cluster = Cluster::start(3).await;
    for round in 0..6 {
        let leader = cluster.leader().await;
        let others = others(leader);
        // The leader receives both followers' read requests, but cannot respond.
        cluster.network.hold_all(&[leader], &others, true);
        let read = |id: u64| {
            let store = cluster.store(id).clone();
            tokio::spawn(async move { store.range(range("a", "")).await })
        };
        let reads = others.map(read);
        wait_while(Duration::from_millis(10), || !others.contains(&cluster.store(others[0]).status().leader))
            .await;
        cluster.network.hold_all(&[leader], &others, false);
        for read in reads {
            read.await.expect("no panic").unwrap_or_else(|error| panic!("round {round}: {error}"));
        }
    }
}
