//! Three processes that are stopped or killed, of which one comes back alone.

use server_base::protocol::pb::etcdserverpb::{RangeRequest, SnapshotRequest};
use tonic::Code;

use crate::common::auth::enable_auth;
use crate::common::hosts::Hosts;
use crate::common::kv::put;
use crate::common::program::READY;
use crate::common::{Connection, page, soon};

#[tokio::test]
#[ignore = "slow"]
async fn a_survivor_never_serves_without_the_authentication_that_it_acknowledged() {
    let mut hosts = Hosts::new("--bcrypt-cost=4").found(3);
    let address = hosts.address(0);
    soon(put(&address, "k", "secret")).await;
    enable_auth(Connection::new(address).await, &[("root", "root")], None).await;
    (0..3).for_each(|n| hosts.kill(n));
    // A power cut can lose this file, since it is written without a sync.
    let _ = std::fs::remove_file(hosts.root().join("m0/COMMITTED"));

    let anonymous = async || {
        let get = RangeRequest { key: "k".into(), serializable: true, ..RangeRequest::default() };
        let read = soon(Connection::new(address).await.kv().range(get)).await.expect_err("no read");
        let mut maintenance = Connection::new(address).await.maintenance();
        let snapshot = soon(maintenance.snapshot(SnapshotRequest {})).await.expect_err("no snapshot");
        assert_eq!((read.code(), read.message()), (snapshot.code(), snapshot.message()));
        read
    };
    hosts.spawn(0, 3, "");
    hosts.logs(0, READY);
    let rejected = anonymous().await;
    assert_eq!(rejected.code(), Code::Unavailable, "{rejected}");
    assert!(rejected.message().contains("keelson recover"), "{rejected}");
    for path in ["/health", "/health?serializable=true", "/readyz"] {
        let text = page(address, "GET", path).await.text;
        assert!(text.contains(rejected.message()), "{path}: {text}");
    }
    assert_eq!(page(address, "GET", "/livez").await.text, "ok\n", "a restart would not help");

    (1..3).for_each(|n| hosts.spawn(n, 3, ""));
    hosts.logs(0, "leader confirmed the end of the log");
    assert_eq!(anonymous().await.message(), "etcdserver: user name is empty");
    hosts.until_serving(&[1, 2]);
    for n in [1, 2, 0] {
        let log = hosts.stop(n);
        let errors: Vec<_> = log.lines().filter(|line| line.contains(r#""level":"error""#)).collect();
        assert_eq!(errors, [""; 0], "a clean stop is no error");
    }
}

#[tokio::test]
async fn a_new_cluster_with_three_groups_is_forced_and_says_where_it_goes_on() {
    let mut hosts = Hosts::new("--bcrypt-cost=4");
    let address = hosts.address(0);
    let write_to_each_group = async || {
        let (connection, mut revision) = (Connection::new(address).await, 0);
        for key in ["a", "b", "c"] {
            revision = soon(put(&connection, key, "")).await;
        }
        revision
    };
    hosts.start_together(&[0, 1, 2], 3, "--raft-groups=3 --raft-boundaries=b,c,d");
    assert_eq!(write_to_each_group().await, 4);
    (0..3).for_each(|n| hosts.kill(n));

    let (_running, lines) = hosts.begin(0, 3, "--force-new-cluster");
    for group in 0..3 {
        let line = lines.find("forcing a new cluster:");
        assert!(line.contains(&format!(r#""group":{group}"#)), "{line}");
    }
    let line = lines.find("forcing a new cluster from this revision");
    assert!(line.contains(r#""revision":4"#) && line.contains(r#""lost_revisions":0"#), "{line}");
    lines.find(READY);
    assert_eq!(write_to_each_group().await, 7);
}
