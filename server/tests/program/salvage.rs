//! `keelson salvage` after each kind of loss. Every result is started, and compared with the writes and with
//! the report.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use server_base::protocol::pb::etcdserverpb::AuthRoleAddRequest;
use server_base::protocol::pb::mvccpb::KeyValue;

use crate::common::auth::enable_auth;
use crate::common::hosts::Hosts;
use crate::common::kv::{grant, put, put_leased, range};
use crate::common::program::{Running, keelson, member, port};
use crate::common::single::Single;
use crate::common::{Connection, local, paths, soon};

/// Values under `plain` are not compressed, so they can be found in the files.
const FLAGS: [&str; 4] = [
    "--log-segment-bytes=1048576",
    "--memtable-bytes=65536",
    "--value-compression-exclude=plain",
    "--bcrypt-cost=4",
];
const GROUPS: [&str; 2] = ["--raft-groups=3", "--raft-boundaries=b,p"];

type Files = BTreeMap<String, Vec<u8>>;
/// Value, lease and modification revision by escaped key.
type Keys = BTreeMap<String, (Vec<u8>, i64, i64)>;

/// The files of a stopped member, and the keys that it served.
#[derive(Clone)]
struct Store {
    files: Files,
    keys: Keys,
}

fn files(directory: &Path) -> Files {
    let paths = paths(directory).into_iter();
    let name = |path: &Path| path.file_name().expect("a name").to_string_lossy().into_owned();
    paths.filter(|path| path.is_file()).map(|path| (name(&path), fs::read(path).expect("read"))).collect()
}

async fn keys(client: u16) -> Result<Keys, tonic::Status> {
    let pairs =
        soon(Connection::new(local(client)).await.kv().range(range("\0", "\0"))).await?.into_inner().kvs;
    let entry =
        |it: &KeyValue| (it.key.escape_ascii().to_string(), (it.value.to_vec(), it.lease, it.mod_revision));
    Ok(pairs.iter().map(entry).collect())
}

/// Runs `keelson salvage`. Returns its exit code, and stdout or else stderr.
fn salvage(from: &Path, target: &[String], flags: &[&str]) -> (Option<i32>, String) {
    let output =
        keelson(&[]).args(["salvage", "--from"]).arg(from).args(target).args(FLAGS).args(flags).output();
    let output = output.expect("it runs");
    let text = if output.stdout.is_empty() { output.stderr } else { output.stdout };
    (output.status.code(), String::from_utf8(text).expect("UTF-8"))
}

impl Store {
    /// A killed member with writes before and after a flush. If it `compacts`, the log of the former is gone.
    async fn new(flags: &[&str], compacts: bool) -> Store {
        let member = Single::start_with(|command| _ = command.args(FLAGS).args(flags));
        let connection = member.connect().await;
        grant(&connection, 7, 600).await;
        let role = AuthRoleAddRequest { name: "reader".into() };
        soon(connection.auth().role_add(role)).await.expect("added");
        soon(put_leased(&connection, "leased", "v".repeat(20), 7)).await;
        soon(put(&connection, "plain\n", "superseded".repeat(20))).await;
        soon(put(&connection, "plain\n", "flushed-value".repeat(20))).await;
        // Write enough for a flush and a dictionary.
        let shared = String::from_iter((0..40u64).map(|n| (n * n * 7919 % 100_003).to_string()));
        for n in 0..600 {
            soon(put(&connection, format!("/bulk/a/{n:0100}"), format!("{shared}{n}").repeat(20))).await;
        }
        let revision = soon(put(&connection, "deleted", "v".repeat(20))).await;
        if compacts {
            connection.compact(revision).await;
            connection.defragment().await;
        }
        soon(put(&connection, "plain-tail", "superseded".repeat(20))).await;
        soon(put(&connection, "plain-tail", "logged-value".repeat(20))).await;
        connection.delete("deleted", "").await;
        soon(put(&connection, "z", "after the gap".repeat(20))).await;
        let keys = keys(member.address.port()).await.expect("read");
        drop(member.process);
        Store { files: files(&member.dir.path().join("data")), keys }
    }

    /// A copy without the files whose names contain `part`.
    fn without(&self, part: &str) -> Store {
        let mut store = self.clone();
        store.files.retain(|name, _| !name.contains(part));
        assert!(store.files.len() < self.files.len(), "no {part} in {:?}", self.files.keys());
        store
    }

    /// A copy with a bit flipped at the first `text` in each file whose name contains `part`.
    fn flipped(&self, part: &str, text: &str) -> Store {
        let mut store = self.clone();
        for (_, bytes) in store.files.iter_mut().filter(|(name, _)| name.contains(part)) {
            if let Some(at) = memchr::memmem::find(bytes, text.as_bytes()) {
                bytes[at] ^= 1;
            }
        }
        assert!(store.files != self.files, "no {text} in {part}");
        store
    }

