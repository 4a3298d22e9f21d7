//! A voter that is half alive: its link is slower than the writes, or its disk hangs. It costs the others a
//! bounded amount of disk space, and yet rebuilds its store only if it must.

use std::time::Duration;

use engine::disk::Disk as _;
use raft::{FormatVersion, Store};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::cluster::{Cluster, slot};
use crate::harness::division::{spread, three};
use crate::harness::logs::warnings_of;
use crate::harness::{put, range};
use crate::sets::{unstarted, until};

const SECOND: Duration = Duration::from_secs(1);
/// The log retained for lagging members: about three segments.
const KEPT_BYTES: u64 = 200_000;
/// Bytes that are written, and then compacted, each second.
const ROUND_BYTES: u64 = 160_000;
/// The limit, plus the writes between two compactions and those until a leader has acted, in whole segments.
const HELD_BYTES_MAX: u64 = KEPT_BYTES + 2 * ROUND_BYTES + (64 << 10);
/// Bytes per second of a slow connection.
const SLOW: Option<u32> = Some(20_000);
/// The free space of a small disk.
const ROOM_BYTES: u64 = 3_000_000;

#[derive(Debug, Clone, Copy)]
enum Shape {
    OneGroup,
    Groups,
    /// The writes go to the second set, and so does the fault.
    Sets,
    /// The writes go to the second set, and the fault to the first.
    OtherSet,
}

/// A cluster in which member 1 leads the home group, and the victim leads no group.
struct Scene {
    cluster: Cluster,
    shape: Shape,
    victim: u64,
    keys: &'static [&'static str],
}

impl Scene {
    async fn new(shape: Shape) -> Scene {
        let (mut cluster, victim, keys): (_, _, &[_]) = match shape {
            Shape::OneGroup => (Cluster::new(3), 3, &["a"]),
            Shape::Groups => (Cluster::divided(3, &three()), 3, &["a", "b", "c"]),
            Shape::Sets => (unstarted(), 6, &["z"]),
            Shape::OtherSet => (unstarted(), 3, &["z"]),
        };
        cluster.kept_log_bytes = KEPT_BYTES;
        let cluster = cluster.started().await;
        let store = cluster.store(1);
        until("the version is raised", async || store.allows(FormatVersion::NEWEST)).await;
        if let Shape::Groups = shape {
            spread(&cluster).await;
        }
        until("the leaders are placed", async || {
            // The next iteration retries a failed transfer.
            let _ = cluster.store(cluster.leader().await).move_leader(1).await;
            let groups = cluster.store(victim).groups().expect("they are known");
            let Some(group) = groups.iter().find(|it| it.leader == victim).map(|it| it.group) else {
                return store.leader() == Some(1);
            };
            let _ = store.group_lead(group, victim - 1).await;
            false
        })
        .await;
        Scene { cluster, shape, victim, keys }
    }

    fn healthy(&self) -> impl Iterator<Item = u64> {
        (1..self.cluster.next_id()).filter(|id| *id != self.victim)
    }

    fn shrink_disks(&self, room_bytes: u64) {
        self.healthy().for_each(|id| self.cluster.disk(id).set_room(room_bytes));
    }

    /// The most log that a healthy member retains only for others.
    fn held_bytes(&self) -> u64 {
        self.healthy().map(|id| self.cluster.store(id).status().log_held_bytes).max().expect("there are some")
    }

    /// Writes for `seconds`, and returns the peak of [`Scene::held_bytes`].
    async fn write(&self, seconds: u64) -> u64 {
        let mut peak = 0;
        for _ in 0..seconds {
            round(self.cluster.store(1), self.keys).await.expect("the healthy members take every write");
            peak = self.held_bytes().max(peak);
        }
        peak
    }

    /// Starts to write in a second, and goes on until a write fails.
    fn keep_writing(&self) -> JoinHandle<()> {
        let (store, keys) = (self.cluster.store(1).clone(), self.keys);
        tokio::spawn(async move {
            sleep(SECOND).await;
            while round(&store, keys).await.is_ok() {}
        })
    }

