//! `keelson restore` and `keelson diff` on selected keys of a running cluster. scripts/tests/kube/undo.sh has
//! real Kubernetes objects.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt as _;

use serde_json::{Value, json};
use server_base::client::{Client, ClientOptions, interval};
use server_base::protocol::pb::etcdserverpb as pb;
use server_tools::backup::undo::{Options, Plan, Point, Selection, Source};
use server_tools::backup::{At, ExpiredKeys};
use server_tools::diff::Change;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::backups::expect;
use crate::common::auth::enable_auth;
use crate::common::hosts::Hosts;
use crate::common::kv::put;
use crate::common::program::{keelson, outcome};
use crate::common::until;

mod controllers;
mod deletions;
mod objects;

const SHOP: &str = "/registry/namespaces/shop";

struct Cluster {
    members: Hosts,
    /// A client of the last member.
    client: Client,
    dir: tempfile::TempDir,
}

impl Cluster {
    async fn new(count: usize, flags: &str) -> Cluster {
        let members = Hosts::with_topology(flags).found(count);
        let client = connect(&[members.address(count - 1)]).await;
        Cluster { members, client, dir: tempfile::tempdir().unwrap() }
    }

    fn run(&self, words: impl AsRef<[u8]>) -> (bool, String) {
        let mut command = keelson(&[]);
        command.args(words.as_ref().split(|byte| *byte == b' ').map(std::ffi::OsStr::from_bytes));
        outcome(command.args(["--endpoints", self.client.endpoint()]).current_dir(&self.dir).output())
    }

    /// Runs a command, and checks its outcome as [`expect`] does.
    #[track_caller]
    fn check(&self, words: impl AsRef<[u8]>, want: Result<&str, &str>) {
        expect(self.run(words), want);
    }

    /// The keys that a command lists, in its order.
    fn listed(&self, words: &str) -> Vec<String> {
        let (succeeded, text) = self.run(words);
        assert!(succeeded, "{words}: {text}");
        let lines = text.lines().filter(|line| line.starts_with(['+', '-', '~']));
        lines.map(|line| line.split(' ').nth(1).unwrap().to_owned()).collect()
    }

    async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> i64 {
        put(&self.client, key, value).await
    }

    async fn delete(&self, prefix: impl AsRef<[u8]>) {
        let (key, range_end) = interval(prefix.as_ref());
        let request = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
        self.client.kv().delete_range(request).await.unwrap();
    }

    async fn values(&self, prefix: &str) -> Vec<bytes::Bytes> {
        let (key, range_end) = interval(prefix.as_bytes());
        let response =
            self.client.kv().range(pb::RangeRequest { key, range_end, ..Default::default() }).await;
        response.unwrap().into_inner().kvs.into_iter().map(|pair| pair.value).collect()
    }

    async fn compact(&self) {
        let revision = self.put("compact_rev_key", "").await;
        self.client.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    }
}

async fn connect(addresses: &[SocketAddr]) -> Client {
    let endpoints = addresses.iter().map(SocketAddr::to_string).collect();
    Client::connect(&ClientOptions { endpoints, ..ClientOptions::default() }).await.unwrap()
}

async fn plan(client: &Client, revision: i64) -> Plan {
    let (selection, point) = (Selection::default().prefix(b"/app/"), Point::At(At::Revision(revision)));
    Plan::read(client, &Source::cluster(client), &selection, &point, Options::default()).await.unwrap()
}

/// An object in JSON, as a custom resource is stored.
fn object(uid: &str, owners: &[&str]) -> Vec<u8> {
    let owners: Vec<_> = owners.iter().map(|uid| json!({"kind": "Owner", "name": uid, "uid": uid})).collect();
    json!({"metadata": {"uid": uid, "deletionTimestamp": null, "ownerReferences": owners}}).to_string().into()
}

/// A short protobuf field.
fn field(tag: u8, content: &[u8]) -> Vec<u8> {
    [&[tag << 3 | 2, content.len() as u8], content].concat()
}

/// An object in protobuf, with further fields of its metadata.
fn built_in(uid: &str, metadata: &[u8]) -> Vec<u8> {
    [&b"k8s\0"[..], &field(2, &field(1, &[&field(5, uid.as_bytes()), metadata].concat()))].concat()
}

fn terminating(uid: &str) -> Vec<u8> {
    built_in(uid, &field(9, b"\x08\x01"))
}

