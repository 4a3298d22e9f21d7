//! Backups of a running member, and restores from them.

#![allow(clippy::disallowed_methods, reason = "the real calendar, and somebody beside the test")]

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use server_base::client::{Client, ClientOptions};
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::settings::Settings;
use server_tools::backup::undo::{Options, Outcome, Plan, Point, Selection, Source};
use server_tools::backup::{
    At, BackupError, Catalogue, ExpiredKeys, Restored, Saved, restore, save, save_cluster,
};
use server_tools::diff::{Change, Counts};

use crate::common::kv::{deletion, put, put_leased};
use crate::common::{Connection, Running, block_on, connect, paths, served_with, settings, soon, until};

fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    u64::try_from(now.as_millis()).expect("before long")
}

/// Settings with small segments and memtables, so that the member has many files.
fn small(dir: &Path) -> Settings {
    let mut settings = settings(dir);
    settings.wall_clock = now_ms;
    settings.engine.log.segment_bytes = 256 * 1024;
    settings.engine.log.prepare_after_bytes = 0;
    settings.engine.memtable_bytes_max = 64 * 1024;
    settings
}

fn served(test: impl AsyncFnOnce(&mut Running)) {
    let dir = tempfile::tempdir().expect("a directory");
    served_with(small(dir.path()), dir, test);
}

async fn backup(running: &Running, folder: &Path) -> Saved {
    let mut catalogue = Catalogue::open(folder).expect("a folder");
    let client = connect(running.client).await;
    soon(save(&client, &mut catalogue, None, &mut |_| ())).await.expect("saved")
}

/// Puts `count` values of 3 kB to 200 keys, every seventh with lease 7. Returns the last revision.
async fn write(running: &Running, count: usize) -> i64 {
    let (connection, mut revision) = (running.connect().await, 0);
    for n in 0..count {
        let (key, value) = (format!("k{:03}", n * 7 % 200), vec![b'a' + (n % 26) as u8; 3000]);
        revision = put_leased(&connection, key, value, if n % 7 == 0 { 7 } else { 0 }).await;
    }
    revision
}

async fn grant(running: &Running) {
    let mut leases = running.connect().await.lease();
    leases.lease_grant(pb::LeaseGrantRequest { ttl: 1234, id: 7 }).await.expect("granted");
}

/// Grants the lease, writes `count` values and takes a backup.
async fn backup_of_writes(running: &Running, count: usize, folder: &Path) -> Saved {
    grant(running).await;
    write(running, count).await;
    backup(running, folder).await
}

async fn compact(running: &Running, revision: i64) {
    running.connect().await.compact(revision).await;
}

/// The hash of the history up to `revision`.
async fn hash(running: &Running, revision: i64) -> (u32, i64, i64) {
    let hash = running.connect().await.hash(revision).await;
    (hash.hash, hash.compact_revision, hash.header.expect("a header").revision)
}

/// Restores to `at`, and checks the new member's revision and hash.
fn check(folder: &Path, at: At, (revision, want): (i64, u32)) {
    let (restored, dir) = restore_anew(folder, at).expect("restored");
    assert_eq!(restored.revision, revision, "{at:?}");
    served_with(small(dir.path()), dir, async |running| {
        let (found, _, newest) = hash(running, 0).await;
        assert_eq!((found, newest), (want, revision), "{at:?}");
        let asked = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
        let mut leases = running.connect().await.lease();
        let lease = leases.lease_time_to_live(asked).await.expect("told").into_inner();
        assert_eq!((lease.granted_ttl, lease.keys.len() > 10), (1234, true), "{at:?}");
        assert_eq!(write(running, 1).await, revision + 1, "it goes on");
    });
}

