//! Compressed values in a cluster: clients see the originals, and every member has the dictionaries that its
//! values need.

use std::sync::Arc;
use std::time::Duration;

use engine::check::Damage;
use engine::disk::{Disk as _, MemoryDisk};
use engine::{CompressionOptions, Space};
use raft::auth::{Access, AuthChange};
use raft::request::Range;
use raft::{Archive, Division, FormatVersion, Identity, Store};

use crate::harness::auth::{add_user, as_user};
use crate::harness::cluster::Cluster;
use crate::harness::division::{spread, three, watch_all};
use crate::harness::{Server, bytes, config, delete, files_with, next, put, range, restored, small};
use crate::sets::{grow, move_range, unstarted, until};

pub(crate) fn options() -> CompressionOptions {
    let mut options = CompressionOptions::enabled();
    options.training_bytes = 8 << 10;
    options
}

/// 700 letters, of which all values share 600.
pub(crate) fn value(number: usize) -> String {
    let letter =
        |seed: usize| char::from(b'a' + (crc32fast::hash(format!("{}", seed * seed).as_bytes()) % 16) as u8);
    (0..600).chain((0..100).map(|at| 1000 + number * 100 + at)).map(letter).collect()
}

pub(crate) async fn compressing(mut cluster: Cluster) -> Cluster {
    cluster.compression = options();
    cluster.compare_ms = 5_000;
    cluster.started().await
}

fn dictionaries(store: &Store) -> Vec<u32> {
    store.engine().dictionaries().iter().map(|kept| kept.id()).collect()
}

/// The dictionary of a key's value; `None` if it is not compressed.
fn dictionary_of(store: &Store, key: &str) -> Option<u32> {
    let engine = store.engine();
    let meta = engine
        .get(Space::Kv, key.as_bytes(), engine.revision())
        .expect("it is readable")
        .expect("it was put");
    meta.value?.compression().map(|compression| compression.dictionary())
}