    /// Checks that the victim gets a new write with its present store.
    async fn follows(&self) {
        let (store, victim) = (self.cluster.store(1), self.cluster.store(self.victim));
        let revision = store.put(put(self.keys[0], "last")).await.expect("put").revision;
        tokio::select! {
            reason = victim.failed() => panic!("{:?}: {reason}", self.shape),
            () = until("the victim follows", async || victim.revision() >= revision) => {}
        }
        let all = || range("a", "zz");
        assert_eq!(victim.range(all()).await.expect("read"), store.range(all()).await.expect("read"));
    }

    async fn rebuilds(&mut self) {
        self.cluster.give_up(self.victim).await;
        timeout(60 * SECOND, Box::pin(self.cluster.join(self.victim))).await.expect("it copies in time");
        self.follows().await;
    }

    /// Leaves the victim stopped, with a store that is too far behind. The others have 1 MB of live values.
    async fn outrun_victim(&mut self) {
        self.cluster.kill(self.victim).await;
        let keys = (0..64).map(|n| format!("{}{n}", self.keys[0]));
        self.cluster.server(1).fill(keys, &"v".repeat(16_000)).await;
        self.write(5).await;
        self.cluster.open(self.victim).await;
        self.cluster.give_up(self.victim).await;
    }
}

/// Overwrites `keys` with [`ROUND_BYTES`], compacts, and waits a second.
async fn round(store: &Store, keys: &[&str]) -> raft::Result<()> {
    let value = "v".repeat(ROUND_BYTES as usize / 10);
    for key in keys.iter().cycle().take(10) {
        store.put(put(key, &value)).await?;
    }
    store.compact(store.revision()).await?;
    sleep(SECOND).await;
    Ok(())
}