#[test]
#[ignore = "slow"]
fn every_moment_since_the_compaction_comes_back_and_only_new_files_are_copied() {
    let folder = tempfile::tempdir().expect("a directory");
    let mut moments = Vec::new();
    served(async |running| {
        grant(running).await;
        write(running, 900).await;
        compact(running, 300).await;
        let first = backup(running, folder.path()).await;
        assert_eq!((first.backup.oldest, first.backup.revision), (300, 901));
        assert_eq!(first.copied_bytes, first.backup.bytes());
        moments.push((At::Revision(300), (300, hash(running, 300).await.0)));
        moments.push((At::Revision(555), (555, hash(running, 555).await.0)));
        let revision = write(running, 40).await;
        moments.push((At::Time(now_ms()), (revision, hash(running, revision).await.0)));
        tokio::time::sleep(Duration::from_millis(5)).await;
        // Restores to earlier points must not include this revocation.
        running.connect().await.revoke(7).await;
        grant(running).await;
        let revision = write(running, 100).await;
        let second = backup(running, folder.path()).await;
        assert_eq!((second.backup.oldest, second.backup.revision), (300, revision));
        let (copied, all) = (second.copied_bytes, second.backup.bytes());
        assert!(copied * 3 < all, "{copied} bytes of {all} were copied");
        moments.push((At::Newest, (revision, hash(running, revision).await.0)));
        // Later writes and compactions must not affect the backups.
        compact(running, revision).await;
        write(running, 500).await;
        running.connect().await.defragment().await;
    });
    for (at, want) in moments {
        check(folder.path(), at, want);
    }
    let dir = tempfile::tempdir().expect("a directory");
    for (at, text) in [
        (At::Revision(299), "no backup covers that revision"),
        (At::Revision(5000), "no backup covers that revision"),
        (At::Time(now_ms() + 1000), "no backup covers that time"),
        (At::Time(5), "no backup covers that time"),
    ] {
        let error = restore_unbumped(folder.path(), at, &small(dir.path())).expect_err(text).to_string();
        assert!(error.contains(text) && error.contains("revisions 300 to 901"), "{at:?}: {error}");
        assert_eq!(std::fs::read_dir(dir.path()).expect("there").count(), 0, "{at:?}: nothing was begun");
    }
}

/// Whether a file in `folder` contains `text`.
fn holds(folder: &Path, text: &str) -> bool {
    paths(folder)
        .iter()
        .any(|path| String::from_utf8_lossy(&std::fs::read(path).expect("read")).contains(text))
}

#[test]
#[ignore = "slow"]
fn a_value_that_is_compacted_before_its_file_is_first_copied_is_left_out() {
    let (folder, snapshot) =
        (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("another"));
    let copy_files = |from: &Path, to: &Path| {
        paths(to).iter().for_each(|path| std::fs::remove_file(path).expect("removed"));
        for path in paths(from).into_iter().filter(|path| path.is_file()) {
            std::fs::copy(&path, to.join(path.file_name().expect("a name"))).expect("copied");
        }
    };
    let (dir, mut moments) = (tempfile::tempdir().expect("a directory"), Vec::new());
    let settings = small(dir.path());
    let data_dir = settings.data_dir.clone();
    served_with(settings, dir, async |running| {
        grant(running).await;
        for (key, value) in [("short", "hunter2".to_owned()), ("long", "hunter2".repeat(50))] {
            put(&running.client, key, value).await;
        }
        write(running, 200).await;
        // Ends the segment that has the passwords.
        backup(running, snapshot.path()).await;
        running.end().await;
        copy_files(&data_dir, snapshot.path());
        running.start().await;

        put(&running.client, "short", "").await;
        compact(running, put(&running.client, "long", "").await).await;
        let first = backup(running, folder.path()).await;
        assert!(holds(snapshot.path(), "hunter2") && !holds(folder.path(), "hunter2"));
        moments.push((At::Revision(205), (205, hash(running, 205).await.0)));
        running.restart().await;
        compact(running, write(running, 3).await).await;
        let second = backup(running, folder.path()).await;
        assert!(second.copied_bytes * 5 < first.copied_bytes, "{second:?} shares files with {first:?}");
        assert!(!holds(folder.path(), "hunter2"));
        moments.push((At::Revision(208), (208, hash(running, 208).await.0)));

        // After a rollback to a disk snapshot, the passwords are live again.
        running.end().await;
        copy_files(snapshot.path(), &data_dir);
        running.start().await;
        compact(running, write(running, 20).await).await;
        backup(running, folder.path()).await;
        moments.push((At::Newest, (223, hash(running, 223).await.0)));
    });
    for (at, want) in moments {
        check(folder.path(), at, want);
    }
}