/// Puts the keys `PREFIX/000` to `PREFIX/099`, with pauses in which a dictionary can be trained.
pub(crate) async fn write(server: &Server, prefix: &str) {
    for number in 0..100 {
        server.put(&format!("{prefix}/{number:03}"), &value(number)).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn assert_readable(store: &Store, prefix: &str) {
    let keys = range(&format!("{prefix}/"), &format!("{prefix}0"));
    let found = store.range(keys).await.expect("it is readable").answer.kvs;
    assert!(
        found.iter().map(|pair| pair.value.to_vec()).eq((0..100).map(|number| value(number).into_bytes()))
    );
}

async fn assert_watched(stream: &mut raft::WatchStream, numbers: std::ops::Range<usize>) {
    let mut values = Vec::new();
    while values.len() < numbers.len() {
        values.extend(next(stream).await.events.iter().map(|event| event.kv.value.to_vec()));
    }
    assert!(values.into_iter().eq(numbers.map(|number| value(number).into_bytes())));
}

fn dictionary_file(disk: &MemoryDisk, store: &Store) -> String {
    let encoded = store.engine().dictionaries()[0].encoded().clone();
    let mut names = files_with(disk, encoded).into_iter().map(|(name, _)| name);
    names.find(|name| name.ends_with(".run")).expect("it is saved")
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn reads_watches_restarts_and_new_members_get_the_original_values() {
    for division in [Division::default(), three()] {
        let mut cluster = compressing(Cluster::divided(3, &division)).await;
        let mut live = watch_all(cluster.server(3), 0);
        write(cluster.server(1), "b").await;
        assert_watched(&mut live, 0..100).await;
        drop(live);
        let compacted = cluster.store(1).revision() - 30;
        cluster.store(1).compact(compacted).await.unwrap();
        // Members must have been connected for a while.
        tokio::time::sleep(Duration::from_secs(6)).await;
        let id = cluster.add(false).await.unwrap();
        cluster.join_and_serve(id).await;
        cluster.kill(2).await;
        cluster.disks[1] = cluster.disks[1].crash(1);
        cluster.serve(2).await;

        for id in 1..=4 {
            let store = cluster.store(id);
            assert_readable(store, "b").await;
            assert_eq!(
                (dictionary_of(store, "b/000"), dictionary_of(store, "b/050")),
                (Some(0), Some(1)),
                "member {id}"
            );
            assert_watched(&mut watch_all(cluster.server(id), compacted), 69..100).await;
        }
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert_eq!(cluster.store(cluster.leader().await).damages(), (0, 0), "all members have the same");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dictionary_outlives_its_removal_until_a_lagging_group_leader_has_seen_it() {
    let cluster = compressing(Cluster::divided(3, &three())).await;
    spread(&cluster).await;
    write(cluster.server(2), "b").await;
    // No table refers to the dictionary, and one short value keeps it current.
    cluster.store(1).delete_range(delete("b/", "b0")).await.unwrap();
    cluster.store(1).compact(cluster.server(1).put("b/short", "").await).await.unwrap();
    cluster.store(1).defragment().await.unwrap();
    // The leader counts the keys within a second of that compaction, and must still find this one.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let revision = cluster.server(1).delete("b/short").await;
    tokio::time::sleep(Duration::from_millis(200)).await;

    // Member 2 leads group 1, and hears nothing of the home group while that removes the dictionary.
    cluster.network.hold(1, 2, true);
    cluster.store(1).compact(revision).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1_400)).await;
    let lagging = cluster.store(2).clone();
    let late = tokio::spawn(async move { lagging.put(put("b/late", &value(7))).await });
    until("the late put is applied", async || cluster.store(1).revision() > revision).await;
    assert_eq!(dictionary_of(cluster.store(1), "b/late"), Some(1));
    assert_eq!(cluster.server(1).get("b/late", 0).await.unwrap().value, value(7));
    cluster.network.hold(1, 2, false);
    late.abort();

    // Group 2 has never written anything.
    let revision = cluster.server(1).put("b/late", &value(8)).await;
    assert_eq!(dictionary_of(cluster.store(1), "b/late"), Some(0));
    cluster.store(1).compact(revision).await.unwrap();
    for id in 1..=3 {
        let store = cluster.store(id);
        until("it is dropped", async || store.defragment().await.is_ok() && dictionaries(store).is_empty())
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_exclusion_ends_the_use_of_a_dictionary() {
    let mut cluster = compressing(Cluster::new(1)).await;
    write(cluster.server(1), "b").await;
    cluster.kill(1).await;
    cluster.compression = options().excluding("b/0");
    cluster.serve(1).await;
    assert_readable(cluster.store(1), "b").await;

    write(cluster.server(1), "b").await;
    let store = cluster.store(1);
    assert_eq!(dictionary_of(store, "b/099"), None);
    store.compact(store.revision()).await.unwrap();
    until("it is dropped", async || store.defragment().await.is_ok() && dictionaries(store).is_empty()).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn corrupt_values_and_dictionaries_are_repaired() {
    let mut cluster = compressing(Cluster::new(3)).await;
    write(cluster.server(1), "b").await;
    cluster.server(1).put("b/odd", &value(5000)).await;
    for _ in 0..8 {
        write(cluster.server(1), "b").await;
    }
    let (store, disk) = (cluster.store(2).clone(), cluster.disks[1].clone());
    let engine = store.engine();
    let meta = engine.get(Space::Kv, b"b/odd", engine.revision()).unwrap().unwrap();
    let frame = engine.stored_value(&meta.value.unwrap()).unwrap();
    for (name, at) in files_with(&disk, frame) {
        disk.flip_bit(&name, at + 20, 1);
    }
    let range = || Range { key: bytes("b/odd"), serializable: true, ..Range::default() };
    assert!(store.range(range()).await.unwrap_err().to_string().contains("corrupt data in"));
    until("the value is repaired", async || store.range(range()).await.is_ok()).await;
    assert_eq!(store.range(range()).await.unwrap().answer.kvs[0].value, value(5000));
    cluster.server(1).delete("b/odd").await;

    let file = dictionary_file(&disk, &store);
    disk.flip_bit(&file, 100, 1);
    store.heal(&Damage::new(file.clone(), 100, "checksum mismatch"));
    until("the dictionary is rewritten", async || disk.file_bytes(&file).is_none()).await;

    let file = dictionary_file(&disk, &store);
    drop(store);
    cluster.kill(2).await;
    disk.remove(&file).unwrap();
    let reason = engine::Engine::open(Arc::new(disk), small()).unwrap_err();
    assert!(reason.to_string().contains(&file), "{reason}");
    assert_eq!(raft::mark_corrupt(&cluster.disks[1], &reason), Ok(true));
    cluster.join_and_serve(2).await;
    assert_readable(cluster.store(2), "b").await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn values_move_to_a_new_set_and_stay_compressed() {
    let mut cluster = compressing(unstarted()).await;
    write(cluster.server(1), "x").await;
    let mut history = watch_all(cluster.server(2), 1);
    assert_watched(&mut history, 0..100).await;
    drop(history);
    let set = grow(&mut cluster).await;
    let group = crate::sets::set(&cluster, set).await.groups[0];
    move_range(&cluster, "x", group).await;
    for id in [1, 4, 7] {
        assert_readable(cluster.store(id), "x").await;
    }
    assert_eq!(dictionary_of(cluster.store(7), "x/000"), Some(1));
    let bytes = crate::sets::set(&cluster, set).await.live_bytes;
    assert!((5_000..20_000).contains(&bytes), "placement counts {bytes} of 70,000 bytes");
}

#[tokio::test(start_paused = true)]
async fn a_restore_compresses_alike_on_every_founder() {
    let mut cluster = compressing(Cluster::new(1)).await;
    for _ in 0..2 {
        write(cluster.server(1), "b").await;
    }
    let revision = cluster.store(1).revision();
    cluster.store(1).compact(revision - 50).await.unwrap();
    cluster.store(1).flush().await.unwrap();
    cluster.kill(1).await;

    let restore = |options: CompressionOptions| {
        let archive =
            Archive::open(Arc::new(cluster.disks[0].crash(1)), small()).unwrap().compressing(options);
        let disk = restored(&archive, revision);
        (Identity::load(&disk).unwrap().unwrap(), disk)
    };
    let ((first, disk), (second, _), (plain, _)) =
        (restore(options()), restore(options()), restore(CompressionOptions::default()));
    assert_eq!(first.origin.cluster_id, second.origin.cluster_id);
    assert_ne!(first.origin.cluster_id, plain.origin.cluster_id, "their stores would differ");
    assert_eq!(first.format_version(), FormatVersion::OLDEST);

    let server = Server::open(&disk).await;
    assert_readable(&server.store, "b").await;
    assert_eq!(["b/040", "b/099"].map(|key| dictionary_of(&server.store, key)), [Some(1); 2]);
    assert_watched(&mut watch_all(&server, revision - 9), 90..100).await;
}

/// User `tenant` has the keys `PREFIX/t...`, and `owner` all of `PREFIX/`.
async fn enable_auth(store: &Store, prefix: &str) {
    for (name, key, end) in [("root", "/", "0"), ("owner", "/", "0"), ("tenant", "/t", "/u")] {
        let (key, end) = (format!("{prefix}{key}"), format!("{prefix}{end}"));
        add_user(store, name, &[(Access::ReadWrite, &key, &end)]).await;
    }
    store.auth_change(AuthChange::Enable).await.expect("there is a root");
}

#[tokio::test(start_paused = true)]
async fn only_a_user_that_may_read_a_whole_prefix_uses_or_trains_its_dictionary() {
    for division in [Division::default(), three()] {
        let cluster = compressing(Cluster::divided(1, &division)).await;
        let store = cluster.store(1);
        enable_auth(store, "b").await;
        for number in 0..40 {
            as_user(store, "tenant").put(put("b/t", &value(number))).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(dictionaries(store), [0; 0], "the tenant's values train none");
        write(cluster.server(1), "b").await;
        for (name, want) in [("root", 1), ("owner", 1), ("tenant", 0)] {
            as_user(store, name).put(put("b/t", &value(7))).await.unwrap();
            assert_eq!(dictionary_of(store, "b/t"), Some(want), "{name}");
        }

        // A restore does not know the writers.
        store.flush().await.unwrap();
        let archive =
            Archive::open(Arc::new(cluster.disks[0].crash(0)), small()).unwrap().compressing(options());
        let disk = restored(&archive, archive.revision());
        let server = Server::open_with(
            &disk,
            small(),
            raft::StoreConfig { identity: Identity::load(&disk).unwrap().unwrap(), ..config() },
        )
        .await;
        assert_eq!(["b/099", "b/t"].map(|key| dictionary_of(&server.store, key)), [Some(1), Some(0)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_moved_value_uses_a_dictionary_only_if_all_its_writers_may_read_the_prefix() {
    let cluster = compressing(unstarted()).await;
    enable_auth(cluster.store(1), "b").await;
    write(cluster.server(1), "b").await;
    cluster.server(1).put("b/t", &value(7)).await;
    move_range(&cluster, "b", 2).await;
    cluster.store(5).linearizable_barrier().await.unwrap();
    assert_eq!(["b/099", "b/t"].map(|key| dictionary_of(cluster.store(5), key)), [Some(1), Some(0)]);
}

#[tokio::test(start_paused = true)]
async fn training_waits_until_heartbeats_are_on_time() {
    let cluster = compressing(Cluster::new(1)).await;
    let server = cluster.server(1);
    for _ in 0..4 {
        server.store.note_heartbeat_backlog(Duration::from_secs(1));
        write(server, "/registry/pods").await;
    }
    assert_eq!(dictionaries(&server.store), [0; 0]);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(dictionaries(&server.store), [1]);
}
