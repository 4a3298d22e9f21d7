//! The backup commands after corruption, a lost quorum, many backups, and I/O errors. `backup_life` in the
//! API tests combines these at random.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use server_base::protocol::pb::etcdserverpb as pb;

use crate::backups::expect;
use crate::common::kv::put;
use crate::common::program::{Running, keelson, member, port, succeeds};
use crate::common::scrape::Scrape;
use crate::common::surroundings::with_open_files;
use crate::common::{connect, local, page, served_with, settings, soon, until};
use crate::encrypted_backups::{Place, hash};

/// Starts a single member on `data` in `place`.
fn start(place: &Place, flags: &[&str]) -> (Running, SocketAddr) {
    let address = local(port());
    (Running::ready(keelson(&member(&place.path("."), address.port(), port())).args(flags)).0, address)
}

/// Corrupts the value that starts with `marker`.
#[expect(clippy::disallowed_methods, reason = "corrupts a real file")]
fn rot(place: &Place, marker: &str) {
    let find =
        |(name, bytes): (String, Vec<u8>)| Some((name, memchr::memmem::find(&bytes, marker.as_bytes())?));
    let (name, offset) = place.files("data").into_iter().find_map(find).unwrap();
    let file = std::fs::File::options().write(true).open(place.path("data").join(name)).unwrap();
    file.write_all_at(b"?", offset as u64).unwrap();
}

/// The time, once its millisecond has passed.
pub(crate) fn now() -> String {
    let now = jiff::Timestamp::now();
    while jiff::Timestamp::now().as_millisecond() == now.as_millisecond() {}
    now.to_string()
}

#[tokio::test]
#[ignore = "slow"]
async fn corruption_fails_a_backup_exactly_if_a_restore_needs_the_data() {
    let kinds = [("plain", "", ""), ("enc", "--recipients-file a.pub", "--identity a")];
    // Each case has its own member, since a single member frees unneeded corrupt data once a backup has found
    // it.
    for ((to, public, private), is_needed) in kinds.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let place = Place::new();
        std::fs::create_dir(place.path("tmp")).unwrap();
        // The member would repair entries that are still in its memory.
        let (_member, address) = start(&place, &["--log-tail-bytes=1024"]);
        let client = connect(address).await;
        let backup = format!("backup --endpoints {address} --to {to} {public}");
        soon(put(&client, "/secrets/first", "v")).await;
        for _ in 0..if is_needed { 2 } else { 0 } {
            place.check(&backup, Ok("to 2,"));
        }
        for marker in ["COMPACTED", "RETAINED"] {
            soon(put(&client, "/secrets/k", marker.to_owned() + &"v".repeat(marker.len() * 20))).await;
        }
        soon(put(&client, "/secrets/other", "v".repeat(100_000))).await;
        soon(client.kv().compact(pb::CompactionRequest { revision: 5, physical: false })).await.unwrap();
        if !is_needed {
            rot(&place, "COMPACTED");
            place.check(&backup, Ok("No restore needs that data"));
            place.check(&format!("check {to} {private}"), Ok("all intact"));
            continue;
        }
        rot(&place, "RETAINED");
        rot(&place, "COMPACTED");
        for clean in ["", "--clean"] {
            place.check(
                &format!("{backup} --keep 1 {clean}"),
                Err("the member's checkpoint is corrupt: corrupt data in 00000003.seg"),
            );
        }
        place.check(&format!("check {to}"), Ok("backups: 2,"));
        place.check(&format!("{backup} --keep 1 --prune-first"), Err("checkpoint is corrupt"));
        place.check(&format!("check {to}"), Ok("backups: 1,"));
        place.check(&format!("restore --from {to} {private} --data-dir {to}.data"), Ok("revision 2"));
    }
}

/// Gives the value of `key` a wrong checksum in a stopped member's index. All files stay well-formed.
fn falsify_checksum(place: &Place, key: &str) {
    let disk = std::sync::Arc::new(engine::disk::DirDisk::open(&place.path("data")).unwrap());
    let engine::Opened { engine, state, applied } =
        engine::Engine::open(disk, engine::Options::default()).unwrap();
    let (space, newest) = (engine::Space::Kv, engine.revision());
    let engine::KeyMeta { key, create, modified, version, lease, value, .. } =
        engine.get(space, key.as_bytes(), newest).unwrap().unwrap();
    let Some(engine::Value::Pointer(pointer)) = value else { panic!("{value:?} has no checksum") };
    let value = Some(engine::Value::Pointer(engine::Pointer { crc: !pointer.crc, ..pointer }));
    let revision = engine::Revision { sub: modified.sub + 1, ..modified };
    engine.apply(
        &[engine::Write { space, key, revision, create, version: version + 1, lease, weight: 0, value }],
        newest,
    );
    assert!(engine.freeze(applied, state.unwrap()));
    while !matches!(engine.maintain_step(u64::MAX).unwrap(), engine::Work::Idle) {}
}

