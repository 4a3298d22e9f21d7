//! Files that are deleted or moved while their member runs.

use std::fs;
use std::path::Path;

use server_base::protocol::pb::etcdserverpb::DefragmentRequest;

use crate::common::bolt::saved;
use crate::common::hosts::Hosts;
use crate::common::kv::try_put;
use crate::common::{eventually, page, paths, soon};

const NOTICED: &str = "files were deleted, moved or covered by a mount";

fn delete_files(dir: &Path, ending: &str) {
    for path in paths(dir) {
        if path.to_string_lossy().ends_with(ending) {
            fs::remove_file(path).unwrap();
        }
    }
}

fn move_away(dir: &Path) {
    fs::rename(dir, dir.with_extension("moved")).unwrap();
}

type Fault = fn(&Path);

const FAULTS: [(&str, Fault); 4] = [
    ("all files are deleted", |dir| delete_files(dir, "")),
    ("the log is deleted", |dir| delete_files(dir, ".seg")),
    ("the directory is deleted", |dir| fs::remove_dir_all(dir).unwrap()),
    ("the directory is moved", move_away),
];

#[tokio::test]
#[ignore = "slow"]
async fn a_lone_member_rejects_writes_and_still_serves_a_snapshot() {
    for (why, inject) in FAULTS {
        let hosts = Hosts::with_topology("").found(1);
        hosts.put(0, "a", "the only copy").await;
        inject(&hosts.dir(0));
        hosts.logs(0, NOTICED);
        let error = try_put(&hosts.address(0), "b", "").await.expect_err(why);
        assert!(error.message().contains(NOTICED), "{why}: {error}");
        assert_eq!(page(hosts.address(0), "GET", "/health").await.status, 503, "{why}");
        assert_eq!(page(hosts.address(0), "GET", "/livez").await.status, 200, "{why}: a restart loses all");
        let mut maintenance = hosts.connect(0).await.maintenance();
        let error = soon(maintenance.defragment(DefragmentRequest {})).await.expect_err(why);
        assert!(error.message().contains(NOTICED), "{why}: {error}");
        let backup =
            hosts.keelson(&format!("backup --to=backups --endpoints={}", hosts.address(0))).output().unwrap();
        assert!(String::from_utf8_lossy(&backup.stderr).contains(NOTICED), "{why}: {backup:?}");
        let snapshot = saved(hosts.connect(0).await).await;
        assert!(String::from_utf8_lossy(&snapshot).contains("the only copy"), "{why}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lone_member_goes_on_once_its_files_are_in_place() {
    let mut hosts = Hosts::with_topology("").found(1);
    hosts.put(0, "a", "1").await;
    move_away(&hosts.dir(0));
    hosts.logs(0, NOTICED);
    fs::rename(hosts.dir(0).with_extension("moved"), hosts.dir(0)).unwrap();
    hosts.put(0, "b", "2").await;
    for name in ["LOCK", "IDENTITY", "CURRENT"] {
        fs::remove_file(hosts.dir(0).join(name)).unwrap();
        eventually(name, async || hosts.dir(0).join(name).exists().then_some(())).await;
    }
    hosts.put(0, "c", "3").await;
    hosts.kill(0);
    hosts.start(0, 1, "");
    for (key, value) in [("a", "1"), ("b", "2"), ("c", "3")] {
        assert_eq!(hosts.get(0, key).await.as_deref(), Some(value));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_with_peers_rebuilds_its_store() {
    let mut hosts = Hosts::with_topology("").found(3);
    for (n, (why, inject)) in (0..3).cycle().zip(FAULTS) {
        hosts.put(n, why, "kept").await;
        inject(&hosts.dir(n));
        hosts.logs(n, NOTICED);
        hosts.logs(n, "snapshot installed");
        hosts.until_serving(&[n]);
        hosts.put(n, "after", why).await;
        hosts.kill(n);
        hosts.start(n, 3, "");
        assert_eq!(hosts.get(n, why).await.as_deref(), Some("kept"), "{why}");
    }
    // The moved store lacks later writes and votes.
    hosts.lose(0);
    fs::rename(hosts.dir(0).with_extension("moved"), hosts.dir(0)).unwrap();
    hosts.spawn(0, 3, "");
    hosts.logs(0, "replace the member");
}

#[tokio::test]
#[ignore = "slow"]
async fn members_that_all_lose_their_files_keep_the_data() {
    let mut hosts = Hosts::with_topology("").found(3);
    hosts.put(0, "a", "kept").await;
    (0..3).for_each(|n| fs::remove_dir_all(hosts.dir(n)).unwrap());
    (0..3).for_each(|n| drop(hosts.logs(n, "snapshot installed")));
    hosts.until_serving(&[0, 1, 2]);
    (0..3).for_each(|n| hosts.kill(n));
    hosts.start_together(&[0, 1, 2], 3, "");
    assert_eq!(hosts.get(0, "a").await.as_deref(), Some("kept"));
}