#[test]
#[ignore = "slow"]
fn a_backup_that_was_cut_off_is_none_and_the_next_one_goes_on() {
    let folder = tempfile::tempdir().expect("a directory");
    served(async |running| {
        grant(running).await;
        write(running, 600).await;
        let mut catalogue = Catalogue::open(folder.path()).expect("a folder");
        let client = connect(running.client).await;
        let (halfway, is_halfway) = tokio::sync::oneshot::channel();
        let mut halfway = Some(halfway);
        let mut told = |at: server_tools::backup::Progress| {
            if at.copied > at.new / 2
                && let Some(halfway) = halfway.take()
            {
                halfway.send(()).expect("awaited");
            }
        };
        // Limit the rate, so that the backup can be interrupted halfway.
        tokio::select! {
            saved = save(&client, &mut catalogue, Some(3_000_000), &mut told) => panic!("not cut off: {saved:?}"),
            told = soon(is_halfway) => told.expect("it goes on"),
        }
        let busy = Catalogue::open(folder.path()).expect_err("one at a time").to_string();
        assert!(busy.contains("backup location") && busy.contains("in use by another process"), "{busy}");
        let reader = Catalogue::open_read_only(folder.path()).expect("who reads keeps nobody out");
        assert!(reader.backups().is_empty());
        drop(catalogue);
        let saved = backup(running, folder.path()).await;
        assert_eq!(saved.backup.revision, 601);
    });
}

#[test]
#[ignore = "slow"]
fn damage_is_found_and_old_backups_go_with_their_files() {
    let folder = tempfile::tempdir().expect("a directory");
    served(async |running| {
        backup_of_writes(running, 300, folder.path()).await;
        write(running, 300).await;
        compact(running, 600).await;
        running.connect().await.defragment().await;
        backup(running, folder.path()).await;
    });
    std::fs::write(folder.path().join("notes"), "mine").expect("written");
    let size = || paths(&folder).iter().map(|path| path.metadata().expect("read").len()).sum::<u64>();
    let before = size();
    let mut catalogue = Catalogue::open(folder.path()).expect("a folder");
    assert_eq!(catalogue.prune(1, None).expect("pruned"), 1);
    assert!(size() < before, "{} bytes of {before}", size());
    assert!(folder.path().join("notes").exists());
    let newest = catalogue.backups()[0].clone();
    assert_eq!(newest.revision, 601);
    catalogue.check(&newest, &mut |_| ()).expect("whole");
    let files = paths(&folder).into_iter();
    let largest = files.max_by_key(|path| path.metadata().expect("read").len()).expect("there are files");
    let mut bytes = std::fs::read(&largest).expect("read");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&largest, &bytes).expect("written");
    let error = catalogue.check(&newest, &mut |_| ()).expect_err("damaged");
    let name = largest.display().to_string();
    assert!(matches!(&error, BackupError::Damaged { file, .. } if *file == name), "{name}: {error}");
    std::fs::write(&largest, &bytes[..middle]).expect("written");
    let error = catalogue.check(&newest, &mut |_| ()).expect_err("cut short").to_string();
    assert!(error.contains("bytes, expected"), "{error}");
}

