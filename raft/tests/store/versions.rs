//! Members with different maximum versions: when the cluster version is raised, and what is rejected
//! afterwards. A raise needs two versions, so most members here also run at the previous one.

use std::sync::Arc;
use std::time::Duration;

use engine::Engine;
use engine::disk::MemoryDisk;
use raft::request::MemberChange;
use raft::{
    Archive, Build, Dialer, Division, Error, FormatVersion, Identity, MemberRules, Store, StoreConfig,
};

use crate::harness::cluster::{Cluster, with_format};
use crate::harness::{Server, config, restored, small};

const PREVIOUS: FormatVersion = FormatVersion::V9;
const OLDEST: FormatVersion = FormatVersion::OLDEST;
const NEWEST: FormatVersion = FormatVersion::NEWEST;
/// This wait is longer than it takes to reconnect and raise the version, in virtual time.
const RAISED_WITHIN: Duration = Duration::from_secs(1);

/// Three members, of which `held` allow only the previous version.
async fn start(groups: u32, held: &[u64]) -> Cluster {
    let boundaries = ["h", "p"].iter().take(groups as usize - 1).map(|key| (*key).to_owned()).collect();
    let mut cluster = Cluster::divided(3, &Division { groups, boundaries });
    cluster.rules = MemberRules { strict: false, ..MemberRules::default() };
    cluster.min_version = PREVIOUS;
    cluster.max_versions = held.iter().map(|id| (*id, PREVIOUS)).collect();
    cluster.started().await
}

async fn restart(cluster: &mut Cluster, id: u64, max: FormatVersion) {
    cluster.kill(id).await;
    cluster.max_versions.insert(id, max);
    cluster.serve(id).await;
}

fn marked(disk: &MemoryDisk) -> FormatVersion {
    Identity::load(disk).expect("readable").map_or(PREVIOUS, |identity| identity.format_version())
}

