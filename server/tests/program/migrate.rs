//! `keelson migrate` as a process, and what `keelson check` says about a store that an earlier release
//! migrated.

#![allow(clippy::disallowed_methods, reason = "tests the real binary in real time")]

use std::sync::Arc;
use std::time::Duration;

use engine::disk::DirDisk;
use raft::request::{KeyValue, Member};
use raft::{GrantedLease, Identity, Import, ImportedChange, Origin};
use server::client::{Client, ClientOptions};
use server::pb::etcdserverpb::PutRequest;

use crate::common::hosts::Hosts;
use crate::common::program::{Running, keelson};
use crate::common::surroundings::Proxy;
use crate::common::until;

#[tokio::test]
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
async fn a_write_while_the_store_is_finished_fails_the_migration() {
    let (source, dir) = (Hosts::with_topology("").found(1), tempfile::tempdir().expect("a directory"));
    let options =
        ClientOptions { endpoints: vec![source.address(0).to_string()], ..ClientOptions::default() };
    let (client, link) =
        (Client::connect(&options).await.expect("connected"), Proxy::to(source.address(0).port()));
    let flags = [
        "migrate".to_owned(),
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
    client.kv().put(PutRequest { key: "late".into(), ..Default::default() }).await.expect("put");
    link.set_latency(Duration::ZERO);
    lines.find("keelson: the source was written to after the cutover");
    assert!(!dir.path().join("IDENTITY").exists());
    drop(process);
    let again = keelson(&flags).arg("--at-once").output().expect("it runs");
    assert!(again.status.success(), "{again:?}");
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
    import.finish().expect("finished");
    let check = |flags: &[&str]| {
        let output = keelson(&["check".to_owned()]).arg(dir.path()).args(flags).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("UTF-8")
    };
    let text = check(&[]);
    let listed = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("key without a lease: ")));
    let escaped = format!("{} (lease 0000000000000007)", server::space::printable(b"b\n"));
    assert_eq!(listed, ["a (lease 0000000000000007)", &escaped, "c (lease ffffffffffffffff)"], "{text}");
    let json: serde_json::Value = serde_json::from_str(&check(&["--json"])).expect("JSON");
    assert_eq!(json["keys_without_lease"][0], serde_json::json!({"key": "a", "lease": "0000000000000007"}));
}