#[tokio::test]
#[ignore = "slow"]
async fn a_namespace_comes_back_alone_and_owners_first() {
    let cluster = Cluster::new(1, "").await;
    let in_order = [
        ("/k/serviceaccounts/shop/default", built_in("account", b"")),
        ("/k/example.com/widgets/shop/w", object("widget", &[])),
        ("/k/services/specs/shop/web", built_in("service", b"")),
        ("/k/deployments/shop/web", object("deployment", &["widget"])),
        ("/k/configmaps/shop/a", built_in("a", &field(13, &field(4, b"deployment")))),
        ("/k/namespaces/shop", built_in("shop", b"")),
        ("/k/configmaps/shop/b", object("b", &["widget", "shop"])),
    ];
    for key in [
        "namespaces/shop-staging",
        "secrets/shop-staging/a",
        "secrets/x/shop",
        "clusterroles/shop",
        "example.com/tenants/shop",
        "example.com/shop/x",
    ] {
        cluster.put(format!("/k/{key}"), object(key, &[])).await;
    }
    for (key, value) in &in_order {
        cluster.put(key, value).await;
    }
    for resource in ["/k/c", "/k/"] {
        cluster.put("/k/namespaces/shop", terminating("shop")).await;
        cluster.delete(resource).await;
    }
    cluster.check("backup --to backups", Ok(""));

    let (shop, mut keys) = ("--namespace shop --etcd-prefix k/", in_order.map(|(key, _)| key));
    cluster.check("restore --namespace shop", Err("--etcd-prefix"));
    cluster.check(format!("restore {shop} --dry-run"), Ok("\nwidgets.example.com  1 "));
    assert_eq!(cluster.listed(&format!("restore {shop} --from backups --dry-run")), keys);
    let diffs =
        ["", " --from backups", " --at 14"].map(|flags| cluster.listed(&format!("diff {shop}{flags}")));
    assert_eq!(cluster.listed(&format!("restore {shop} --dry-run")), keys);
    cluster.compact().await;
    assert_eq!(cluster.listed(&format!("restore {shop} --from backups --controllers-stopped")), keys);
    assert_eq!(cluster.values("/k/").await.len(), keys.len());
    assert_eq!(cluster.values("/k/namespaces/").await, [built_in("shop", b"")]);
    keys.sort_unstable();
    assert_eq!(diffs, [keys; 3]);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_namespace_that_cannot_be_restored_is_rejected_with_the_reason() {
    let cluster = Cluster::new(1, "").await;
    let restore = |flags: &str| cluster.run(format!("restore --namespace shop{flags}"));
    cluster.put(SHOP, built_in("old", b"")).await;
    cluster.put("/registry/secrets/shop/a", "k8s:enc:aescbc:v1:key:x").await;
    cluster.check("backup --to backups", Ok(""));
    expect(restore(""), Err("found no deletion"));
    cluster.put(SHOP, terminating("old")).await;
    expect(restore(""), Err("is terminating"));
    cluster.delete("/registry/").await;
    expect(restore(" --at 4"), Err("was already terminating"));
    expect(restore(" --at 1"), Err("did not exist"));
    expect(restore(""), Err("stop kube-controller-manager first"));
    cluster.put(SHOP, built_in("new", b"")).await;
    expect(restore(""), Err("new UID"));
    expect(restore(" --from backups"), Err("new UID"));
    cluster.delete(SHOP).await;
    cluster.compact().await;
    expect(restore(""), Err("--from DIR"));
    expect(restore(" --at 3"), Err("has been compacted in the cluster; use a backup"));
    assert!(cluster.values("/registry/").await.is_empty());
    cluster.check("backup --to backups", Ok(""));
    let flags = " --from backups --controllers-stopped --allow-unused-encryption-keys";
    expect(restore(flags), Ok("between it and the deletion are missing"));
    assert_eq!(cluster.values("/registry/").await.len(), 2);
}

#[tokio::test]
#[ignore = "slow"]
async fn each_namespace_returns_as_it_was_before_its_own_deletion() {
    let cluster = Cluster::new(1, "").await;
    let (secret, other) = ("/registry/secrets/shop/a", "/registry/namespaces/other");
    for key in [SHOP, other, secret] {
        cluster.put(key, object(key, &[])).await;
    }
    cluster.delete(SHOP).await;
    cluster.put(other, object("later", &[])).await;
    cluster.put(secret, object("live", &[])).await;
    cluster.delete(other).await;
    cluster.check("backup --to early", Ok(""));
    let both = "restore --namespace shop --namespace other --controllers-stopped";
    cluster.check(both, Ok("2 recreated, 0 reverted"));
    assert_eq!(cluster.values("/registry/").await, ["later", SHOP, "live"].map(|uid| object(uid, &[])));
    cluster.put(secret, object("rotated", &[])).await;
    cluster.check("backup --to late", Ok(""));
    for source in ["", " --from late"] {
        cluster.check(format!("restore --namespace shop{source}"), Err("pass --at 4"));
        assert!(
            cluster.listed(&format!("diff --namespace shop{source}")).contains(&secret.to_owned()),
            "{source}"
        );
    }
    let revision = cluster.put(SHOP, object("last", &[])).await;
    cluster.delete(SHOP).await;
    cluster
        .check("restore --namespace shop --from early --dry-run", Ok(&format!("as of revision {revision}:")));
}

#[tokio::test]
async fn losses_outside_the_namespace_are_named() {
    let cluster = Cluster::new(1, "").await;
    let with_spec = |spec: Value| json!({"metadata": {"uid": "u"}, "spec": spec}).to_string().into_bytes();
    let service = with_spec(json!({"clusterIP": "10.0.0.7", "ports": [{"nodePort": 30007}]}));
    for (key, value) in [
        ("services/specs/shop/web", service.clone()),
        ("persistentvolumeclaims/shop/data", with_spec(json!({"volumeName": "disk"}))),
        ("example.com/widgets/shop/a", object("a", &["b", "tenant"])),
        ("example.com/widgets/shop/b", object("b", &["a"])),
        ("jobs/shop/once", json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"uid": "j"}}).to_string().into()),
        (
            "resourceclaims/shop/gpu",
            json!({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": {"uid": "r"}, "status": {"allocation": {}}})
                .to_string()
                .into(),
        ),
        ("clusterroles/owned", object("owned", &["shop"])),
        ("clusterrolebindings/subject", built_in("subject", &field(4, b"shop"))),
        ("clusterroles/unrelated", built_in("unrelated", &field(4, b"shop-staging"))),
        ("namespaces/shop", object("shop", &[])),
    ] {
        cluster.put(format!("/registry/{key}"), value).await;
    }
    cluster.delete("/registry/").await;
    cluster.put("/registry/services/specs/other/web", service).await;
    let result = cluster.run("restore --namespace shop --dry-run");
    for want in [
        "7 would be recreated",
        "reserves the addresses and node ports",
        "jobs/shop/once had not finished",
        "gpu: its devices may have been allocated",
        "clusterroles/owned refers to the namespace",
        "clusterrolebindings/subject refers to the namespace",
        "volume disk was deleted",
        "10.0.0.7 was reassigned",
        "30007 was reassigned",
        "widgets.example.com is missing",
        "Owner tenant",
    ] {
        expect(result.clone(), Ok(want));
    }
    assert!(!result.1.contains("unrelated"), "{}", result.1);
    let alone = "restore --prefix /registry/jobs/shop/ --before-delete --dry-run";
    cluster.check(alone, Ok("namespace shop is missing"));
}

