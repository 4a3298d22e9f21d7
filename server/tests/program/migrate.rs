//! `keelson migrate` as a process, and what `keelson check` says about a store that an earlier release
//! migrated.

#![allow(clippy::disallowed_methods, reason = "tests the real binary in real time")]

use std::sync::Arc;
use std::time::Duration;

use engine::disk::DirDisk;
use raft::request::{KeyValue, Member};
use raft::{GrantedLease, Identity, Import, ImportedChange, Origin};

use crate::common::hosts::Hosts;
use crate::common::kv::{put, try_put};
use crate::common::program::{Running, fails, keelson, succeeds};
use crate::common::surroundings::Proxy;
use crate::common::{connect, until};

#[tokio::test]
#[ignore = "slow"]
async fn a_signal_during_the_copy_starts_the_cutover_once_it_has_caught_up() {
    let (source, dir) = (Hosts::with_topology("").found(1), tempfile::tempdir().expect("a directory"));
    let link = Proxy::to(source.address(0).port());
    link.set_latency(Duration::from_millis(300));
    let flags = [format!("--from={}", link.address()), format!("--data-dir={}", dir.path().display())];
    let (process, lines) = Running::begin(keelson(&["migrate".to_owned()]).args(flags));
    until(async || dir.path().join("MIGRATING").exists()).await;
    process.signal("USR1");
    link.set_latency(Duration::ZERO);
    let lines = lines.rest();
    assert!(dir.path().join("IDENTITY").exists() && !dir.path().join("MIGRATING").exists(), "{lines:#?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_write_to_a_writable_source_while_the_store_is_finished_fails_the_migration() {
    let (source, dir) = (Hosts::with_topology("").found(1), tempfile::tempdir().expect("a directory"));
    let (client, link) = (connect(source.address(0)).await, Proxy::to(source.address(0).port()));
    let flags = [
        "migrate".to_owned(),
        "--stop-writes=false".to_owned(),
        format!("--from={}", link.address()),
        format!("--data-dir={}", dir.path().display()),
    ];
    let (process, lines) = Running::begin(&mut keelson(&flags));
    lines.find("caught up");
    link.set_latency(Duration::from_millis(100));
    process.signal("USR1");
    lines.find("comparing the history");
    // The last read of the source's revision is still on its way when the store is complete.
    link.set_latency(Duration::from_secs(1));
    until(async || dir.path().join("IDENTITY").exists()).await;
    link.set_latency(Duration::from_secs(3600));
    put(&client, "late", "").await;
    link.set_latency(Duration::ZERO);
    lines.find("keelson: the source was written to after the cutover");
    assert!(!dir.path().join("IDENTITY").exists());
    drop(process);
    succeeds(keelson(&flags).arg("--at-once"));
    source.put(0, "still", "writable").await;
}

#[tokio::test]
async fn the_source_stops_writing_only_for_a_member_that_can_serve() {
    let mut hosts = Hosts::with_topology("").found(1);
    let source = hosts.connect(0).await;
    hosts.put(0, "large", &"v".repeat(1 << 20)).await;
    let alone = hosts.initial_cluster(&[1]);
    let migrate = |more: &str| {
        let flags = format!("migrate --at-once --from={} {}", hosts.client_url(0), hosts.flags(1, 0, more));
        hosts.keelson(&flags)
    };
    for (more, want) in [
        (hosts.initial_cluster(&[1, 2, 3]), "a new cluster of one member"),
        (format!("{alone} --initial-cluster-state=existing"), "a new cluster of one member"),
        (format!("{alone} --quota-backend-bytes=100"), "raise --quota-backend-bytes"),
    ] {
        fails(&mut migrate(&more), want);
        assert!(!hosts.dir(1).exists(), "{more}");
        hosts.put(0, "key", "v").await;
    }

    let output = succeeds(&mut migrate(&alone));
    let undo = format!("`etcdctl --endpoints {} alarm disarm`", hosts.client_url(0));
    assert!(output.contains(&undo), "{output}");
    try_put(&source, "late", "v").await.expect_err("the source is stopped");
    hosts.start(1, 0, &alone);
    assert_eq!(hosts.put(1, "late", "v").await, 6);
}

#[tokio::test]
#[ignore = "slow"]
async fn sigterm_during_the_cutover_lets_the_source_write_again() {
    let source = Hosts::with_topology("").found(1);
    let link = Proxy::to(source.address(0).port());
    let (process, lines) =
        Running::begin(&mut source.keelson(&format!("migrate --from={} --data-dir=new", link.address())));
    lines.find("caught up");
    link.set_latency(Duration::from_millis(300));
    process.signal("USR1");
    lines.find("comparing the history");
    process.signal("HUP");
    process.signal("TERM");
    lines.find("keelson: interrupted");
    assert_eq!(process.exit_code(), Some(1));
    assert!(!source.root().join("new/IDENTITY").exists());
    source.put(0, "after", "v").await;
}

#[test]
fn check_lists_the_keys_whose_lease_is_gone() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = Arc::new(DirDisk::open(dir.path()).expect("opened"));
    let identity = Identity::new(Origin::alone(1, Member { id: 1, ..Member::default() }), 1);
    let leases = [GrantedLease { id: 8, ttl_seconds: 60, left_seconds: 60 }];
    let mut import =
        Import::begin(disk, Default::default(), identity, 0, &leases, Default::default()).expect("begun");
    for (main, (key, lease)) in (2..).zip([("a", 7), ("b\n", 7), ("held", 8), ("plain", 0), ("c", -1)]) {
        let pair = KeyValue {
            key: key.into(),
            create_revision: main,
            mod_revision: main,
            version: 1,
            lease,
            ..Default::default()
        };
        import
            .add(ImportedChange { revision: engine::Revision { main, sub: 0 }, pair, deleted: false })
            .expect("added");
    }
    import.finish(Default::default()).expect("finished");
    let check = |flags: &[&str]| succeeds(keelson(&[]).arg("check").arg(dir.path()).args(flags));
    let text = check(&[]);
    let listed = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("key without a lease: ")));
    let escaped = format!("{} (lease 0000000000000007)", server_base::protocol::space::printable(b"b\n"));
    assert_eq!(listed, ["a (lease 0000000000000007)", &escaped, "c (lease ffffffffffffffff)"], "{text}");
    let json: serde_json::Value = serde_json::from_str(&check(&["--json"])).expect("JSON");
    assert_eq!(json["keys_without_lease"][0], serde_json::json!({"key": "a", "lease": "0000000000000007"}));
}
