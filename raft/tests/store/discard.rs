//! A lagging member without room for two stores, while another member is down.

use std::time::Duration;

use engine::disk::{Disk as _, MemoryDisk};
use raft::{Division, FormatVersion};
use tokio::time::{sleep, timeout};

use crate::harness::cluster::Cluster;
use crate::harness::logs::warnings_of;
use crate::harness::wait_while;
use crate::install::{KEPT_BYTES, forgotten, write};

const LONG: Duration = Duration::from_secs(60);

/// Member 1 runs, and 2 is down. Member 3 needs a new store, and has room for it only in place of the old
/// one.
async fn stranded(division: &Division) -> Cluster {
    let mut cluster = Cluster::divided(3, division);
    cluster.kept_log_bytes = KEPT_BYTES;
    cluster.serve_all(1..=3).await;
    cluster.server(3).fill((0..100).map(|n| format!("a{n}")), &"v".repeat(20_000)).await;
    wait_while(Duration::from_millis(10), || {
        (1..=3).any(|id| cluster.store(id).cluster_version() != FormatVersion::NEWEST)
    })
    .await;
    cluster.server(3).fill((0..100).map(|n| format!("a{n}")), &"w".repeat(20_000)).await;
    cluster.kill(3).await;
    sleep(Duration::from_secs(5)).await;
    write(&cluster, 1, 1_000).await;
    forgotten(&cluster).await;
    cluster.open(3).await;
    cluster.give_up(3).await;
    cluster.kill(2).await;
    cluster.disks[2].set_room(1_000_000);
    cluster
}

fn has(disk: &MemoryDisk, name: &str) -> bool {
    disk.list().expect("listed").iter().any(|it| it == name)
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_promise_of_one_peer_restores_the_quorum() {
    for division in [Division::default(), Division { groups: 3, boundaries: vec!["b".into(), "l".into()] }] {
        let mut cluster = stranded(&division).await;
        timeout(LONG, cluster.copy_to(3)).await.expect("it discards its store");
        assert!(has(&cluster.disks[0].crash(1), "KEEPING"), "the promise is durable");
        cluster.serve(3).await;
        cluster.server(3).put("after", "v").await;
        assert_eq!(cluster.server(3).get("a99", 0).await.expect("there").value[0], b'w');
        let released = wait_while(Duration::from_millis(100), || has(&cluster.disks[0], "KEEPING"));
        timeout(LONG, released).await.expect("the promise ends");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_store_stays_without_a_promise_and_its_disk_is_not_filled_again() {
    let why = "the member that is down may rely on this store";
    let mut cluster = stranded(&Division::default()).await;
    let disk = cluster.disks[2].clone();
    disk.put_file("KEEPING", raft::sealed_json::encode(&[2]).into_bytes());
    let watch_disk = async {
        sleep(Duration::from_secs(10)).await;
        let syncs = disk.syncs();
        sleep(LONG).await;
        assert_eq!(disk.syncs(), syncs, "{why}: no further copy");
    };
    let warnings = warnings_of(async {
        tokio::select! {
            () = cluster.copy_to(3) => panic!("{why}"),
            () = watch_disk => {}
        }
    });
    let warnings = warnings.await;
    assert!(warnings.iter().any(|line| line.contains("free disk space, or start")), "{warnings:?}");
    assert!(has(&disk, "CURRENT") && !has(&disk, "JOINING"), "{why}");

    cluster.open(2).await;
    timeout(LONG, cluster.copy_to(3)).await.expect("a majority consents");
}

#[tokio::test(start_paused = true)]
async fn a_store_stays_if_the_new_one_would_not_fit_in_its_place() {
    let mut cluster = Cluster::new(3);
    cluster.kept_log_bytes = KEPT_BYTES;
    cluster.open_all(1..=3).await;
    cluster.joined(3).await;
    cluster.kill(3).await;
    sleep(Duration::from_secs(5)).await;
    let disk = cluster.disks[2].clone();
    for n in 0..50 + disk.used_bytes().expect("measured") / 20_000 {
        cluster.server(1).put(&format!("a{n}"), &"v".repeat(20_000)).await;
    }
    write(&cluster, 1, 1_000).await;
    forgotten(&cluster).await;
    cluster.open(3).await;
    cluster.give_up(3).await;
    disk.set_room(100_000);
    let warnings = warnings_of(async { assert!(timeout(LONG / 4, cluster.copy_to(3)).await.is_err()) }).await;
    assert!(warnings.iter().any(|line| line.contains("Enlarge the disk")), "{warnings:?}");
    assert!(has(&disk, "CURRENT") && !has(&disk, "JOINING"));
    disk.set_room(1 << 30);
    timeout(LONG, cluster.copy_to(3)).await.expect("it has room now");
}