/// Asserts that these members and their directories are at `version`, and are not raised beyond it.
async fn settles_at(cluster: &Cluster, members: &[u64], version: FormatVersion, why: &str) {
    for _ in 0..100 {
        if members.iter().all(|id| cluster.store(*id).cluster_version() == version) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    if version < NEWEST {
        tokio::time::sleep(RAISED_WITHIN).await;
    }
    for &id in members {
        assert_eq!(cluster.store(id).cluster_version(), version, "member {id}: {why}");
        assert_eq!(cluster.store(id).allows(NEWEST), version == NEWEST, "member {id}: {why}");
        assert_eq!(marked(cluster.disk(id)), version, "directory of member {id}: {why}");
    }
}

fn held() -> StoreConfig {
    let build = Build::default().with_min_version(PREVIOUS).with_max_version(PREVIOUS);
    let identity = with_format(&config().identity, PREVIOUS.number());
    StoreConfig { dialer: Dialer::nobody().announcing(build), identity, ..config() }
}

/// Why a member that allows only the previous version does not open `disk`.
async fn rejection(disk: &MemoryDisk) -> String {
    let opened = Engine::open(Arc::new(disk.clone()), small()).expect("the engine opens");
    Store::open(opened, held(), Vec::new(), Arc::new(|| ()), |_, _| ())
        .await
        .expect_err("rejected")
        .to_string()
}

#[tokio::test(start_paused = true)]
async fn the_cluster_version_is_the_lowest_maximum_of_all_members() {
    for groups in [1, 3] {
        let mut cluster = start(groups, &[1, 2, 3]).await;
        // Upgrade, roll back, and upgrade again; one member at least is held throughout.
        for (id, max) in [(1, NEWEST), (2, NEWEST), (1, PREVIOUS), (3, NEWEST), (2, PREVIOUS), (1, NEWEST)] {
            restart(&mut cluster, id, max).await;
            settles_at(&cluster, &[1, 2, 3], PREVIOUS, "a member is held").await;
            cluster.server(id).fill(["a", "k", "z"], "v").await;
        }
        let listed = cluster.store(1).member_versions().into_iter();
        let listed: Vec<_> = listed.map(|member| (member.id, member.build.unwrap().max_version())).collect();
        assert_eq!(listed, [(1, NEWEST), (2, PREVIOUS), (3, NEWEST)]);
        restart(&mut cluster, 2, NEWEST).await;
        settles_at(&cluster, &[1, 2, 3], NEWEST, "all allow it").await;
        for key in ["a", "k", "z"] {
            assert_eq!(cluster.server(2).get(key, 0).await.unwrap().version, 6);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_down_blocks_the_raise_until_it_is_removed() {
    let mut cluster = start(3, &[1]).await;
    // Member 3 has announced the newest version, but may come back with any binary.
    cluster.kill(3).await;
    restart(&mut cluster, 1, NEWEST).await;
    settles_at(&cluster, &[1, 2], PREVIOUS, "member 3 is down").await;
    assert!(!cluster.store(2).member_versions()[2].is_connected);
    cluster.store(1).member_change(MemberChange::Remove(3)).await.unwrap();
    settles_at(&cluster, &[1, 2], NEWEST, "it is removed").await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_counts_before_and_after_it_starts() {
    let mut cluster = start(1, &[1]).await;
    let learner = cluster.add(true).await.unwrap();
    restart(&mut cluster, 1, NEWEST).await;
    settles_at(&cluster, &[1, 2, 3], PREVIOUS, "the learner has not reported").await;
    cluster.max_versions.insert(learner, PREVIOUS);
    cluster.join(learner).await;
    settles_at(&cluster, &[1, 2, 3, learner], PREVIOUS, "the learner is held").await;
    restart(&mut cluster, learner, NEWEST).await;
    settles_at(&cluster, &[1, 2, 3, learner], NEWEST, "all allow it").await;
}

#[tokio::test(start_paused = true)]
async fn an_older_member_cannot_join_a_raised_cluster() {
    for groups in [1, 3] {
        let mut cluster = start(groups, &[]).await;
        settles_at(&cluster, &[1, 2, 3], NEWEST, "none is held").await;
        let new = cluster.add(false).await.unwrap();
        cluster.max_versions.insert(new, PREVIOUS);
        let error = cluster.try_copy_to(new).await.unwrap_err().to_string();
        assert!(error.contains("member 4 supports cluster versions up to 9"), "{error}");
        cluster.max_versions.clear();
        cluster.copy_to(new).await;
        assert_eq!(marked(cluster.disk(new)), NEWEST, "the copy is marked before it is opened");
        cluster.open(new).await;
        assert_eq!(cluster.store(new).cluster_version(), NEWEST);
        cluster.joined(new).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_copy_of_a_directory_needs_a_binary_that_allows_the_cluster_version() {
    let mut cluster = start(1, &[3]).await;
    cluster.kill(3).await;
    let copy = cluster.disks[2].crash(1);
    cluster.max_versions.clear();
    cluster.open(3).await;
    settles_at(&cluster, &[1, 2, 3], NEWEST, "all allow it").await;
    cluster.kill(3).await;
    cluster.disks[2] = copy;
    cluster.max_versions.insert(3, PREVIOUS);
    cluster.open(3).await;
    let revision = cluster.server(cluster.leader().await).put("k", "v").await;
    settles_at(&cluster, &[3], PREVIOUS, "the others reject it").await;
    assert!(cluster.store(3).revision() < revision);
    restart(&mut cluster, 3, NEWEST).await;
    settles_at(&cluster, &[3], NEWEST, "it has caught up").await;
}

#[tokio::test(start_paused = true)]
async fn the_version_is_not_raised_until_every_directory_is_marked() {
    let mut cluster = start(1, &[1]).await;
    // Member 3 announces the newest version, and its IDENTITY cannot be replaced.
    engine::disk::Disk::remove(&cluster.disks[2], "IDENTITY").unwrap();
    let unreadable = engine::disk::Disk::create(&cluster.disks[2], "IDENTITY");
    drop(unreadable.unwrap());
    restart(&mut cluster, 1, NEWEST).await;
    cluster.leader().await;
    tokio::time::sleep(RAISED_WITHIN).await;
    assert!((1..=3).all(|id| cluster.store(id).cluster_version() == PREVIOUS));
    engine::disk::Disk::remove(&cluster.disks[2], "IDENTITY").unwrap();
    // Member 3 was never marked, so it can still be rolled back, and its marked peers accept it.
    restart(&mut cluster, 3, PREVIOUS).await;
    settles_at(&cluster, &[3], PREVIOUS, "it is held").await;
    cluster.server(3).put("k", "v").await;
    restart(&mut cluster, 3, NEWEST).await;
    settles_at(&cluster, &[1, 2, 3], NEWEST, "the raise is repeated").await;
}

#[tokio::test(start_paused = true)]
async fn a_forced_new_cluster_keeps_its_version_or_follows_the_survivor() {
    for (held, want) in [(&[][..], NEWEST), (&[1], PREVIOUS), (&[2], NEWEST)] {
        let mut cluster = start(3, held).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        cluster.kill_all(1..=3).await;
        cluster.forces_new_cluster = true;
        cluster.open(1).await;
        if held.is_empty() {
            assert_eq!(cluster.store(1).cluster_version(), NEWEST, "it never falls");
        }
        cluster.joined(1).await;
        settles_at(&cluster, &[1], want, &format!("held: {held:?}")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_raised_directory_is_rejected_below_its_version_and_restores_to_the_oldest() {
    let disk = MemoryDisk::new();
    let server = Server::open_with(&disk, small(), held()).await;
    server.put("k", "v").await;
    server.store.flush().await.unwrap();
    server.kill().await;

    let server = Server::open(&disk).await;
    assert_eq!(server.store.cluster_version(), NEWEST, "a single member is raised before it serves");
    server.kill().await;
    let disk = disk.crash(1);
    let error = rejection(&disk).await;
    assert!(error.contains("(IDENTITY) has format version 10, above --max-cluster-version=9"), "{error}");

    let server = Server::open(&disk).await;
    server.store.flush().await.unwrap();
    server.kill().await;
    let archive = Archive::open(Arc::new(disk), small()).unwrap();
    let restored = restored(&archive, 2);
    assert_eq!(marked(&restored), OLDEST);
    let server = Server::open(&restored).await;
    assert_eq!(server.store.cluster_version(), OLDEST);
    assert!(server.get("k", 0).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_member_responds_while_its_disk_stalls_the_raise_of_the_cluster_version() {
    let mut cluster = start(1, &[2]).await;
    cluster.store(cluster.leader().await).move_leader(1).await.unwrap();
    // This holds the work that the server gives to its blocking threads.
    cluster.server(3).disk_reads.send_replace(false);
    restart(&mut cluster, 2, NEWEST).await;
    tokio::time::sleep(RAISED_WITHIN).await;
    assert_eq!(marked(cluster.disk(3)), PREVIOUS, "the member's own thread must not write the mark");
    assert_eq!(cluster.store(3).cluster_version(), PREVIOUS);

    cluster.server(3).disk_reads.send_replace(true);
    settles_at(&cluster, &[1, 2, 3], NEWEST, "the disk works again").await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_is_held_at_the_previous_version_rejects_this_release_and_loses_nothing() {
    let mut cluster = start(3, &[1, 2, 3]).await;
    cluster.store(3).flush().await.unwrap();
    cluster.kill(3).await;
    cluster.min_version = OLDEST;
    cluster.max_versions.remove(&3);
    cluster.open(3).await;
    let revision = cluster.server(cluster.leader().await).put("k", "v").await;
    tokio::time::sleep(RAISED_WITHIN).await;
    assert!(cluster.store(3).revision() < revision);
    assert_eq!(cluster.store(3).put(crate::harness::put("a", "v")).await.unwrap_err(), Error::VersionTooLow);

    // Member 3 is rolled back, and then the holds are removed.
    cluster.min_version = PREVIOUS;
    for id in [3, 1, 2] {
        restart(&mut cluster, id, NEWEST).await;
        assert_eq!(cluster.server(id).get("k", 0).await.unwrap().mod_revision, revision);
    }
    settles_at(&cluster, &[1, 2, 3], NEWEST, "none is held").await;
}

#[tokio::test(start_paused = true)]
async fn an_old_directory_is_marked_at_its_start_and_a_majority_raises_the_version() {
    let mut cluster = Cluster::divided(3, &crate::harness::division::three());
    for id in 1..=3 {
        with_format(&cluster.identity(id), 2).store(cluster.disk(id)).unwrap();
    }
    cluster.open(1).await;
    assert_eq!(marked(cluster.disk(1)), OLDEST, "before it has a quorum");
    assert_eq!(cluster.store(1).put(crate::harness::put("a", "v")).await.unwrap_err(), Error::NoLeader);
    assert!(!cluster.store(1).allows(OLDEST));

    cluster.open(2).await;
    cluster.joined(1).await;
    assert_eq!(cluster.store(1).cluster_version(), OLDEST, "it does not wait for member 3");
    let revision = cluster.server(1).put("z", "v").await;
    assert_eq!(marked(cluster.disk(3)).number(), 2);
    cluster.serve(3).await;
    settles_at(&cluster, &[1, 2, 3], OLDEST, "it has caught up").await;
    assert_eq!(cluster.server(3).get("z", 0).await.unwrap().mod_revision, revision);
}

#[test]
fn an_old_directory_on_a_full_disk_is_rejected_with_the_remedy() {
    let disk = MemoryDisk::new();
    with_format(&config().identity, 8).store(&disk).unwrap();
    disk.set_room(0);
    let error = raft_base::local::Versions::open(&disk, &Build::default()).unwrap_err().to_string();
    assert!(error.contains("too full to record format version 10"), "{error}");
    assert_eq!(marked(&disk).number(), 8);
}

#[test]
fn a_directory_of_a_later_release_is_rejected_by_name() {
    let disk = MemoryDisk::new();
    let later = NEWEST.number() + 1;
    raft::sealed_json::store(&disk, "IDENTITY", &serde_json::json!({"format": later})).unwrap();
    let Err(Error::Version(error)) = Identity::load(&disk) else { panic!("it is rejected for its version") };
    assert!(error.contains(&format!("(IDENTITY) has format version {later}")), "{error}");
    assert!(error.contains("keelson import"), "{error}");
}