#[test]
fn a_revision_is_that_of_the_time_since_the_last_restore() {
    let folder = tempfile::tempdir().expect("a directory");
    let mut before = 0;
    served(async |running| {
        for value in ["old2", "old3", "old4", "old5", "old6", "old7", "old8", "old9"] {
            put(&running.client, "own/k", value).await;
        }
        before = now_ms();
        tokio::time::sleep(Duration::from_millis(5)).await;
        backup(running, folder.path()).await;
    });
    std::thread::sleep(Duration::from_millis(5));
    let (_, dir) = restore_anew(folder.path(), At::Revision(3)).expect("restored");
    let between = now_ms();
    std::thread::sleep(Duration::from_millis(5));
    served_with(small(dir.path()), dir, async |running| {
        for value in ["new4", "new5", "new6", "new7"] {
            put(&running.client, "own/k", value).await;
        }
        backup(running, folder.path()).await;
        put(&running.client, "own/k", "new8").await;
        let client = connect(running.client).await;
        for (at, want, why) in [
            (At::Revision(3), Ok("old3"), "both pasts have it"),
            (At::Revision(5), Ok("new5"), "another one had that number before"),
            (At::Revision(9), Err("specify a time instead"), "nobody knows whether it will come again"),
            (At::Time(before), Ok("old9"), "a time is of one past alone"),
            (At::Time(between), Err("no backup covers that time"), "nothing served then"),
        ] {
            let planned = plan(&client, folder.path(), b"own/", at, false).await;
            match want {
                Ok(want) => {
                    apply(planned).await;
                    assert_eq!(own(running).await[0].1, want, "{at:?}: {why}");
                }
                Err(want) => {
                    let error = planned.expect_err(why).to_string();
                    assert!(error.contains(want), "{at:?}: {why}: {error}");
                }
            }
        }
    });
}

#[test]
fn a_moment_that_was_restored_twice_has_two_futures() {
    let folder = tempfile::tempdir().expect("a directory");
    let mut moment = 0;
    served(async |running| {
        put(&running.client, "own/k", "old2").await;
        moment = now_ms();
        tokio::time::sleep(Duration::from_millis(5)).await;
        backup(running, folder.path()).await;
    });
    for (future, values) in [("first", 5), ("second", 7)] {
        let (_, dir) = restore_anew(folder.path(), At::Time(moment)).expect("restored");
        served_with(small(dir.path()), dir, async |running| {
            let mut revision = 2;
            for value in 0..values {
                put(&running.client, "own/k", format!("{future}{value}")).await;
                revision += 1;
            }
            // Compact, so that this backup lacks the revisions of the first.
            compact(running, revision).await;
            backup(running, folder.path()).await;
        });
    }
    let error = restore_anew(folder.path(), At::Revision(7));
    let error = error.expect_err("the first future's, and none of the second").to_string();
    assert!(error.contains("specify a time instead"), "{error}");
}

/// All keys that begin with `own/`, with value and lease.
async fn own(running: &Running) -> Vec<(String, String, i64)> {
    let found = running.connect().await.read("own/", "own0").await.kvs;
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
    found.into_iter().map(|pair| (text(&pair.key), text(&pair.value), pair.lease)).collect()
}

/// Plans the restore of a prefix from backups.
async fn plan(
    client: &Client,
    folder: &Path,
    prefix: &[u8],
    at: At,
    deletes_new: bool,
) -> Result<Plan, BackupError> {
    let (backups, mut options) = (Catalogue::open_read_only(folder)?, Options::default());
    options.deletes_new = deletes_new;
    let selection = Selection::default().prefix(prefix);
    Plan::read(client, &Source::backups(&backups), &selection, &Point::At(at), options).await
}

async fn apply(plan: Result<Plan, BackupError>) -> Outcome {
    soon(plan.expect("planned").apply(ExpiredKeys::Skip, &mut |_| (), std::future::pending()))
        .await
        .expect("restored")
}