#[tokio::test]
#[ignore = "slow"]
async fn keys_prefixes_and_points_are_those_of_diff() {
    let cluster = Cluster::new(1, "").await;
    for key in ["a", "ab", "b/1", "b/2", "c/1"] {
        cluster.put(key, "old").await;
    }
    let time = jiff::Timestamp::now();
    until(async || jiff::Timestamp::now().as_millisecond() > time.as_millisecond()).await;
    for prefix in ["a", "b/1", "b/2", "c/"] {
        cluster.delete(prefix).await;
    }
    cluster.check("backup --to backups", Ok(""));
    for (flags, want) in [
        ("--exact-key a --before-delete", "a"),
        ("--exact-key c/1 --exact-key a --before-delete", "a c/1"),
        ("--prefix b/ --before-delete", "b/1 b/2"),
        ("--prefix= --before-delete=b/2", "b/2 c/1"),
        ("--prefix b/ --before-delete=b/1", "b/1 b/2"),
        ("--prefix c --prefix b/ --prefix b --exact-key b/1 --at 6", "b/1 b/2 c/1"),
        (&format!("--prefix= --at {time}"), "a ab b/1 b/2 c/1"),
    ] {
        for command in
            ["diff", "diff --from backups", "restore --dry-run", "restore --dry-run --from backups"]
        {
            assert_eq!(cluster.listed(&format!("{command} {flags}")).join(" "), want, "{command} {flags}");
        }
    }
    cluster.compact().await;
    for (flags, want) in [
        ("--prefix a", "choose a point"),
        ("--prefix a --before-delete --delete-new", "cannot be used with"),
        ("--prefix a --from backups --delete-new", "--at"),
        ("--prefix a --at 0", "greater than 0"),
        ("--prefix a --at 9000-01-01T00:00:00Z", "future"),
        (&format!("--prefix a --at {time}"), "use a backup"),
        ("--exact-key= --at 6", "must not be empty"),
        ("--namespace a/b", "lowercase"),
        ("--prefix a --exact-key b --at 6 --from backups", "no key \"b\""),
    ] {
        cluster.check(format!("restore {flags}"), Err(want));
    }
}

