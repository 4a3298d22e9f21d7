//! The versions of a key, and their times from the log.

use std::sync::atomic::{AtomicU64, Ordering};

use engine::disk::MemoryDisk;
use raft::{Error, Store, StoreConfig};

use crate::harness::division::settled;
use crate::harness::{Server, config, delete, small};

/// The revision, time and value size of each version of `key`.
async fn versions(store: &Store, key: &str, revision: i64) -> Vec<(i64, Option<u64>, Option<u64>)> {
    let history = store.key_history(key.as_bytes(), revision, 1000).await.expect("a history");
    history.versions.iter().map(|version| (version.revision, version.time_ms, version.value_bytes)).collect()
}

#[tokio::test(start_paused = true)]
async fn each_version_has_the_time_of_its_batch() {
    static NOW_MS: AtomicU64 = AtomicU64::new(1);
    let config = || StoreConfig { wall_clock: || NOW_MS.load(Ordering::Relaxed), ..config() };
    let disk = MemoryDisk::new();
    let server = Server::open_with(&disk, small(), config()).await;
    let mut want = Vec::new();
    for round in 1..=40 {
        // Several history points, and deletions in parts, which take one revision for many entries.
        server.fill((0..10).map(|number| format!("other/{number}")), &"x".repeat(2000)).await;
        server.store.delete_range(delete("other/", "other0")).await.expect("deleted");
        NOW_MS.store(round * 1000, Ordering::Relaxed);
        let size = (round % 7 != 0).then_some(round);
        let revision = match size {
            Some(size) => server.put("key", &"v".repeat(size as usize)).await,
            None => server.delete("key").await,
        };
        want.insert(0, (revision, Some(round * 1000), size));
        NOW_MS.fetch_add(1, Ordering::Relaxed);
    }
    assert_eq!(versions(&server.store, "key", 0).await, want);
    assert_eq!(versions(&server.store, "key", want[5].0 - 1).await, want[6..]);
    assert!(server.store.key_history(b"key", 0, 39).await.expect("a history").has_more);
    assert_eq!(server.store.key_history(b"key", want[0].0 + 1, 1).await, Err(Error::FutureRevision));

    server.store.compact(want[10].0 + 1).await.expect("compacted");
    want.truncate(11);
    want[10].1 = None;
    server.kill().await;
    let server = Server::open_with(&disk, small(), config()).await;
    assert_eq!(
        versions(&server.store, "key", 0).await,
        want,
        "the version from before the compaction has no time"
    );
}

#[tokio::test(start_paused = true)]
async fn a_follower_finds_the_times_of_other_groups_writes() {
    let cluster = settled().await;
    let mut want = Vec::new();
    for key in ["a", "b", "c"].repeat(5) {
        let revision = cluster.server(2).put(key, "x").await;
        want.extend((key == "c").then_some(revision));
    }
    let found = versions(cluster.store(2), "c", 0).await;
    assert!(found.iter().rev().map(|(revision, ..)| *revision).eq(want), "{found:?}");
    assert!(found.iter().all(|(_, time_ms, _)| time_ms.is_some()), "{found:?}");
    for (revision, time_ms, _) in &found {
        assert_eq!(cluster.store(2).revision_time_ms(*revision).await, Ok(*time_ms));
    }
    assert_eq!(cluster.store(2).revision_time_ms(found[0].0 + 1).await, Ok(None), "a future revision");
}