#[test]
fn keys_go_back_into_a_store_that_serves_but_not_over_somebody_elses_change() {
    let folder = tempfile::tempdir().expect("a directory");
    served(async |running| {
        grant(running).await;
        let address = running.client;
        for key in ["other", "own/changed", "own/contested", "own/gone", "own/same"] {
            put(&address, key, "old").await;
        }
        backup(running, folder.path()).await;
        for key in ["other", "own/changed", "own/contested", "own/new"] {
            put_leased(&address, key, "new", 7).await;
        }
        running.connect().await.delete("own/gone", "").await;
        let before = own(running).await;
        let client = connect(running.client).await;

        let mut dry_run = plan(&client, folder.path(), b"own/", At::Newest, true).await.expect("planned");
        let outcome = dry_run.dry_run(ExpiredKeys::Skip, &mut |_| ()).await.expect("listed");
        assert_eq!(outcome.counts, Counts { created: 1, changed: 2, deleted: 1 });
        assert_eq!(own(running).await, before, "nothing was done");

        let planned = plan(&client, folder.path(), b"own/", At::Newest, false).await;
        put(&address, "own/contested", "theirs").await;
        let outcome = apply(planned).await;
        assert_eq!(outcome.counts, Counts { created: 1, changed: 1, deleted: 0 });
        assert_eq!(outcome.conflicts, ["own/contested"]);
        let want = [
            ("own/changed", "old", 7),
            ("own/contested", "theirs", 0),
            ("own/gone", "old", 0),
            ("own/new", "new", 7),
            ("own/same", "old", 0),
        ];
        let now = own(running).await;
        let now: Vec<_> = now.iter().map(|(key, value, lease)| (&**key, &**value, *lease)).collect();
        assert_eq!(now, want);

        apply(plan(&client, folder.path(), b"", At::Revision(6), true).await).await;
        let now: Vec<_> = own(running).await.into_iter().map(|(key, value, _)| (key, value)).collect();
        let old = ["own/changed", "own/contested", "own/gone", "own/same"];
        assert_eq!(now, old.map(|key| (key.to_owned(), "old".to_owned())));
    });
}

#[test]
fn keys_whose_lease_is_gone_are_skipped_and_listed() {
    for (expired_keys, created, want) in [
        (ExpiredKeys::Skip, 3, "alive=old@7 plain=old@0 taken=new@7"),
        (ExpiredKeys::Restore, 5, "alive=old@7 expired=old@0 late=old@0 plain=old@0 taken=old@7"),
    ] {
        let folder = tempfile::tempdir().expect("a directory");
        served(async |running| {
            let (address, client) = (running.client, connect(running.client).await);
            for id in [7, 8, 9] {
                client.lease().lease_grant(pb::LeaseGrantRequest { ttl: 1234, id }).await.expect("granted");
            }
            for (key, lease) in [("alive", 7), ("expired", 8), ("late", 9), ("plain", 0), ("taken", 8)] {
                put_leased(&address, format!("own/{key}"), "old", lease).await;
            }
            // The value is so large that it has a transaction of its own.
            put_leased(&address, "own/early", "x".repeat(1 << 20), 9).await;
            backup(running, folder.path()).await;
            client.kv().delete_range(deletion("own/", "own0")).await.expect("deleted");
            running.connect().await.revoke(8).await;
            put_leased(&address, "own/taken", "new", 7).await;

            let mut plan = plan(&client, folder.path(), b"own/", At::Newest, false).await.expect("planned");
            let listed = plan.dry_run(ExpiredKeys::Skip, &mut |_| ()).await.expect("listed");
            assert_eq!(listed.expired, ["own/expired", "own/taken"]);

            // Lease 9 ends after it was looked up, between the writes of its two keys.
            let mut each = |change: &Change| {
                if change.key() == "own/early" {
                    let revoke = move || block_on(async { Connection::new(address).await.revoke(9).await });
                    std::thread::spawn(revoke).join().expect("revoked");
                }
            };
            let outcome =
                soon(plan.apply(expired_keys, &mut each, std::future::pending())).await.expect("restored");
            assert_eq!(outcome.expired, ["own/expired", "own/taken", "own/late"], "{expired_keys:?}");
            let counts = (outcome.counts.created, outcome.left_deleted as u64, outcome.conflicts.len());
            assert_eq!(counts, (created, 5 - created, 0), "{expired_keys:?}");
            let now = own(running).await;
            let now: Vec<_> =
                now.iter().map(|(key, value, lease)| format!("{}={value}@{lease}", &key[4..])).collect();
            assert_eq!(now.join(" "), want, "{expired_keys:?}");
        });
    }
}

