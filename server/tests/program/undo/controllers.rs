//! The restart of kube-controller-manager around a restore, and the verification. The tests play its part.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::{Cluster, SHOP, object};
use crate::backups::expect;
use crate::common::program::{Running, keelson, outcome};
use crate::common::until;

const LEASE: &str = "/registry/leases/kube-system/kube-controller-manager";
const OWNER: &str = "/registry/deployments/shop/web";
const DEPENDENT: &str = "/registry/configmaps/shop/web";
const RESTORE: &str = "restore --namespace shop --at 4 --verify-after 0s";

impl Cluster {
    /// The owner has been deleted, and the collector has yet to delete its dependent.
    async fn with_backlog() -> Cluster {
        Cluster::with_backlog_of(DEPENDENT, object("dependent", &["owner"])).await
    }

    async fn with_backlog_of(key: &str, dependent: impl AsRef<[u8]>) -> Cluster {
        let cluster = Cluster::new(1, "").await;
        cluster.put(SHOP, object("shop", &[])).await;
        cluster.put(OWNER, object("owner", &[])).await;
        cluster.put(key, dependent).await;
        cluster.delete(OWNER).await;
        cluster
    }

    async fn lead(&self, holder: &str) {
        let spec = json!({"holderIdentity": holder, "leaseDurationSeconds": 2, "leaseTransitions": 7});
        self.put(LEASE, json!({"metadata": {"uid": "lease"}, "spec": spec}).to_string()).await;
    }

    async fn lease(&self) -> Value {
        serde_json::from_slice::<Value>(&self.values(LEASE).await[0]).unwrap()["spec"].take()
    }

    fn restore_command(&self, flags: &str) -> Command {
        let mut command = keelson(&[]);
        command.args(format!("{RESTORE}{flags}").split(' ')).args(["--endpoints", self.client.endpoint()]);
        command.stdout(Stdio::piped());
        command
    }

    /// Starts a restore, and waits until it holds the lease. The result waits for its end.
    async fn start_restore(&self, flags: &str) -> impl FnOnce() -> (bool, String) {
        self.lead("old").await;
        let child = self.restore_command(flags).spawn().unwrap();
        until(async || self.lease().await["holderIdentity"] != "old").await;
        || outcome(child.wait_with_output())
    }