    /// Returns the report and the served keys, after checking that the report admits every difference.
    async fn salvage(&self, flags: &[&str]) -> (Value, Keys) {
        let [old, new] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        self.files.iter().for_each(|(name, bytes)| fs::write(old.path().join(name), bytes).expect("written"));
        let client = port();
        let target = member(new.path(), client, port());
        let (code, text) = salvage(old.path(), &target, &[flags, &["--json", "--allow-no-auth"]].concat());
        let report: Value = serde_json::from_str(&text).expect(&text);
        assert_eq!(code, Some(if report["complete"] == true { 0 } else { 3 }));
        assert!(files(old.path()) == self.files, "the source has changed");
        let _running = Running::ready(keelson(&target).args(FLAGS));
        let served = keys(client).await.expect("read");
        assert!(report["complete"] == false || served == self.keys, "{report}");
        for (key, (value, ..)) in &served {
            let is_newest = self.keys.get(key).is_some_and(|newest| newest.0 == *value);
            assert!(is_newest || is_stale(&report, key), "{key} is stale, but not reported");
        }
        assert!(soon(put(&local(client), "new", "v".repeat(20))).await > 1_000_000_000);
        (report, served)
    }
}

fn is_stale(report: &Value, key: &str) -> bool {
    report["possibly_stale"].as_array().expect("a list").contains(&json!(key))
}