#[test]
fn an_undo_leaves_keys_that_were_deleted_long_before() {
    static BEHIND_MS: AtomicU64 = AtomicU64::new(3_600_000);
    let (dir, folder) =
        (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    let wall_clock = || now_ms() - BEHIND_MS.load(Ordering::Relaxed);
    served_with(Settings { wall_clock, ..small(dir.path()) }, dir, async |running| {
        let client = connect(running.client).await;
        for (key, minutes_ago) in [("own/a", 60), ("own/b", 6), ("own/c", 4), ("own/d", 0)] {
            BEHIND_MS.store(minutes_ago * 60_000, Ordering::Relaxed);
            put(&running.client, key, "v").await;
            client.kv().delete_range(deletion(key, "")).await.expect("deleted");
        }
        backup(running, folder.path()).await;
        let backups = Catalogue::open_read_only(folder.path()).expect("opened");
        let own = Selection::default().prefix(b"own/");
        for source in [Source::cluster(&client), Source::backups(&backups)] {
            for (first, want, left) in
                [(None, "own/c own/d", "own/b"), (Some("own/b"), "own/b own/c own/d", "own/a")]
            {
                let (point, mut keys) = (Point::BeforeDelete(first.map(Into::into)), Vec::new());
                let mut plan =
                    Plan::read(&client, &source, &own, &point, Options::default()).await.expect("planned");
                let mut each = |change: &Change| keys.push(change.key().escape_ascii().to_string());
                let outcome = plan.dry_run(ExpiredKeys::Skip, &mut each).await.expect("listed");
                assert_eq!((&*keys.join(" "), outcome.left_deleted), (want, 4 - keys.len()), "{source:?}");
                assert_eq!(outcome.uncovered[0], format!("left deleted, it was deleted earlier: {left}"));
            }
            compact(running, put(&running.client, "other", "v").await).await;
        }
    });
}

#[test]
fn a_catalogue_entry_with_a_path_in_it_is_not_used() {
    let root = tempfile::tempdir().expect("a directory");
    let folder = root.path().join("backups");
    served(async |running| {
        put(&running.client, "own/k", "v").await;
        backup(running, &folder).await;
    });
    let mut entry =
        serde_json::to_value(&Catalogue::open(&folder).expect("opened").backups()[0]).expect("JSON");
    // The file is intact, but outside the backup directory.
    let stored = entry["files"][0]["stored"].as_str().expect("a name");
    std::fs::rename(folder.join(stored), root.path().join("outside")).expect("moved");
    entry["files"][0]["stored"] = "../outside".into();
    let disk = engine::disk::DirDisk::open(&folder).expect("opened");
    let names = engine::disk::Disk::list(&disk).expect("listed");
    let name = names.iter().find(|name| name.ends_with(".backup")).expect("one entry");
    raft::sealed_json::store(&disk, name, &entry).expect("written");
    let error = restore_anew(&folder, At::Newest).expect_err("rejected").to_string();
    assert!(error.contains(name) && error.contains("invalid file name \"../outside\""), "{error}");
}

/// The catalogue entry of the last backup in `folder`.
fn newest_entry(folder: &Path) -> std::path::PathBuf {
    paths(folder)
        .into_iter()
        .filter(|path| path.extension().is_some_and(|end| end == "backup"))
        .max()
        .expect("one")
}

/// Files in `folder` that may belong to several backups.
fn shared(folder: &Path) -> Vec<std::path::PathBuf> {
    let is_shared = |path: &std::path::PathBuf| {
        let name = path.file_name().expect("a name").to_string_lossy().into_owned();
        name.ends_with(".seg") && !name.contains('T')
    };
    paths(folder).into_iter().filter(is_shared).collect()
}

#[test]
fn what_was_lost_in_the_folder_is_copied_anew() {
    let folder = tempfile::tempdir().expect("a directory");
    served(async |running| {
        backup_of_writes(running, 300, folder.path()).await;
        let files = shared(folder.path());
        assert!(files.len() > 1, "{files:?}");
        for (n, file) in files.iter().enumerate() {
            if n == 0 {
                std::fs::remove_file(file).expect("removed");
            } else {
                std::fs::write(file, "cut short").expect("written");
            }
        }
        backup(running, folder.path()).await;
    });
    let catalogue = Catalogue::open_read_only(folder.path()).expect("a folder");
    assert_eq!(catalogue.backups().len(), 2);
    for backup in catalogue.backups() {
        catalogue.check(backup, &mut |_| ()).expect("whole again");
    }
}

#[test]
fn what_a_backup_that_was_cut_off_cannot_pass_on_goes_with_the_next() {
    let folder = tempfile::tempdir().expect("a directory");
    let left = ["20200101T000000.000Z-MANIFEST-00000001", "20200101T000000.000Z-00000009.seg.part"];
    for name in left.into_iter().chain(["0badcafe-00000099.tab", "notes.part"]) {
        std::fs::write(folder.path().join(name), "left").expect("written");
    }
    served(async |running| {
        backup_of_writes(running, 10, folder.path()).await;
    });
    assert!(left.iter().all(|name| !folder.path().join(name).exists()));
    assert!(folder.path().join("0badcafe-00000099.tab").exists(), "the member may still have it");
    assert!(folder.path().join("notes.part").exists(), "somebody's");
}

#[test]
fn a_backup_by_a_clock_that_was_ahead_is_not_the_newest_for_ever() {
    let folder = tempfile::tempdir().expect("a directory");
    served(async |running| {
        backup_of_writes(running, 10, folder.path()).await;
        let mut catalogue = Catalogue::open(folder.path()).expect("a folder");
        // Date a backup in the year 2100.
        let mut early = serde_json::to_value(&catalogue.backups()[0]).expect("plain data");
        early["made_ms"] = 4_102_444_800_123u64.into();
        let disk = engine::disk::MemoryDisk::new();
        raft::sealed_json::store(&disk, "x", &early).expect("written");
        catalogue.prune(1, None).expect("nothing to remove");
        drop(catalogue);
        std::fs::remove_file(newest_entry(folder.path())).expect("removed");
        let file = engine::disk::Disk::open(&disk, "x").expect("there");
        let mut text = vec![0; file.len().expect("known") as usize];
        file.read_at(0, &mut text).expect("read");
        std::fs::write(folder.path().join("21000101T000000.123Z.backup"), text).expect("written");

        write(running, 10).await;
        let saved = backup(running, folder.path()).await;
        let mut catalogue = Catalogue::open(folder.path()).expect("a folder");
        assert_eq!(catalogue.backups().last(), Some(&saved.backup), "the last one made is the newest");
        assert_eq!(catalogue.prune(1, None).expect("pruned"), 1);
        assert_eq!(catalogue.backups(), [saved.backup]);
    });
}

#[test]
fn large_values_go_back_too() {
    let folder = tempfile::tempdir().expect("a directory");
    served(async |running| {
        let old = "o".repeat(900_000);
        for key in ["own/a", "own/b", "own/c"] {
            put(&running.client, key, &old).await;
        }
        backup(running, folder.path()).await;
        for key in ["own/a", "own/b", "own/c"] {
            put(&running.client, key, "new").await;
        }
        let client = connect(running.client).await;
        apply(plan(&client, folder.path(), b"own/", At::Newest, false).await).await;
        assert!(own(running).await.iter().all(|(_, value, _)| *value == old));
    });
}

#[test]
fn one_backup_that_cannot_be_read_does_not_keep_anybody_from_the_others() {
    let folder = tempfile::tempdir().expect("a directory");
    served(async |running| {
        backup_of_writes(running, 10, folder.path()).await;
        write(running, 10).await;
        backup(running, folder.path()).await;
        std::fs::write(newest_entry(folder.path()), "").expect("written");
        let dir = tempfile::tempdir().expect("a directory");
        let error =
            restore_unbumped(folder.path(), At::Newest, &small(dir.path())).expect_err("is it the newest?");
        assert!(error.to_string().contains("is corrupt"), "{error}");
        restore_unbumped(folder.path(), At::Revision(11), &small(dir.path())).expect("the first one has it");
        let (client, mut how) = (connect(running.client).await, server_tools::backup::SaveOptions::default());
        for allows_stale in [false, true] {
            how.allows_stale = allows_stale;
            let (options, mut catalogue) =
                (ClientOptions::default(), Catalogue::open(folder.path()).expect("opened"));
            let saved = soon(save_cluster(&client, &options, &mut catalogue, &how, &mut |_| ())).await;
            assert_eq!(saved.is_ok(), allows_stale, "the corrupt one may have newer data");
        }
        backup(running, folder.path()).await;
        restore_anew(folder.path(), At::Newest).expect("a newer one is whole");
    });
}

#[test]
fn a_new_directory_may_be_the_root_of_a_file_system() {
    let folder = tempfile::tempdir().expect("a directory");
    served(async |running| {
        backup_of_writes(running, 10, folder.path()).await;
    });
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(dir.path().join("lost+found")).expect("made");
    std::fs::write(dir.path().join("LOCK"), "").expect("a start that was refused leaves it");
    restore_unbumped(folder.path(), At::Newest, &small(dir.path())).expect("restored");
    served_with(small(dir.path()), dir, async |running| {
        assert_eq!(hash(running, 0).await.2, 11);
    });
}

#[test]
fn a_clock_that_was_ahead_never_selects_the_wrong_revision() {
    static AHEAD_MS: AtomicU64 = AtomicU64::new(0);
    let (dir, folder) =
        (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    let wall_clock = || now_ms() + AHEAD_MS.load(Ordering::Relaxed);
    served_with(Settings { wall_clock, ..small(dir.path()) }, dir, async |running| {
        let mut times = Vec::new();
        for (value, ahead_ms) in [("before", 0), ("ahead", 172_800_000), ("wanted", 0), ("accident", 0)] {
            AHEAD_MS.store(ahead_ms, Ordering::Relaxed);
            put(&running.client, "k", value).await;
            let time_ms = now_ms();
            times.push(time_ms);
            until(async || now_ms() > time_ms).await;
        }
        backup(running, folder.path()).await;
        let client = connect(running.client).await;
        for (time_ms, want) in [(times[2], "revisions 2 to 4"), (times[2], "revision 4 was the newest")] {
            let error = plan(&client, folder.path(), b"k", At::Time(time_ms), false).await.expect_err(want);
            assert!(error.to_string().contains(want), "{want}: {error}");
        }
    });
}

/// Restores `at` with its history.
fn restore_unbumped(folder: &Path, at: At, settings: &Settings) -> Result<Restored, BackupError> {
    restore(&Catalogue::open_read_only(folder)?, at, raft::Bump::By(0), settings, &mut |_| ())
}

/// As [`restore_unbumped`], into a new directory.
fn restore_anew(folder: &Path, at: At) -> Result<(Restored, tempfile::TempDir), BackupError> {
    let dir = tempfile::tempdir().expect("a directory");
    Ok((restore_unbumped(folder, at, &small(dir.path()))?, dir))
}