    async fn await_release(&self) {
        until(async || self.lease().await["holderIdentity"] == "").await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn objects_are_written_while_no_controller_manager_leads() {
    let cluster = Cluster::with_backlog().await;
    let finish = cluster.start_restore("").await;
    // The old leader runs a little longer, and the history ends.
    cluster.delete(DEPENDENT).await;
    assert!(cluster.values(OWNER).await.is_empty());
    cluster.compact().await;
    cluster.await_release().await;
    let lease = cluster.lease().await;
    assert_eq!((&lease["leaseDurationSeconds"], &lease["leaseTransitions"]), (&json!(2), &json!(7)));
    assert_eq!(cluster.values(DEPENDENT).await, [object("dependent", &["owner"])]);
    cluster.lead("new").await;
    let result = finish();
    expect(result.clone(), Ok("this restarts kube-controller-manager"));
    expect(result, Ok("2 recreated"));
}

#[tokio::test]
#[ignore = "slow"]
async fn an_undo_recreates_what_the_collector_deletes_meanwhile_but_reverts_nothing() {
    let (cluster, edited) = (Cluster::with_backlog().await, "/registry/secrets/shop/edited");
    cluster.put(edited, object("edited", &[])).await;
    cluster.lead("old").await;
    let mut command = keelson(&[]);
    command.args(["restore", "--prefix=/registry/", "--before-delete", "--verify-after=0s"]);
    let mut child = command.args(["--endpoints", cluster.client.endpoint()]).spawn().unwrap();
    until(async || cluster.lease().await["holderIdentity"] != "old").await;
    cluster.delete(DEPENDENT).await;
    cluster.put(edited, object("edited", &["shop"])).await;
    cluster.await_release().await;
    cluster.lead("new").await;
    assert!(child.wait().unwrap().success());
    assert_eq!(cluster.values(DEPENDENT).await, [object("dependent", &["owner"])]);
    assert_eq!(cluster.values(edited).await, [object("edited", &["shop"])]);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restore_fails_if_objects_have_gone_again() {
    for (key, successor) in [(OWNER, None), (OWNER, Some("another")), (DEPENDENT, None)] {
        let cluster = Cluster::with_backlog().await;
        let finish = cluster.start_restore("").await;
        cluster.await_release().await;
        cluster.delete(key).await;
        if let Some(uid) = successor {
            cluster.put(key, object(uid, &[])).await;
        }
        cluster.lead("new").await;
        expect(finish(), Err(&format!("deleted again after the restore: {key}")));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restore_fails_unless_a_new_process_leads() {
    let cluster = Cluster::with_backlog().await;
    let finish = cluster.start_restore("").await;
    cluster.await_release().await;
    cluster.lead("old").await;
    expect(finish(), Err("old did not exit"));

    cluster.delete(OWNER).await;
    let finish = cluster.start_restore(" --restart-timeout 1s").await;
    expect(finish(), Err("became the leader within 1s"));

    cluster.delete(OWNER).await;
    let finish = cluster.start_restore("").await;
    cluster.lead("intruder").await;
    let result = finish();
    expect(result.clone(), Err("lost kube-controller-manager's leader lease"));
    expect(result, Err("nothing was restored"));
    assert!(cluster.values(OWNER).await.is_empty());
}

#[tokio::test]
async fn a_restart_that_is_not_possible_needs_a_flag() {
    let cluster = Cluster::with_backlog().await;
    cluster.check(RESTORE, Err("does not exist"));
    cluster.put(LEASE, "k8s:enc:aescbc:v1:key:x").await;
    cluster.check(RESTORE, Err("is encrypted at rest"));
    cluster.lead("old").await;
    cluster.check(format!("{RESTORE} --dry-run"), Ok("waits 4s for it to exit"));
    assert!(cluster.values(OWNER).await.is_empty());
    cluster.check(format!("{RESTORE} --no-controller-restart"), Ok("is not restarted"));
    // An edit is reverted without a restart.
    cluster.put(DEPENDENT, [object("dependent", &["owner"]), b" ".into()].concat()).await;
    cluster.check(RESTORE, Ok("1 reverted"));
    assert_eq!(cluster.lease().await["holderIdentity"], "old");
}

#[tokio::test]
#[ignore = "slow"]
async fn objects_that_are_deleted_during_the_wait_are_checked_too() {
    let secret = "/registry/secrets/shop/s";
    let cluster = Cluster::with_backlog_of(secret, "k8s:enc:aescbc:v1:retired:x").await;
    for key in [secret, "/registry/secrets/other/s"] {
        cluster.put(key, "k8s:enc:aescbc:v1:current:x").await;
    }
    let finish = cluster.start_restore("").await;
    cluster.delete(secret).await;
    expect(finish(), Err("uses the encryption key aescbc:v1:retired"));
    assert!(cluster.values(secret).await.is_empty() && cluster.values(OWNER).await.is_empty());

    let claim = "/registry/persistentvolumeclaims/shop/data";
    let value = json!({"metadata": {"uid": "claim"}, "spec": {"volumeName": "disk"}});
    let cluster = Cluster::with_backlog_of(claim, value.to_string()).await;
    let finish = cluster.start_restore("").await;
    cluster.delete(claim).await;
    cluster.await_release().await;
    cluster.lead("new").await;
    expect(finish(), Ok("its volume disk was deleted"));
}

#[tokio::test]
#[ignore = "slow"]
async fn an_interrupted_restore_releases_the_lease_and_says_what_it_has_written() {
    let cluster = Cluster::with_backlog().await;
    for (signal, is_written, want) in
        [("INT", false, "nothing was restored"), ("TERM", true, "all changes were written")]
    {
        cluster.lead("old").await;
        let (process, lines) = Running::begin(&mut cluster.restore_command(""));
        until(async || cluster.lease().await["holderIdentity"] != "old").await;
        if is_written {
            cluster.await_release().await;
        }
        process.signal(signal);
        let line = lines.find("keelson: interrupted");
        assert!(line.contains(want) && line.ends_with("--at 4"), "{line}");
        let lease = cluster.lease().await;
        assert_eq!((&lease["holderIdentity"], &lease["leaseDurationSeconds"]), (&json!(""), &json!(2)));
        assert_eq!(cluster.values(OWNER).await.len(), usize::from(is_written));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_lease_of_another_restore_is_taken_only_once_it_has_expired() {
    let cluster = Cluster::with_backlog().await;
    cluster.lead("keelson-restore_1").await;
    let mut child = cluster.restore_command("").spawn().unwrap();
    until(async || {
        cluster.lead("keelson-restore_1").await;
        child.try_wait().unwrap().is_some()
    })
    .await;
    let errors = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
    assert!(errors.contains("another restore holds"), "{errors}");

    cluster.check(format!("{RESTORE} --restart-timeout 1s"), Err("the objects are restored"));
    assert_eq!(cluster.values(OWNER).await.len(), 1);
}

#[tokio::test]
async fn objects_are_recognized_under_another_etcd_prefix() {
    let cluster = Cluster::new(1, "").await;
    let keys =
        ["/a/example.com/volumes/shop/data", "/kubernetes.io/example.com/volumes/shop/data", "/app/jobs/1"];
    let mut at = 0;
    for key in keys {
        at = cluster.put(key, object("first", &[])).await;
    }
    for key in keys {
        cluster.put(key, object("second", &[])).await;
    }
    cluster
        .check(format!("restore --prefix / --at {at}"), Ok("restore each control plane's prefix separately"));
    for (key, uid) in keys.into_iter().zip(["second", "second", "first"]) {
        assert_eq!(cluster.values(key).await, [object(uid, &[])], "{key}");
    }

    cluster.delete(keys[0]).await;
    let spec = json!({"holderIdentity": "tenant", "leaseDurationSeconds": 2});
    let lease = json!({"metadata": {"uid": "lease"}, "spec": spec}).to_string();
    cluster.put(LEASE.replace("/registry/", "/a/"), lease).await;
    let result = cluster.run(format!("restore --prefix /a/example.com/ --at {at} --dry-run"));
    assert!(!result.1.contains("another control plane"), "{}", result.1);
    expect(result, Ok("this restarts kube-controller-manager"));
}