#[tokio::test]
#[ignore = "slow"]
async fn a_complete_log_replaces_every_other_file() {
    for flags in [&[][..], &GROUPS] {
        let store = Store::new(flags, false).await;
        for (damaged, why) in [
            (store.flipped("IDENTITY", "format").flipped("CURRENT", "keelson"), "small files"),
            (store.without("IDENTITY").flipped("MANIFEST", "EDIT"), "the manifest"),
            (store.without(".tab"), "tables"),
            (store.without(".tab").without("MANIFEST").without("CURRENT"), "all but the log"),
        ] {
            let (report, _) = damaged.salvage(&[]).await;
            assert_eq!(report["complete"], true, "{flags:?}, {why}: {report}");
            assert_eq!([&report["leases"], &report["auth"]["roles"]], [1, 1], "{why}");
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn entries_after_a_gap_are_recovered() {
    for flags in [&[][..], &GROUPS] {
        let store = Store::new(flags, true).await;
        let (report, served) = store.flipped(".seg", "logged-value").salvage(&[]).await;
        let lost = &report["lost_entries"][0];
        assert!(lost["first"].is_u64() && lost["first"] == lost["last"], "{lost}");
        assert!(served.keys().eq(store.keys.keys()));
        assert!(is_stale(&report, "plain-tail") && !is_stale(&report, "z"));
        assert_eq!(is_stale(&report, "leased"), flags.is_empty(), "another group owns it");

        let (report, served) = store.without(".seg").salvage(&[]).await;
        assert_eq!(report["log_end_unknown"], true);
        assert!(served.contains_key("leased") && served.keys().all(|key| is_stale(&report, key)));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn losses_of_flushed_data_are_listed() {
    let store = Store::new(&[], true).await;
    let (report, served) = store.flipped(".run", "flushed-value").salvage(&[]).await;
    assert_eq!([&report["lost_values"], &report["possibly_stale"]], [&json!(["plain\\n"]), &json!([])]);
    assert_eq!(served.len(), store.keys.len() - 1);

    let (report, served) = store.without(".run").salvage(&[]).await;
    assert_eq!(
        report["lost_values"],
        json!(Vec::from_iter(store.keys.keys().filter(|it| !served.contains_key(*it))))
    );

    let (report, served) = store.flipped(".tab", "leased").salvage(&[]).await;
    let start = report["lost_index"][0]["keys"]["start"].as_str().expect("a range");
    assert!(store.keys.keys().all(|key| served.contains_key(key) || key.as_str() >= start));

    let (report, served) = store.without(".tab").salvage(&[]).await;
    assert_eq!(report["lost_index"][0]["keys"], json!({"start": "", "end": null}));
    assert!(served.keys().eq(["plain-tail", "z"]));

    let (report, served) = store.without("MANIFEST").salvage(&[]).await;
    // A flush without keys leaves no table, so its entries count as lost, and later keys are renumbered.
    assert!(served.iter().map(|(key, it)| (key, &it.0)).eq(store.keys.iter().map(|(key, it)| (key, &it.0))));
    assert!(served == store.keys || report["lost_entries"] != json!([]));
    assert_eq!([&report["auth"]["state"], &report["lost_leases"][0]], ["lost", "0000000000000007"]);

    let files = store.files.into_iter().map(|(name, bytes)| (format!("{name}.diverged"), bytes)).collect();
    assert_eq!(Store { files, ..store }.salvage(&["--diverged"]).await.0["complete"], true);
}

#[tokio::test]
#[ignore = "slow"]
async fn the_complete_image_of_a_rebuild_replaces_the_old_store() {
    for flags in [&[][..], &GROUPS] {
        let (store, plan) = (
            Store::new(flags, true).await,
            json!({"members": [], "votes": {}, "reach": {}, "swap": "RemoveOld"}),
        );
        let copies = |store: &Store| -> Files {
            let files = store.files.iter().filter(|(name, _)| engine::is_store_file(name));
            files.map(|(name, bytes)| (format!("{name}.copy"), bytes.clone())).collect()
        };
        let beside = |old: &Store, image: &Store| Store {
            files: old.files.clone().into_iter().chain(copies(image)).collect(),
            ..store.clone()
        };
        let (corrupt, mut renaming) = (store.flipped(".run", "flushed-value").without(".tab"), store.clone());
        renaming.files.extend(copies(&store).into_iter().filter(|(name, _)| name.contains(".run")));
        renaming.files.retain(|name, _| !name.ends_with(".run"));
        renaming.files.insert("JOINING".to_owned(), raft::sealed_json::encode(&plan).into_bytes());
        for (directory, why) in [
            (beside(&corrupt, &store), "beside a corrupt store"),
            (beside(&corrupt, &store.without(".seg")), "the old log continues it"),
            (beside(&store, &corrupt.without("MANIFEST")), "an incomplete image is ignored"),
            (beside(&store, &store.flipped(".run", "flushed-value")), "the image has lost a value"),
            (beside(&store, &store.without(".tab")), "the image has lost its index"),
            (renaming, "in the middle of the swap"),
        ] {
            let (report, served) = directory.salvage(&[]).await;
            assert!(served == store.keys && report["lost_values"] == json!([]), "{flags:?}, {why}: {report}");
        }
    }
}

#[tokio::test]
async fn authentication_is_kept_unless_its_loss_is_allowed() {
    let (dir, client, peer) = (tempfile::tempdir().expect("a directory"), port(), port());
    let target = |name: &str| member(&dir.path().join(name), client, peer);
    let [old, new] = ["old/data", "new/data"].map(|name| dir.path().join(name));
    let (running, _) = Running::ready(keelson(&target("old")).args(FLAGS));
    enable_auth(Connection::new(local(client)).await, &[("root", "root")], None).await;
    assert_eq!(salvage(&old, &target("new"), &[]).0, Some(1), "the source is in use");
    drop(running);
    for (name, flags, code, want) in [
        ("old", &[][..], 1, "choose a directory outside"),
        ("new", &["--diverged"], 1, "omit --diverged"),
        ("new", &[], 0, "1 users and 1 roles"),
        ("new", &[], 1, "new/data"),
    ] {
        let ended = salvage(&old, &target(name), flags);
        assert!(ended.0 == Some(code) && ended.1.contains(want), "{want}: {ended:?}");
    }
    // The log ends before the first user.
    for (name, bytes) in files(&old).iter().filter(|(name, _)| name.ends_with(".seg")) {
        let end = memchr::memmem::find(bytes, b"root").unwrap_or(bytes.len());
        fs::write(old.join(name), &bytes[..end]).expect("written");
    }
    let (code, text) = salvage(&old, &target("truncated"), &[]);
    assert!(code == Some(1) && text.contains("--allow-no-auth"), "{text}");
    let running = Running::ready(keelson(&target("new")).args(FLAGS));
    assert_eq!(keys(client).await.expect_err("anonymous").message(), "etcdserver: user name is empty");
    drop(running);

    // An imported store has its accounts in the manifest only, although its log has no gap.
    for name in files(&new).keys().filter(|name| name.starts_with("MANIFEST")) {
        fs::remove_file(new.join(name)).expect("removed");
    }
    let (code, text) = salvage(&new, &target("third"), &[]);
    assert!(code == Some(1) && text.contains("would serve without authentication"), "{text}");
    let (code, text) = salvage(&new, &target("third"), &["--allow-no-auth"]);
    assert!(code == Some(3) && text.contains("Authentication is DISABLED"), "{text}");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_of_one_replica_set_yields_the_keys_of_that_set() {
    let flags = format!("{} --replication-factor=3 --raft-boundaries=m", FLAGS.join(" "));
    let mut hosts = Hosts::with_topology(&flags).found(6);
    let connection = hosts.connect(0).await;
    soon(put(&connection, "a", "v".repeat(20))).await;
    soon(put(&connection, "z", "v".repeat(20))).await;
    // A linearizable read brings a member up to date.
    keys(hosts.address(0).port()).await.expect("read");
    let (keys, mut all) = (keys(hosts.address(5).port()).await.expect("read"), Keys::new());
    (0..6).for_each(|n| hosts.kill(n));
    for n in [0, 5] {
        let store = Store { files: files(&hosts.dir(n)), keys: keys.clone() };
        let (report, served) = store.salvage(&[]).await;
        assert!(report["replica_set"].is_u64() && report["other_sets"] != json!([]), "{report}");
        assert_eq!((served.len(), &report["possibly_stale"]), (1, &json!([])), "{report}");
        assert_eq!(store.without("IDENTITY").salvage(&[]).await.0, report);
        all.extend(served);
    }
    assert_eq!(all, keys);
}
