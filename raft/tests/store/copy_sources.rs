//! A copy leaves a source that is silent or slow, keeps what it has, and is not lost to a short fault.

use std::time::Duration;

use engine::disk::Disk as _;
use raft::Division;
use sorted::moved_entries;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::cluster::{Cluster, slot};
use crate::harness::division::{spread, three};
use crate::harness::logs::{lines_of, warnings_of};
use crate::harness::{files_with, puts, wait_while};
use crate::sets::until;

const SECOND: Duration = Duration::from_secs(1);
const VALUE_BYTES: u64 = 40_000;
const LEADER: u64 = 1;
const FOLLOWER: u64 = 2;
const COPIER: u64 = 3;

/// A cluster whose member 3 has given up its store. The others have `values` values, which are in the log
/// unless it `is_compacted`.
async fn behind(division: &Division, values: u64, is_compacted: bool) -> Cluster {
    let mut cluster = Cluster::divided(3, division);
    (cluster.options.log.segment_bytes, cluster.options.log_bytes_max_since_flush) = (1 << 20, 2 << 20);
    cluster.kept_log_bytes = 2 << 20;
    let mut cluster = cluster.started().await;
    until("the version is raised", async || cluster.store(LEADER).allows(raft::FormatVersion::NEWEST)).await;
    if division.groups > 1 {
        spread(&cluster).await;
    }
    cluster.store(cluster.leader().await).move_leader(LEADER).await.expect("a transfer");
    cluster.store(COPIER).hand_over().await;
    cluster.kill(COPIER).await;
    sleep(2 * SECOND).await;
    // The log moves past the member.
    for _ in 0..4 {
        cluster.server(LEADER).fill(["a0", "b1", "c2"].repeat(4), &"v".repeat(200_000)).await;
        compact(&cluster).await;
        sleep(2 * SECOND).await;
    }
    for n in 0..values {
        let key = format!("{}{n}", ["a", "b", "c"][n as usize % 3]);
        cluster.server(LEADER).put(&key, &format!("{n:05}").repeat(VALUE_BYTES as usize / 5)).await;
    }
    if is_compacted {
        compact(&cluster).await;
    }
    sleep(2 * SECOND).await;
    cluster.open(COPIER).await;
    cluster.give_up(COPIER).await;
    cluster
}

async fn compact(cluster: &Cluster) {
    let revision = cluster.server(LEADER).put("a0", "changed").await;
    cluster.store(LEADER).compact(revision).await.expect("compacted");
}

fn sent_bytes(cluster: &Cluster, from: u64) -> u64 {
    let peers = cluster.store(from).peer_traffic();
    peers.iter().find(|peer| peer.member == COPIER).map_or(0, |peer| peer.sent_bytes)
}

/// Makes member 3 copy the store while `faults` runs. Returns the time that it took, and its sources in turn. Checks
/// that the copy has never started over.
async fn copy_beside(cluster: &Cluster, faults: impl Future<Output = ()>) -> (Duration, String) {
    let mut took = Duration::MAX;
    let copying = async {
        let began = Instant::now();
        timeout(100 * SECOND, cluster.copy_to(COPIER)).await.expect("the copy ends");
        took = began.elapsed();
    };
    let lines = lines_of(tracing::Level::INFO, async { _ = tokio::join!(copying, faults) }).await;
    let count = |text| lines.iter().filter(|line| line.contains(text)).count();
    assert_eq!(["starting to copy", "starting over", "discarding"].map(count), [1, 0, 0], "{lines:#?}");
    (took, lines.iter().filter_map(|line| line.split_once(" source=")?.1.chars().next()).collect())
}

/// Starts member 3 on its copy, and compares it with the leader.
async fn check_copy(cluster: &mut Cluster) {
    cluster.network.throttle(COPIER, None);
    cluster.serve(COPIER).await;
    let revision = cluster.server(COPIER).put("a", "last").await;
    wait_while(SECOND / 10, || cluster.store(LEADER).revision() < revision).await;
    let hash =
        |id| cluster.store(id).engine().digest(revision).expect("a digest").step(usize::MAX).expect("read");
    assert_eq!(hash(COPIER), hash(LEADER));
}