#[tokio::test]
#[ignore = "slow"]
async fn a_wrong_checksum_of_a_value_fails_the_check_like_the_restore() {
    let place = Place::new();
    let (member, address) = start(&place, &[]);
    soon(put(&connect(address).await, "/secrets/k", "v".repeat(200))).await;
    // This also flushes the index.
    place.check(&format!("backup --endpoints {address} --to good"), Ok("to 2,"));
    place.check("check good", Ok("all intact"));
    member.end("TERM");
    falsify_checksum(&place, "/secrets/k");
    let (_member, address) = start(&place, &[]);
    for _ in 0..2 {
        place.check(&format!("backup --endpoints {address} --to bad"), Ok("to 2,"));
    }
    for command in ["restore --from bad --data-dir restored", "backup --to bad --check", "check bad"] {
        place.check(command, Err("corrupt data in 00000001.seg"));
    }
    place.check("check bad", Err("corrupt files: 2"));
}

#[test]
fn a_corrupt_copy_by_26ac069_is_named_and_replaced() {
    let (place, archive) = (Place::new(), compat::release_file("26ac069", "corrupt-backups.tar.gz"));
    compat::archive::unpack(archive, place.path("."));
    place.check("check encrypted", Ok("pass --identity to verify"));
    let (_member, address) = start(&place, &[]);
    for (to, public, private, suffix) in [
        ("plain", "", "", "-00000001.seg"),
        ("encrypted", "--recipients-file recipient", "--identity identity", "Z.age"),
    ] {
        place.check(&format!("backup --to {to} --check {private}"), Err(&format!("{suffix} is corrupt")));
        place
            .check(&format!("check {to} {private}"), Err(&format!("{suffix}: corrupt data in 00000001.seg")));
        place.check(&format!("backup --endpoints {address} --to {to} {public}"), Ok("copied"));
        place.check(&format!("restore --from {to} {private} --data-dir {to}.data"), Ok("revision 2"));
        // The older backup is repaired too.
        place.check(&format!("check {to} {private}"), Ok("all intact"));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn older_data_replaces_newer_only_in_a_forced_cluster() {
    let place = Place::new();
    let (member, address) = start(&place, &[]);
    soon(put(&connect(address).await, "k", "old")).await;
    member.end("TERM");
    succeeds(Command::new("cp").args(["-a", "data", "old"]).current_dir(place.path(".")));
    let backup = |address| place.run(&format!("backup --endpoints {address} --to bk --keep 1"));
    let (member, address) = start(&place, &[]);
    soon(put(&connect(address).await, "k", "new")).await;
    expect(backup(address), Ok("to 3,"));
    member.end("TERM");
    std::fs::remove_dir_all(place.path("data")).unwrap();
    std::fs::rename(place.path("old"), place.path("data")).unwrap();

    let (member, address) = start(&place, &[]);
    let before = place.files("bk");
    expect(backup(address), Err("would be stale, since restores use revision 3"));
    assert!(place.files("bk") == before);
    let allowed = format!("backup --endpoints {address} --to bk --allow-stale");
    place.check(&format!("{allowed} --keep 1"), Err("cannot be used with"));
    place.check(&allowed, Ok("this backup is stale; only --at 2@"));
    let (_, list) = place.run("backup --to bk --list");
    assert!(list.matches("  revisions ").count() == 2 && list.ends_with("stale\n"), "{list}");
    place.check("restore --from bk --data-dir newer", Ok("up to revision 3"));
    let point = format!("--at 2@{}", list.lines().last().unwrap().split(' ').next().unwrap());
    place.check(&format!("restore --from bk --data-dir older {point}"), Ok(&point));
    member.end("TERM");

    let (_member, address) = start(&place, &["--force-new-cluster"]);
    let (_, text) = backup(address);
    assert!(text.contains("removed: 2") && !text.contains("warning"), "{text}");
    place.check("restore --from bk --data-dir forced", Ok("up to revision 2"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_from_before_a_restore_is_backed_up_only_once_it_is_reinstated() {
    let (old, new, ports) = (Place::new(), Place::new(), (port(), port()));
    let address = local(ports.0);
    let flags = |place: &Place| member(&place.path("."), ports.0, ports.1);
    let location = old.path("bk").display().to_string();
    let backup = async |place: &Place, more: &str| {
        let _member = Running::ready(&mut keelson(&flags(place)));
        soon(put(&connect(address).await, "k", "v")).await;
        place.run(&format!("backup --endpoints {address} --to {location} {more}"))
    };
    expect(backup(&old, "").await, Ok("copied"));
    let restore = [vec!["restore".to_owned(), format!("--from={location}")], flags(&new)].concat();
    assert!(keelson(&restore).output().unwrap().status.success());
    expect(backup(&new, "").await, Ok("copied"));
    expect(backup(&old, "--keep 1").await, Err("Another cluster has replaced this one"));
    expect(backup(&old, "--reinstate").await, Ok("to 4,"));
    expect(backup(&new, "--keep 1").await, Err("Another cluster has replaced this one"));
    expect(old.run("backup --to bk --check"), Ok("to 4,"));
}

#[tokio::test]
#[ignore = "slow"]
async fn backups_keep_two_continuations_of_one_directory_apart() {
    let place = Place::new();
    let (member, address) = start(&place, &[]);
    soon(put(&connect(address).await, "/secrets/k", "COMMON".repeat(200))).await;
    member.end("TERM");
    let copy = place.files("data");
    let mut segments = Vec::new();
    // The markers have equal lengths, so that the segments' lengths do not tell them apart.
    for marker in ["FIRST", "OTHER"] {
        std::fs::remove_dir_all(place.path("data")).unwrap();
        std::fs::create_dir(place.path("data")).unwrap();
        for (name, bytes) in &copy {
            std::fs::write(place.path("data").join(name), bytes).unwrap();
        }
        let (_member, address) = start(&place, &[]);
        soon(put(&connect(address).await, "/secrets/k", marker.repeat(200))).await;
        place.check(&format!("backup --endpoints {address} --to bk"), Ok("to 3,"));
        place.check(&format!("restore --from bk --data-dir {marker}"), Ok("up to revision 3"));
        let has = |bytes: &[u8], text: &str| memchr::memmem::find(bytes, text.as_bytes()).is_some();
        assert!(place.files(marker).values().any(|bytes| has(bytes, marker)), "{marker} is not restored");
        let (name, bytes) = place.files("bk").into_iter().find(|(_, bytes)| has(bytes, marker)).unwrap();
        assert!(!has(&bytes, "COMMON"), "{name} continues a segment of the copy");
        segments.push(name);
    }
    assert_ne!(segments[0], segments[1]);
}

#[tokio::test]
#[ignore = "slow"]
async fn an_emptied_or_foreign_cluster_displaces_no_backup() {
    const EMPTIED: &str = "does not continue the data";
    let (place, client_port, peer_port) = (Place::new(), port(), port());
    std::fs::create_dir(place.path("tmp")).unwrap();
    let address = local(client_port);
    let start_empty = |flags: &[&str]| {
        _ = std::fs::remove_dir_all(place.path("data"));
        Running::ready(keelson(&member(&place.path("."), client_port, peer_port)).args(flags)).0
    };
    let kinds = [("plain", "", ""), ("enc", "--recipients-file a.pub", "--identity a")];
    let backup = |flags: &str, want: Result<&str, &str>| {
        for (to, public, _) in kinds {
            let before = want.is_err().then(|| place.files(to));
            place.check(&format!("backup --endpoints {address} --to {to} {public} {flags}"), want);
            assert!(before.is_none_or(|before| before == place.files(to)), "{flags} has changed {to}");
        }
    };
    let restores = |revision: i64| {
        for (to, _, private) in kinds {
            let restore = format!("restore --from {to} {private} --data-dir {to}{revision}");
            place.check(&restore, Ok(&format!("up to revision {revision} ")));
        }
    };
    let original = start_empty(&[]);
    for _ in 0..2 {
        soon(put(&connect(address).await, "k", "real")).await;
        backup("", Ok("copied"));
    }
    drop(original);

    let foreign = start_empty(&["--initial-cluster-token=other"]);
    for flags in ["--keep 1", "--keep 1 --accept-fresh-start"] {
        backup(flags, Err("the location holds backups of cluster"));
    }
    drop(foreign);

    let emptied = start_empty(&[]);
    backup("--keep 2", Err(EMPTIED));
    for _ in 0..3 {
        soon(put(&connect(address).await, "k", "overtakes")).await;
    }
    for flags in ["", "--keep 1 --prune-first", "--keep-for 1ns", "--clean", "--allow-stale"] {
        backup(flags, Err(EMPTIED));
    }
    emptied.end("TERM");
    backup("--from-data-dir data", Err(EMPTIED));
    restores(3);

    let _fresh = start_empty(&[]);
    backup("--accept-fresh-start", Ok("copied"));
    place.check("backup --to plain --list", Ok("predates a fresh start"));
    restores(1);
    backup("--keep 1", Ok("removed: 3"));
    backup("--accept-fresh-start", Ok("was not needed"));
}

#[tokio::test]
#[ignore = "slow"]
async fn retention_by_age_removes_only_expired_backups() {
    let place = Place::new();
    let (_member, address) = start(&place, &[]);
    for (flags, want) in [
        ("--keep-for 1ns", Ok("removed: 0")),
        // The previous backup stays, however old.
        ("--keep-for 1ns", Ok("removed: 0")),
        ("--keep-for 7d", Ok("removed: 0")),
        ("--keep-for 7d --keep 1", Ok("removed: 0")),
        ("--keep-for 1ns --keep 4", Ok("removed: 1")),
        ("--keep-for 0", Err("must be positive")),
        ("--dry-run", Err("--keep")),
        ("--keep-for 1m", Err("ambiguous")),
        ("--keep-for 4w --dry-run", Ok("remove 0 of 4")),
        ("--keep 1 --dry-run", Ok("remove 4 of 4")),
        ("--keep-for 1ns --dry-run", Ok("remove 3 of 4")),
        ("--keep-for 1ns", Ok("removed: 3")),
    ] {
        place.check(&format!("backup --endpoints {address} --to bk {flags}"), want);
    }
    place.check("check bk", Ok("backups: 2,"));
}

#[tokio::test]
#[ignore = "slow"]
async fn the_printed_restore_point_gives_other_members_the_same_cluster() {
    let place = Place::new();
    let (_member, address) = start(&place, &[]);
    let client = connect(address).await;
    let backup = || place.check(&format!("backup --endpoints {address} --to bk"), Ok("copied"));
    soon(put(&client, "k", "first")).await;
    soon(put(&client, "k", "good")).await;
    let before_role = now();
    backup();
    soon(client.auth().role_add(pb::AuthRoleAddRequest { name: "new".into() })).await.unwrap();
    let while_quiet = now();
    backup();
    let before_accident = now();
    soon(put(&client, "k", "accident")).await;
    backup();
    soon(client.kv().compact(pb::CompactionRequest { revision: 2, physical: false })).await.unwrap();
    backup();
    for (time, names_backup) in [(before_role, true), (while_quiet, false), (before_accident, false)] {
        for bump in ["", "--bump-revision 1000 --mark-compacted"] {
            let restore = |at: &str| {
                let (is_restored, text) =
                    place.run(&format!("restore --from bk --data-dir new --at {at} {bump}"));
                assert!(is_restored, "{text}");
                assert_eq!(text.contains("raises its revision when it starts"), bump.is_empty(), "{text}");
                let identity =
                    raft::Identity::load(&engine::disk::DirDisk::open(&place.path("new")).unwrap());
                std::fs::remove_dir_all(place.path("new")).unwrap();
                (
                    text.rsplit("--at ").next().unwrap().lines().next().unwrap().to_owned(),
                    identity.unwrap().unwrap().origin.cluster_id,
                )
            };
            let first = restore(&time);
            assert!(if names_backup { first.0.starts_with("3@") } else { first.0 == "3" }, "{first:?}");
            assert_eq!(restore(&first.0), first, "{time} {bump}");
        }
    }
}

#[tokio::test]
async fn backups_cover_the_time_after_a_compaction_at_the_newest_revision() {
    let place = Place::new();
    let (_member, address) = start(&place, &[]);
    let client = connect(address).await;
    let backup = || place.check(&format!("backup --endpoints {address} --to bk"), Ok("copied"));
    soon(put(&client, "k", "good")).await;
    soon(client.kv().compact(pb::CompactionRequest { revision: 2, physical: false })).await.unwrap();
    backup();
    let while_quiet = now();
    backup();
    let before_accident = now();
    soon(put(&client, "k", "accident")).await;
    backup();
    for (dir, time) in [("x", while_quiet), ("y", before_accident)] {
        place.check(&format!("restore --from bk --data-dir {dir} --at {time}"), Ok("up to revision 2 "));
    }
}

#[test]
#[ignore = "slow"]
fn the_tools_read_more_files_than_they_may_open() {
    let (place, dir, mut want) = (Place::new(), tempfile::tempdir().unwrap(), (0, 0));
    let limited = |args: &str| {
        let command = keelson(&Vec::from_iter(args.split(' ').map(str::to_owned)));
        succeeds(with_open_files(&command, 64).current_dir(place.path(".")));
    };
    let (mut small, data) = (settings(dir.path()), dir.path().display().to_string());
    small.engine.log.segment_bytes = 8 << 10;
    served_with(small, dir, async |running| {
        let client = connect(running.client).await;
        for n in 0..80 {
            soon(put(&client, format!("k{n}"), "v".repeat(3000))).await;
        }
        for to in ["plain", "plain", "clean --clean", "enc --recipients-file a.pub"] {
            limited(&format!("backup --endpoints {} --to {to}", running.client));
        }
        want = hash(&client).await;
        running.end().await;
        limited(&format!("check {data}"));
        limited(&format!("backup --from-data-dir {data} --to offline"));
    });
    assert!(place.files("plain").len() > 80);
    for from in ["plain", "enc --identity a"] {
        limited(&format!("check {from}"));
        limited(&format!("backup --check --to {from}"));
        limited(&format!("restore --data-dir new{} --from {from}", from.len()));
    }
    place.assert_restores("--from clean", want);
}

#[tokio::test]
#[ignore = "slow"]
async fn backups_do_not_grow_the_directory_whose_size_is_reported() {
    let (place, status) = (Place::new(), local(port()));
    let (_member, address) = start(&place, &[&format!("--listen-status-urls=http://{status}")]);
    let client = connect(address).await;
    for n in 0..60 {
        soon(put(&client, format!("k{n}"), "v")).await;
        place.check(&format!("backup --endpoints {address} --to bk --keep 1"), Ok("copied"));
    }
    let files =
        || std::fs::read_dir(place.path("data")).unwrap().filter_map(|entry| entry.ok()?.metadata().ok());
    let bytes = || files().map(|file| file.len()).sum::<u64>();
    assert!(bytes() < 16 << 20 && files().count() < 60, "{} bytes in {} files", bytes(), files().count());
    until(async || Scrape::of(address).await.value("keelson_data_directory_bytes") == bytes() as f64).await;
    until(async || {
        page(status, "GET", "/api/samples").await.text.contains(&format!("\"directory_bytes\":{}", bytes()))
    })
    .await;
}

#[tokio::test]
async fn an_unreadable_file_is_neither_called_corrupt_nor_pruned() {
    let place = Place::new();
    let (_member, address) = start(&place, &[]);
    let backup = || place.run(&format!("backup --endpoints {address} --to bk --keep 1"));
    expect(backup(), Ok("copied"));
    let names = Vec::from_iter(place.files("bk").into_keys());
    for suffix in ["-CURRENT", ".backup"] {
        let name = names.iter().find(|name| name.ends_with(suffix)).unwrap();
        // A loop of links fails for root too.
        let path = place.path("bk").join(name);
        std::fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(name, &path).unwrap();
        for command in ["check bk", "backup --to bk --check", "restore --from bk --data-dir new"] {
            let result = place.run(command);
            assert!(!result.1.contains("corrupt") && !result.1.contains("Delete"), "{command}: {}", result.1);
            expect(result, Err(&format!("cannot read bk/{name}")));
        }
    }
    expect(backup(), Err("That backup may have newer data"));
    place.check(&format!("backup --endpoints {address} --to bk --allow-stale"), Ok("copied"));
    expect(backup(), Ok("removed: 1"));
    assert!(names.iter().all(|name| place.path("bk").join(name).symlink_metadata().is_ok()));
}