#[tokio::test]
async fn a_user_needs_only_the_prefix_which_may_be_binary() {
    let cluster = Cluster::new(1, "--bcrypt-cost=4").await;
    cluster.put(b"\xfe\x01a", "old").await;
    cluster.delete(b"\xfe").await;
    for key in [b"\xfe\x02a", b"\xfe\x02b"] {
        cluster.put(key, "old").await;
        cluster.delete(key).await;
    }
    enable_auth(cluster.members.connect(0).await, &[("root", "pw"), ("app", "pw")], Some(interval(b"\xfe")))
        .await;
    cluster.check(r"diff --user app:pw --rev 2.. --escaped --prefix \xfe\x01", Ok("1 deleted"));
    cluster.check(b"restore --user app:pw --before-delete --prefix=\xfe\x01", Ok("1 recreated"));
    cluster.check(b"restore --user app:pw --before-delete --prefix=\xfe\x02", Err("--before-delete=KEY"));
    cluster.check(b"restore --user app:pw --before-delete=\xfe\x02a --prefix=\xfe\x02", Ok("2 recreated"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restore_survives_a_compaction_and_a_killed_member_and_counts_only_its_writes() {
    let cluster = Cluster::new(3, "--max-txn-ops=40").await;
    let puts = (0..250).map(|n| cluster.put(format!("/app/{n:03}"), "old"));
    let revision = futures_util::future::join_all(puts).await.into_iter().max().unwrap();
    cluster.delete("/app/").await;
    let plan = plan(&connect(&[0, 1, 2].map(|n| cluster.members.address(n))).await, revision).await;
    cluster.put("/app/249", "theirs").await;
    cluster.compact().await;
    let mut listed = 0;
    let mut each = |_: &Change| {
        listed += 1;
        if listed == 1 {
            cluster.members.signal(0, "KILL");
        }
    };
    let outcome = plan.apply(ExpiredKeys::Skip, &mut each, std::future::pending()).await.unwrap();
    assert_eq!((listed, outcome.counts.created, outcome.conflicts), (249, 249, vec!["/app/249".into()]));
    assert_eq!(cluster.values("/app/").await, [&["old"; 249][..], &["theirs"]].concat());
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restore_leaves_a_stalled_member_but_writes_to_no_other_cluster() {
    let (cluster, other) = (Cluster::new(3, "").await, Cluster::new(1, "").await);
    let revision = cluster.put("/app/a", "old").await;
    cluster.delete("/app/").await;
    let [stalled, healthy] = [0, 1].map(|n| cluster.members.address(n));
    let astray = plan(&connect(&[stalled, other.members.address(0)]).await, revision).await;
    let right = plan(&connect(&[stalled, healthy]).await, revision).await;
    cluster.members.signal(0, "STOP");
    let (mut first, mut second) = (|_: &_| (), |_: &_| ());
    let (astray, right) = tokio::join!(
        astray.apply(ExpiredKeys::Skip, &mut first, std::future::pending()),
        right.apply(ExpiredKeys::Skip, &mut second, std::future::pending())
    );
    assert!(astray.unwrap_err().to_string().contains("the history has forked"));
    assert_eq!((right.unwrap().counts.created, other.values("/app/").await.len()), (1, 0));
}

#[tokio::test]
async fn a_write_whose_response_is_lost_counts_once() {
    let cluster = Cluster::new(1, "").await;
    cluster.put("/app/a", "old").await;
    let revision = cluster.put("/app/b", "marker").await;
    cluster.delete("/app/").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoints = [listener.local_addr().unwrap(), cluster.members.address(0)];
    // Serves one connection, and closes it once the write is applied, without its response.
    let proxy = async {
        let (mut near, _) = listener.accept().await.unwrap();
        drop(listener);
        let mut far = TcpStream::connect(endpoints[1]).await.unwrap();
        let ((mut requests, mut to_client), (mut responses, mut to_server)) = (near.split(), far.split());
        let mut buffer = vec![0; 1 << 16];
        let forward = async {
            while memchr::memmem::find(&buffer, b"marker").is_none() {
                let length = requests.read(&mut buffer).await.unwrap();
                to_server.write_all(&buffer[..length]).await.unwrap();
            }
        };
        tokio::select! {
            () = forward => {}
            _ = tokio::io::copy(&mut responses, &mut to_client) => panic!("the server has closed the connection"),
        }
        tokio::select! {
            () = until(async || cluster.values("/app/").await.len() == 2) => {}
            _ = tokio::io::copy(&mut requests, &mut to_server) => panic!("the client has closed the connection"),
        }
    };
    let restore = async {
        plan(&connect(&endpoints).await, revision)
            .await
            .apply(ExpiredKeys::Skip, &mut |_| (), std::future::pending())
            .await
            .unwrap()
    };
    let ((), outcome) = tokio::join!(proxy, restore);
    assert_eq!((outcome.counts.created, outcome.conflicts.len()), (2, 0));
    assert_eq!(cluster.client.revision().await.unwrap(), revision + 2);
}
