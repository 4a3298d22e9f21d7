//! Snapshots and backups of a follower that lags, and of one that has lost its quorum.

use std::time::Duration;

use server::pb::etcdserverpb::PutRequest;

use crate::backups::expect;
use crate::commands::run;
use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::program::{Running, port};
use crate::common::surroundings::SlowSyncs;
use crate::common::{Connection, bolt, soon};
use crate::founding::member;

#[tokio::test]
async fn a_follower_with_a_slow_disk_gives_all_acknowledged_writes_or_nothing() {
    let (dir, syncs) = (tempfile::tempdir().unwrap(), SlowSyncs::new(Duration::ZERO));
    let ports = [(); 6].map(|()| [port(), port()]);
    let command = |n| member(dir.path(), &ports, n, &[0, 1, 2], "");
    let connect = |n: usize| Connection::new(([127, 0, 0, 1], ports[n][0]).into());
    // One of these two members leads.
    let quorum = [0, 1].map(|n| Running::begin(&mut command(n)));
    quorum.iter().for_each(|(_, lines)| drop(lines.find("ready to serve client requests")));
    let (_follower, lines) = Running::ready(syncs.apply(&mut command(2)));
    let put = async |key: &'static str| {
        let put = PutRequest { key: key.into(), ..Default::default() };
        soon(KvClient::new(connect(0).await).put(put)).await.unwrap();
    };
    let snapshot_has = async |key: &str| {
        soon(bolt::saved(connect(2).await)).await.windows(key.len()).any(|bytes| bytes == key.as_bytes())
    };
    let to = format!("--to={}", dir.path().join("backups").display());
    let backup = || run(&["backup", &to, &format!("--endpoints=127.0.0.1:{}", ports[2][0])], &[]);

    syncs.set_delay(Duration::from_millis(500));
    put("first key").await;
    assert!(snapshot_has("first key").await);

    syncs.set_delay(Duration::from_secs(3600));
    put("second key").await;
    expect(backup(), Err("request timed out"));
    lines.find("rejected a snapshot or backup");
    let both = format!("--endpoints=127.0.0.1:{},127.0.0.1:{}", ports[2][0], ports[0][0]);
    expect(run(&["backup", &to, &both], &[]), Ok("revisions 1 to 3"));
    syncs.set_delay(Duration::ZERO);
    assert!(snapshot_has("second key").await);

    drop(quorum);
    assert!(snapshot_has("second key").await);
    lines.find("serving a snapshot or backup without a quorum");
    expect(backup(), Ok("revisions 1 to 3"));
    lines.find("serving a snapshot or backup without a quorum");
}
