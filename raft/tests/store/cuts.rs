//! What writes to other groups cost in the home log.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::harness::cluster::Cluster;
use crate::harness::division::{settled, told, watch_all};

#[tokio::test(start_paused = true)]
async fn a_write_gets_its_revision_without_waiting_for_a_heartbeat() {
    let cluster = settled().await;
    let began = Instant::now();
    cluster.server(2).fill(["b", "c"].repeat(10), "x").await;
    assert!(began.elapsed() < Duration::from_millis(100), "{:?} of virtual time", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn writes_of_all_groups_share_entries_of_the_home_log() {
    let mut cluster = settled().await;
    let entries = |cluster: &Cluster| cluster.store(1).status().raft_applied_index;
    let before = entries(&cluster);
    let caller = async |n: u64| {
        let (key, mut puts) = (format!("{}{n}", ["a", "b", "c"][n as usize % 3]), Vec::new());
        for _ in 0..10 {
            let revision = cluster.server(n / 3 % 3 + 1).put(&key, "x").await;
            puts.push((revision, format!("put {key}=x@{revision}")));
        }
        puts
    };
    let mut puts = join_all((0..66).map(caller)).await.concat();
    let used = entries(&cluster) - before;
    assert!(used <= 660 / 10, "{used} entries for 660 puts");

    puts.sort();
    assert!(puts.iter().map(|(revision, _)| *revision).eq(2..662), "revisions are dense");
    cluster.restart(3).await;
    let want: Vec<String> = puts.into_iter().map(|(_, event)| event).collect();
    assert_eq!(told(&mut watch_all(cluster.server(3), 2), want.len()).await, want, "as read from the logs");
}