/// Stops member 3 once its copy has `bytes` of values, as a restart does.
async fn interrupt_copy(cluster: &Cluster, bytes: u64) {
    let disk = &cluster.disks[slot(COPIER)];
    let copied_bytes = || -> u64 {
        let segments = disk.list().expect("names").into_iter().filter(|name| name.ends_with(".seg.copy"));
        segments.map(|name| disk.open(&name).and_then(|file| file.len()).expect("it is listed")).sum()
    };
    tokio::select! {
        biased;
        () = async { while copied_bytes() < bytes { sleep(SECOND / 100).await } } => {}
        () = cluster.copy_to(COPIER) => panic!("the copy has ended before {bytes} bytes"),
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_restart_during_a_copy_is_no_repeated_rebuild() {
    for division in [Division::default(), three()] {
        let mut cluster = behind(&division, 300, true).await;
        cluster.network.throttle(COPIER, Some(400_000));
        let warnings = warnings_of(async {
            for values in [60, 120, 180] {
                interrupt_copy(&cluster, values * VALUE_BYTES).await;
            }
            cluster.copy_to(COPIER).await;
        })
        .await;
        assert!(!warnings.iter().any(|line| line.contains("cannot keep up")), "{warnings:?}");
        assert_eq!([LEADER, FOLLOWER].map(|id| cluster.store(id).repeated_rebuilds()[&COPIER]), [0, 0]);
        check_copy(&mut cluster).await;
    }
}

/// Interrupts a copy of `keys` small keys after two thirds, and resumes it. Returns what the resumed part took:
/// the entries that it moved in sorted vectors, the bytes that it received, and the real time.
#[expect(clippy::disallowed_methods, reason = "tokio's clock is paused")]
async fn resume_copy(keys: u64) -> (usize, u64, Duration) {
    let mut cluster = behind(&Division::default(), 0, false).await;
    // The harness's memtable would be flushed after every transaction.
    cluster.options.memtable_bytes_max = 4 << 20;
    for id in [LEADER, FOLLOWER] {
        cluster.kill(id).await;
        cluster.open(id).await;
    }
    cluster.joined(LEADER).await;
    let (value, numbers) = ("v".repeat(300), Vec::from_iter(0..keys));
    for chunk in numbers.chunks(100) {
        let keys = chunk.iter().map(|n| format!("k{n:08}"));
        cluster.store(LEADER).txn(puts(keys, &value)).await.expect("written");
    }
    compact(&cluster).await;
    sleep(2 * SECOND).await;
    cluster.network.throttle(COPIER, Some(u32::try_from(50 * keys).expect("it fits")));
    interrupt_copy(&cluster, keys * 200).await;
    cluster.network.throttle(COPIER, None);
    let received = || sent_bytes(&cluster, LEADER) + sent_bytes(&cluster, FOLLOWER);
    let before = (moved_entries(), received(), std::time::Instant::now());
    let lines = lines_of(tracing::Level::INFO, cluster.copy_to(COPIER)).await;
    let took = (moved_entries() - before.0, received() - before.1, before.2.elapsed());
    assert!(lines.iter().any(|line| line.contains("resuming an interrupted copy")), "{lines:#?}");
    check_copy(&mut cluster).await;
    took
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_resumed_copy_does_linear_work() {
    const KEYS: u64 = 20_000;
    let (moved, bytes, _) = resume_copy(KEYS).await;
    assert!((moved as u64) < KEYS && bytes < KEYS * 300, "{moved} entries moved, {bytes} bytes received");
}

#[tokio::test(start_paused = true)]
#[ignore = "a benchmark: scripts/tests/run faults/resumed-copy"]
async fn a_resumed_copy_of_ten_times_the_keys_takes_at_most_twenty_times_as_long() {
    let mut times = Vec::new();
    for keys in [60_000, 600_000] {
        let (moved, bytes, time) = resume_copy(keys).await;
        println!("{keys} keys: {time:.2?}, {bytes} bytes received, {moved} entries moved");
        times.push(time);
    }
    assert!(times[1] <= 20 * times[0], "{times:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_copy_leaves_a_source_whose_disk_hangs() {
    for (division, hangs_at_once) in
        [(Division::default(), true), (Division::default(), false), (three(), false)]
    {
        let mut cluster = behind(&division, 150, true).await;
        let _unserved = cluster.store(FOLLOWER).disk_reader().expect("the first call");
        // The state is encoded on the thread that reads the log.
        cluster.server(FOLLOWER).disk_reads.send_replace(!hangs_at_once);
        cluster.server(FOLLOWER).syncs.send_replace(false);
        let (took, sources) = copy_beside(&cluster, async {}).await;
        assert!(took < 8 * SECOND && sources.ends_with('1'), "{took:?} from {sources}");
        sleep(SECOND).await;
        cluster.server(FOLLOWER).disk_reads.send_replace(true);
        cluster.server(FOLLOWER).syncs.send_replace(true);
        check_copy(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_copy_keeps_its_data_if_its_source_loses_power_after_a_compaction() {
    const VALUES: u64 = 600;
    for (division, is_compacted) in
        [(Division::default(), true), (Division::default(), false), (three(), true)]
    {
        let mut cluster = behind(&division, VALUES, is_compacted).await;
        // With three connections, the store takes 20 s.
        cluster.network.throttle(COPIER, Some(400_000));
        let hold = |is_held| [LEADER, COPIER].map(|id| cluster.network.hold(FOLLOWER, id, is_held));
        let faults = async {
            sleep(8 * SECOND).await;
            compact(&cluster).await;
            cluster.store(LEADER).defragment().await.expect("it succeeds");
            sleep(8 * SECOND).await;
            hold(true);
        };
        let (took, sources) = copy_beside(&cluster, faults).await;
        // The first response of the log comes alone, and outlasts the trials of both sources (7 s). The silence takes
        // two periods to detect. The move and the end leave connections idle for about a response each.
        assert!(
            took < (20 + 7 + 4 + 2 * 2) * SECOND,
            "{took:?} from {sources}; {division:?}, {is_compacted}"
        );
        hold(false);
        check_copy(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_copy_takes_little_from_a_follower_behind_a_thin_link() {
    const VALUES: u64 = 500;
    for is_compacted in [true, false] {
        let mut cluster = behind(&Division::default(), VALUES, is_compacted).await;
        // 10 Mbit/s on three connections.
        cluster.network.throttle_from(FOLLOWER, Some(416_000));
        let before = sent_bytes(&cluster, LEADER);
        let (took, sources) = copy_beside(&cluster, async {}).await;
        let from_leader = sent_bytes(&cluster, LEADER) - before;
        assert!(from_leader > VALUES * VALUE_BYTES * 3 / 4, "{from_leader} bytes in {took:?} from {sources}");
        check_copy(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_copy_returns_to_the_follower_after_a_short_fault() {
    let mut cluster = behind(&Division::default(), 600, true).await;
    cluster.network.throttle(COPIER, Some(150_000));
    let faults = async {
        sleep(8 * SECOND).await;
        cluster.network.hold(FOLLOWER, COPIER, true);
        sleep(4 * SECOND).await;
        cluster.network.hold(FOLLOWER, COPIER, false);
    };
    // The first visit to the leader shows that the copier's own link is the limit.
    assert_eq!(copy_beside(&cluster, faults).await.1, "21212");
    check_copy(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_member_that_missed_the_survey_retains_the_log_once_it_leads() {
    let mut cluster = behind(&Division::default(), 150, true).await;
    cluster.network.hold(FOLLOWER, COPIER, true);
    cluster.network.throttle(COPIER, Some(300_000));
    let faults = async {
        wait_while(SECOND / 10, || sent_bytes(&cluster, LEADER) < 500_000).await;
        cluster.network.hold(FOLLOWER, COPIER, false);
        sleep(5 * SECOND).await;
        cluster.store(LEADER).move_leader(FOLLOWER).await.expect("a transfer");
        for _ in 0..40 {
            cluster.server(FOLLOWER).put("a", &"v".repeat(200_000)).await;
            compact(&cluster).await;
            sleep(SECOND / 4).await;
        }
    };
    assert_eq!(copy_beside(&cluster, faults).await.1, "1");
    cluster.network.throttle(COPIER, None);
    cluster.open(COPIER).await;
    assert!(timeout(10 * SECOND, cluster.store(COPIER).failed()).await.is_err(), "it needs another copy");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn silence_during_the_catch_up_costs_no_second_copy() {
    for division in [Division::default(), three()] {
        let mut cluster = behind(&division, 150, true).await;
        cluster.copy_to(COPIER).await;
        let write = async |cluster: &Cluster, bytes: usize| {
            cluster.server(LEADER).fill(["a", "b", "c"], &"v".repeat(bytes / 3)).await;
            compact(cluster).await;
        };
        // Four times the limit, which takes the member longer than its hold would last without progress.
        for _ in 0..80 * division.groups {
            write(&cluster, 100_000).await;
        }
        cluster.network.throttle(COPIER, Some(100_000));
        cluster.open(COPIER).await;
        for second in 0..75 {
            cluster.network.hold_all(&[LEADER, FOLLOWER], &[COPIER], second % 25 > 21);
            write(&cluster, 3_000).await;
            assert!(
                timeout(SECOND, cluster.store(COPIER).failed()).await.is_err(),
                "after {second} s; {division:?}"
            );
        }
        cluster.network.hold_all(&[LEADER, FOLLOWER], &[COPIER], false);
        cluster.network.throttle(COPIER, None);
        let is_released = async || {
            write(&cluster, 3_000).await;
            sleep(SECOND / 2).await;
            cluster.store(LEADER).status().log_held_bytes < 2 << 20
        };
        timeout(10 * SECOND, until("the hold ends", is_released)).await.expect("it ends with the catch-up");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_member_gets_no_value_that_was_compacted_before_the_newest_revision() {
    const SECRET: &str = "password=hunter2";
    for division in [Division::default(), three()] {
        let mut cluster = Cluster::divided(3, &division).started().await;
        sleep(7 * SECOND).await;
        let server = cluster.server(LEADER);
        for key in ["a", "b", "c"] {
            server.put(key, &SECRET.repeat(9)).await;
            server.delete(key).await;
        }
        let revision = server.put("b-kept", "first").await;
        server.put("c-kept", "second").await;
        server.store.compact(revision).await.expect("compacted");
        server.put("a-kept", "third").await;
        let new = cluster.add(true).await.expect("added");
        cluster.join_and_serve(new).await;

        assert_eq!(files_with(cluster.disk(new), SECRET), [], "{division:?}");
        for _restart in 0..2 {
            let mut watch = crate::harness::division::watch_all(cluster.server(new), revision);
            assert!(crate::harness::next(&mut watch).await.created);
            let events = crate::harness::division::told(&mut watch, 3).await;
            assert_eq!(events[0], format!("put b-kept=first@{revision}"), "{events:?}");
            cluster.restart(new).await;
        }
    }
}
