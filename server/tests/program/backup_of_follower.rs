//! Snapshots and backups of a follower that lags, and of one that has lost its quorum.

use std::time::Duration;

use server_base::protocol::pb::etcdserverpb::SnapshotRequest;

use crate::backups::expect;
use crate::commands::run;
use crate::common::hosts::Hosts;
use crate::common::kv::put;
use crate::common::program::Running;
use crate::common::surroundings::SlowSyncs;
use crate::common::{Connection, bolt, page, soon};

#[tokio::test]
#[ignore = "slow"]
async fn a_follower_with_a_slow_disk_gives_all_acknowledged_writes_or_nothing() {
    let (mut hosts, syncs) = (Hosts::new(""), SlowSyncs::new(Duration::ZERO));
    let [healthy, slow] = [0, 2].map(|n| hosts.address(n));
    // One of these two members leads.
    hosts.start_together(&[0, 1], 3, "");
    let (_follower, lines) = Running::ready(syncs.apply(&mut hosts.command(2, 3, "")));
    let snapshot_has = async |key: &str| {
        let snapshot = soon(bolt::saved(Connection::new(slow).await)).await;
        snapshot.windows(key.len()).any(|bytes| bytes == key.as_bytes())
    };
    let to = format!("--to={}", hosts.root().join("backups").display());
    let backup = |flag| run(&["backup", &to, &format!("--endpoints={slow}"), flag], &[]);

    syncs.set_delay(Duration::from_millis(500));
    soon(put(&healthy, "first key", "")).await;
    assert!(snapshot_has("first key").await);

    syncs.set_delay(Duration::from_secs(3600));
    soon(put(&healthy, "second key", "")).await;
    expect(backup("--keep=1"), Err("request timed out"));
    lines.find("rejected a snapshot or backup");
    let both = format!("--endpoints={slow},{healthy}");
    expect(run(&["backup", &to, &both], &[]), Ok("revisions 1 to 3"));
    syncs.set_delay(Duration::ZERO);
    assert!(snapshot_has("second key").await);

    (0..2).for_each(|n| hosts.kill(n));
    let mut maintenance = Connection::new(slow).await.maintenance();
    let error = soon(maintenance.snapshot(SnapshotRequest {})).await.map(drop).unwrap_err();
    assert_eq!(error.code(), tonic::Code::FailedPrecondition, "etcdctl must not retry it: {error}");
    assert!(error.message().contains("--allow-stale"), "{error}");
    expect(backup("--keep=1"), Err("no quorum has confirmed"));
    expect(backup("--allow-stale"), Ok("revisions 1 to 3, no quorum,"));
    assert_eq!(backup("--list").1.matches("  revisions ").count(), 2);
    let metrics = page(slow, "GET", "/metrics").await.text;
    assert!(metrics.contains("keelson_last_backup_timestamp_seconds{kind=\"incremental\"} 0\n"));
}