fn count(lines: &[String], text: &str) -> usize {
    lines.iter().filter(|line| line.contains(text)).count()
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_slow_link_fills_no_small_disk() {
    for shape in [Shape::OneGroup, Shape::Groups, Shape::Sets] {
        let mut scene = Scene::new(shape).await;
        scene.shrink_disks(ROOM_BYTES);
        scene.cluster.network.throttle(scene.victim, SLOW);
        let peak = scene.write(25).await;
        assert!(peak <= ROOM_BYTES / 2 + 2 * ROUND_BYTES, "{shape:?}: {peak} bytes");
        assert!(scene.write(3).await <= HELD_BYTES_MAX, "{shape:?}");
        assert_eq!(scene.cluster.store(1).alarms(), []);
        scene.cluster.network.throttle(scene.victim, None);
        scene.rebuilds().await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_slow_link_is_abandoned_however_large_the_disks_are() {
    let mut scene = Scene::new(Shape::OneGroup).await;
    scene.cluster.network.throttle(3, SLOW);
    let warnings = warnings_of(async { _ = scene.write(40).await }).await;
    assert!(count(&warnings, "peer is too far behind") > 0, "{warnings:?}");
    assert!(scene.write(3).await <= HELD_BYTES_MAX);
    scene.cluster.network.throttle(3, None);
    scene.rebuilds().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_hung_disk_costs_as_much_as_a_member_that_is_down() {
    for shape in [Shape::OneGroup, Shape::Groups, Shape::OtherSet] {
        let mut scene = Scene::new(shape).await;
        scene.cluster.server(scene.victim).syncs.send_replace(false);
        let (early, late) = (scene.write(5).await, scene.write(6).await);
        assert!(late <= HELD_BYTES_MAX, "{shape:?}: {early} and then {late} bytes");
        // Raft cannot shut down while it waits for the sync of a vote.
        let victim = scene.cluster.server(scene.victim);
        let syncs = || victim.store.engine().log().metrics().syncs;
        let before = syncs();
        victim.syncs.send_replace(true);
        until("its disk works again", async || syncs() > before).await;
        scene.rebuilds().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_leader_of_a_group_costs_only_the_outcome_of_its_writes_in_flight() {
    let scene = Scene::new(Shape::Groups).await;
    let (store, victim) = (scene.cluster.store(1), scene.cluster.server(3));
    store.group_lead(2, 3).await.expect("it is a voter");
    spread(&scene.cluster).await;
    victim.syncs.send_replace(false);
    let start = Instant::now();
    assert_eq!(store.put(put("c", "in flight")).await.unwrap_err(), raft::Error::LeaderChanged);
    assert!(start.elapsed() < 4 * SECOND, "{:?}", start.elapsed());
    scene.write(5).await;
    assert!(scene.write(6).await <= HELD_BYTES_MAX);
    victim.syncs.send_replace(true);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_burst_forces_no_rebuild() {
    for shape in [Shape::OneGroup, Shape::Groups] {
        let scene = Scene::new(shape).await;
        // It needs about a minute to catch up.
        scene.cluster.network.throttle(scene.victim, Some(16_000));
        let peak = scene.write(7).await;
        assert!(peak > 2 * KEPT_BYTES, "{shape:?}: only {peak} bytes");
        let victim = scene.cluster.store(scene.victim);
        assert!(timeout(40 * SECOND, victim.failed()).await.is_err(), "{shape:?}");
        scene.follows().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_member_that_the_quorum_needs_keeps_its_store() {
    let mut scene = Scene::new(Shape::OneGroup).await;
    scene.shrink_disks(ROOM_BYTES);
    scene.cluster.network.throttle(3, SLOW);
    scene.write(5).await;
    scene.cluster.kill(2).await;
    let store = scene.cluster.store(1);
    until("it has caught up", async || store.put(put("a", "v")).await.is_ok()).await;
    for _ in 0..6 {
        round(store, scene.keys).await.expect("writes go at its pace");
    }
    scene.follows().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_slow_copy_holds_the_log_while_the_disks_have_room() {
    for shape in [Shape::OneGroup, Shape::Groups] {
        let mut scene = Scene::new(shape).await;
        scene.outrun_victim().await;
        scene.cluster.network.throttle(scene.victim, Some(40_000));
        let writing = scene.keep_writing();
        timeout(60 * SECOND, scene.cluster.copy_to(scene.victim)).await.expect("it copies once");
        assert!(scene.held_bytes() > 5 * KEPT_BYTES, "{shape:?}: only {} bytes", scene.held_bytes());
        // It catches up only a little faster than the cluster writes.
        scene.cluster.network.throttle(scene.victim, Some(300_000));
        scene.cluster.open(scene.victim).await;
        assert!(timeout(20 * SECOND, scene.cluster.store(scene.victim).failed()).await.is_err(), "{shape:?}");
        writing.abort();
        scene.follows().await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_copy_that_the_writes_outrun_fills_no_disk_and_pauses() {
    for shape in [Shape::OneGroup, Shape::Sets] {
        let mut scene = Scene::new(shape).await;
        scene.outrun_victim().await;
        // The copy needs this history last, when its source has dropped it.
        scene.cluster.server(1).fill([scene.keys[0]; 16], &"v".repeat(16_000)).await;
        scene.shrink_disks(ROOM_BYTES);
        scene.cluster.network.throttle(scene.victim, SLOW);
        let (writing, mut least_free) = (scene.keep_writing(), u64::MAX);
        let sampling = async {
            loop {
                let free = |id| scene.cluster.disks[slot(id)].free_bytes().unwrap();
                least_free = scene.healthy().map(free).fold(least_free, u64::min);
                sleep(SECOND / 4).await;
            }
        };
        let copying = async {
            tokio::select! {
                () = scene.cluster.copy_to(scene.victim) => panic!("{shape:?}: the link is too slow for that"),
                _ = timeout(40 * SECOND, sampling) => {}
            }
        };
        let warnings = warnings_of(copying).await;
        assert!(least_free > ROOM_BYTES / 4 && !writing.is_finished(), "{shape:?}: {least_free} bytes free");
        for text in ["half of the free disk space", "member cannot keep up"] {
            assert!(count(&warnings, text) > 0, "{shape:?}: no {text:?} in {warnings:?}");
        }
        writing.abort();
        scene.cluster.network.throttle(scene.victim, None);
        scene.cluster.join(scene.victim).await;
        scene.follows().await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_home_leader_revokes_a_hold_for_which_another_set_has_no_room() {
    let mut scene = Scene::new(Shape::Sets).await;
    scene.outrun_victim().await;
    scene.cluster.copy_to(scene.victim).await;
    // The victim does not start, and so never learns that its own set has revoked its hold.
    scene.shrink_disks(ROOM_BYTES / 2);
    let peak = scene.write(9).await;
    assert!(peak <= ROOM_BYTES / 4 + HELD_BYTES_MAX - KEPT_BYTES, "{peak} bytes");
}

#[tokio::test(start_paused = true)]
async fn the_leader_revokes_a_hold_for_which_a_follower_has_no_room() {
    let mut scene = Scene::new(Shape::OneGroup).await;
    scene.outrun_victim().await;
    scene.cluster.copy_to(scene.victim).await;
    scene.cluster.disks[slot(2)].set_room(ROOM_BYTES / 2);
    let peak = scene.write(9).await;
    assert!(peak <= ROOM_BYTES / 4 + HELD_BYTES_MAX - KEPT_BYTES, "{peak} bytes");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_hold_is_revoked_even_if_its_member_has_caught_up_with_the_home_log() {
    let mut scene = Scene::new(Shape::Sets).await;
    scene.outrun_victim().await;
    scene.cluster.copy_to(scene.victim).await;
    scene.shrink_disks(ROOM_BYTES / 2);
    // The home log's entries are small, so only the other group's lag behind.
    scene.cluster.network.throttle(scene.victim, SLOW);
    scene.cluster.open(scene.victim).await;
    let peak = scene.write(9).await;
    assert!(peak <= ROOM_BYTES / 4 + HELD_BYTES_MAX - KEPT_BYTES, "{peak} bytes");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn repeated_rebuilds_pause_ever_longer_unless_the_quorum_needs_the_member() {
    let mut scene = Scene::new(Shape::OneGroup).await;
    scene.shrink_disks(ROOM_BYTES);
    scene.cluster.network.throttle(3, Some(50_000));
    let (writing, mut pauses) = (scene.keep_writing(), Vec::new());
    for _ in 0..4 {
        scene.cluster.give_up(3).await;
        let began = Instant::now();
        let warnings = warnings_of(scene.cluster.copy_to(3)).await;
        let line = warnings.iter().find(|line| line.contains("member cannot keep up"));
        let pause_ms = line.map_or(0, |line| line.rsplit_once("pause_ms=").unwrap().1.parse().unwrap());
        assert!(began.elapsed() >= Duration::from_millis(pause_ms));
        pauses.push(pause_ms);
        scene.cluster.open(3).await;
    }
    assert!(pauses[0] == 0 && pauses[1] > 900 && pauses[2] > 1_900 && pauses[3] > 3_900, "{pauses:?}");
    assert_eq!(scene.cluster.store(2).repeated_rebuilds(), [(1, 0), (3, 3)].into());
    assert!(!writing.is_finished(), "a write has failed");

    scene.cluster.give_up(3).await;
    scene.cluster.network.throttle(3, None);
    writing.abort();
    scene.cluster.kill(2).await;
    timeout(3 * SECOND, scene.cluster.join(3)).await.expect("it does not pause");
    until("there is a quorum", async || scene.cluster.store(1).put(put("a", "v")).await.is_ok()).await;
}
