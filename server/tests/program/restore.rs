//! First starts on restored data, on etcd's data directory, and among a launcher's files.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::path::{Path, PathBuf};
use std::time::Duration;

use prost::Message as _;
use server_base::protocol::pb::etcdserverpb as pb;

use crate::common::bolt::{etcd_database, saved};
use crate::common::hosts::Hosts;
use crate::common::kv::put;
use crate::common::program::{READY, Running, fails, keelson, port};
use crate::common::surroundings::SlowSyncs;
use crate::common::wal::{WalFile, name};
use crate::common::{block_on, local, page, served, soon};

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// Runs the binary in `dir` to its end; returns its error output if it fails.
fn run(dir: &Path, args: &str) -> Result<(), String> {
    let output = keelson(&words(args)).current_dir(dir).output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// As [`run`], but it must fail with `want` in its error output.
#[track_caller]
fn rejects(dir: &Path, args: &str, want: &str) {
    fails(keelson(&words(args)).current_dir(dir), want);
}

fn start(dir: &Path, args: &str) -> Running {
    Running::ready(keelson(&words(args)).current_dir(dir)).0
}

/// Flags that describe no cluster.
fn listening(hosts: &Hosts, n: usize) -> String {
    format!("--name=m{n} {}", hosts.local_flags(n))
}

/// The header of a read of all keys, and their number.
async fn count_keys(hosts: &Hosts, n: usize) -> (pb::ResponseHeader, i64) {
    let response = hosts.connect(n).await.read("\0", "\0").await;
    (response.header.unwrap(), response.count)
}

/// A directory with `backup` and `snapshot`, both of a store with one key at revision 2.
pub(super) fn sources() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    served(async |running| {
        let connection = running.connect().await;
        soon(put(&connection, "old", "v".repeat(500))).await;
        std::fs::write(dir.path().join("snapshot"), saved(connection).await).unwrap();
        run(dir.path(), &format!("backup --to backup --endpoints {}", running.client)).unwrap();
    });
    dir
}

#[test]
#[ignore = "slow"]
fn members_restored_without_flags_become_the_cluster_of_their_first_start() {
    let hosts = Hosts::in_dir(sources(), "");
    let dir = hosts.root();
    for name in ["m0", "m1", "m2"] {
        run(dir, &format!("restore --from backup --bump-revision 1000 --mark-compacted --data-dir {name}"))
            .unwrap();
    }
    rejects(dir, &hosts.flags(0, 3, "--initial-cluster-state=existing"), "--initial-cluster-state=new");
    rejects(dir, &hosts.flags(0, 3, "--raft-groups=3"), "restored or imported for --raft-groups=1");
    block_on(async {
        // The second time each member is given a cluster of itself alone, which a restart ignores.
        for (round, key) in [(0, "first"), (1, "second")] {
            let begun = [0, 1, 2].map(|n| {
                if round == 0 {
                    hosts.begin(n, 3, "")
                } else {
                    hosts.begin(n, 0, &hosts.initial_cluster(&[n]))
                }
            });
            begun.iter().for_each(|(_, lines)| _ = lines.find(READY));
            assert_eq!(soon(put(&hosts.connect(0).await, key, "v".repeat(500))).await, 1003 + round);
            let mut ids = std::collections::BTreeSet::new();
            for n in 0..3 {
                let (header, count) = count_keys(&hosts, n).await;
                assert_eq!(count, 2 + round, "at m{n}");
                ids.insert(header.member_id);
            }
            assert_eq!(ids.len(), 3);
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_restored_member_that_ran_alone_does_not_serve_as_one_of_several() {
    let hosts = Hosts::in_dir(sources(), "");
    let dir = hosts.root();
    run(dir, "restore --from backup --data-dir m0").unwrap();
    start(dir, &listening(&hosts, 0)).end("TERM");
    for flags in ["", "--initial-cluster-state=existing"] {
        rejects(dir, &hosts.flags(0, 3, flags), "has already run as a cluster of one");
    }
    for (listed, flags) in [(1, ""), (3, "--force-new-cluster"), (3, "")] {
        start(dir, &hosts.flags(0, listed, flags)).end("TERM");
    }
    // etcd starts a member that was founded alone.
    start(dir, &listening(&hosts, 1)).end("TERM");
    let (_running, lines) = hosts.begin(1, 3, "");
    lines.find("this member is a single-member cluster");
}

#[test]
fn data_imported_for_three_members_does_not_start_as_another_cluster() {
    let hosts = Hosts::in_dir(sources(), "");
    let dir = hosts.root();
    let import = format!("import --from snapshot --skip-hash-check=true {}", hosts.flags(0, 3, ""));
    for flags in [
        "--bump-revision=0 --mark-compacted",
        "--mark-compacted=false",
        "--mark-compacted=false --bump-revision=5",
    ] {
        rejects(dir, &format!("{import} {flags}"), "always compacts");
    }
    rejects(
        dir,
        "restore --from backup --prefix a --bump-revision 5 --mark-compacted",
        "cannot be used with",
    );
    std::fs::write(dir.join("snapshot.xz"), b"\xfd7zXZ\0").unwrap();
    for (args, want) in [
        ("import --from backup", "keelson restore"),
        ("restore --from snapshot", "keelson import"),
        ("import --from snapshot.xz", "decompress"),
        ("import --from /dev/null", "pipe or device"),
        ("import --from s3://bucket/snapshot", "download"),
    ] {
        rejects(dir, &format!("{args} --data-dir unused"), want);
    }
    run(dir, &import).unwrap();
    for args in [hosts.flags(0, 1, ""), hosts.flags(1, 3, "--data-dir=m0")] {
        rejects(dir, &args, "the data was restored or imported for --name=m0 ");
    }
}

/// Makes `dir` the data directory of an etcd with the database of `snapshot`, and one more put in its WAL.
/// Returns both files.
pub(super) fn etcd_directory(snapshot: &Path, dir: &Path) -> [PathBuf; 2] {
    let (database, index, term) = etcd_database(&std::fs::read(snapshot).unwrap());
    let put = pb::PutRequest { key: "logged".into(), ..Default::default() }.encode_length_delimited_to_vec();
    let mut log = WalFile::after(0);
    // Member 0xd2 of cluster 7 << 32, then a request whose field 4 is the put.
    log.record(1, Some(vec![0x08, 0xd2, 0x01, 0x10, 0x80, 0x80, 0x80, 0x80, 0x70]));
    log.entry(term, index, b"applied")
        .entry(term, index + 1, &[&[0x22], &put[..]].concat())
        .state(term, index + 1);
    write_etcd_files(dir, database, &log)
}

pub(super) fn write_etcd_files(dir: &Path, database: Vec<u8>, log: &WalFile) -> [PathBuf; 2] {
    let files = [dir.join("member/snap/db"), dir.join("member/wal").join(name(0, 0))];
    for (file, bytes) in files.iter().zip([database, log.allocated()]) {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, bytes).unwrap();
    }
    files
}

#[test]
#[ignore = "slow"]
fn etcds_directory_is_imported_once_and_left_unchanged() {
    let hosts = Hosts::in_dir(sources(), "");
    let dir = hosts.root();
    let files = etcd_directory(&dir.join("snapshot"), &dir.join("m0"));
    let content = || files.each_ref().map(|file| std::fs::read(file).unwrap());
    let before = content();
    let (plain, importing) = (listening(&hosts, 0), format!("{} --import-etcd-data", listening(&hosts, 0)));
    let store = dir.join("m0/keelson-store");
    rejects(dir, &plain, "--import-etcd-data");
    assert!(!store.exists());

    // Leave the files of an import that was killed.
    std::fs::create_dir(&store).unwrap();
    for file in ["UNFINISHED", "ETCD-SOURCE", "CURRENT", "00000001.seg"] {
        std::fs::write(store.join(file), "torn").unwrap();
    }
    rejects(dir, &plain, "--import-etcd-data");
    block_on(async {
        let running = start(dir, &importing);
        let (header, count) = count_keys(&hosts, 0).await;
        assert_eq!((header.member_id, header.cluster_id >> 32, count), (0xd2, 7, 2));
        soon(put(&hosts.connect(0).await, "new", "v".repeat(500))).await;
        drop(running);
        for args in [&importing, &plain] {
            let running = start(dir, args);
            assert_eq!(count_keys(&hosts, 0).await.1, 3, "{args}");
            running.end("TERM");
        }
        assert!(content() == before);
        run(dir, "check m0").unwrap();
        rejects(dir, "import --from m0 --data-dir b", "lack all later writes");
        rejects(dir, "restore --from backup --data-dir m0", "move both away");

        // The same snapshot is restored again.
        #[expect(clippy::disallowed_methods, reason = "a file of etcd")]
        let database = std::fs::File::options().write(true).open(&files[0]).unwrap();
        database.set_modified(std::time::UNIX_EPOCH).unwrap();
        for args in [&importing, &plain] {
            rejects(dir, args, "has changed since it was imported");
        }
        std::fs::remove_dir_all(dir.join("m0/member")).unwrap();
        let _running = start(dir, &plain);
        assert_eq!(count_keys(&hosts, 0).await.1, 3, "etcd's files are no longer needed");
    });
}

#[test]
#[ignore = "slow"]
fn an_import_passes_liveness_probes_and_leaves_no_guard_until_it_has_ended() {
    let hosts = Hosts::in_dir(sources(), "");
    let (dir, metrics) = (hosts.root(), port());
    etcd_directory(&dir.join("snapshot"), &dir.join("m0"));
    let mut command = hosts.keelson(&listening(&hosts, 0));
    command.arg(format!("--listen-metrics-urls=http://127.0.0.1:{metrics}"));
    let disk = SlowSyncs::new(Duration::from_secs(3_600));
    let (_running, lines) = Running::begin(disk.apply(command.env("ETCD_IMPORT_ETCD_DATA", "true")));
    block_on(async {
        crate::common::until(async || dir.join("m0/keelson-store").exists()).await;
        for (port, path, want) in [
            (metrics, "/livez", 200),
            (metrics, "/readyz", 503),
            (hosts.address(0).port(), "/livez", 200),
            (hosts.peer_address(0).port(), "/", 503),
        ] {
            assert_eq!(soon(page(local(port), "GET", path)).await.status, want, "{path}");
        }
        assert!(!dir.join("m0/proxy").exists(), "etcd may still return");
        disk.set_delay(Duration::ZERO);
        lines.find(READY);
        assert_eq!(count_keys(&hosts, 0).await.1, 2);
        assert!(dir.join("m0/proxy").is_file() && !dir.join("m0/keelson-store/proxy").exists());
    });
}

#[test]
#[ignore = "slow"]
fn a_served_directory_has_a_guard_against_etcd_that_blocks_no_restore() {
    let hosts = Hosts::in_dir(sources(), "");
    let dir = hosts.root();
    let guard = dir.join("m0/proxy");
    // The second start finds the guard as a full disk leaves it, and the third finds none, as after an upgrade.
    for round in 0..3 {
        start(dir, &listening(&hosts, 0)).end("TERM");
        assert!(std::fs::read_to_string(&guard).unwrap().contains("keeps etcd from starting"));
        assert!(!dir.join("m0/member").exists(), "kubeadm's rollback would overwrite the store");
        if round == 0 { std::fs::write(&guard, "") } else { std::fs::remove_file(&guard) }.unwrap();
    }
    for (command, flag, keys) in
        [("restore --from backup --data-dir m0", "", 1), ("", "--import-etcd-data", 2)]
    {
        std::fs::remove_dir_all(dir.join("m0")).unwrap();
        std::fs::create_dir(dir.join("m0")).unwrap();
        std::fs::write(&guard, "left by a wipe").unwrap();
        if command.is_empty() {
            etcd_directory(&dir.join("snapshot"), &dir.join("m0"));
        } else {
            run(dir, command).unwrap();
        }
        let _running = start(dir, &format!("{} {flag}", listening(&hosts, 0)));
        block_on(async { assert_eq!(count_keys(&hosts, 0).await.1, keys) });
    }
}

#[test]
fn etcds_default_directory_is_imported_and_used_from_then_on() {
    let hosts = Hosts::in_dir(sources(), "");
    let dir = hosts.root();
    etcd_directory(&dir.join("snapshot"), &dir.join("m0.etcd"));
    for flag in ["--import-etcd-data", ""] {
        let _running = start(dir, &listening(&hosts, 0).replace("--data-dir=m0", flag));
        block_on(async { assert_eq!(count_keys(&hosts, 0).await.1, 2, "{flag}") });
    }
    assert!(!dir.join("m0.keelson").exists());
}

#[test]
fn etcds_wal_is_imported_from_its_own_directory() {
    let hosts = Hosts::in_dir(sources(), "");
    let dir = hosts.root();
    etcd_directory(&dir.join("snapshot"), &dir.join("m0"));
    std::fs::rename(dir.join("m0/member/wal"), dir.join("fast")).unwrap();
    let importing = format!("{} --import-etcd-data", listening(&hosts, 0));
    rejects(dir, &importing, "set --wal-dir");
    let _running = start(dir, &format!("{importing} --wal-dir=fast"));
    block_on(async { assert_eq!(count_keys(&hosts, 0).await.1, 2) });
}

#[test]
fn the_import_command_creates_raft_groups() {
    let hosts = Hosts::in_dir(sources(), "");
    let dir = hosts.root();
    etcd_directory(&dir.join("snapshot"), &dir.join("etcd"));
    for (n, source) in [(0, "snapshot"), (1, "etcd")] {
        let flags = format!("{} --raft-groups=3 --raft-boundaries=m,p", listening(&hosts, n));
        run(dir, &format!("import --from {source} {flags}")).unwrap();
        let _running = start(dir, &flags);
        run(dir, &format!("ranges move m --to 2 --endpoints {}", hosts.address(n))).unwrap();
    }
}

#[test]
fn a_launchers_files_survive_founding_and_joining() {
    let hosts = Hosts::new("");
    let dir = hosts.root();
    for name in ["m0", "m1"] {
        std::fs::create_dir_all(dir.join(name).join("lost+found")).unwrap();
        std::fs::write(dir.join(name).join("new_member_envs"), "kept").unwrap();
    }
    block_on(async {
        let _founder = start(dir, &hosts.flags(0, 1, ""));
        soon(put(&hosts.connect(0).await, "key", "v".repeat(500))).await;
        hosts.connect(0).await.add_member(&hosts.peer_url(1), false).await.unwrap();
        let _joiner = start(dir, &hosts.flags(1, 2, "--initial-cluster-state=existing"));
        assert_eq!(count_keys(&hosts, 1).await.1, 1);
    });
    for name in ["m0", "m1"] {
        assert_eq!(std::fs::read_to_string(dir.join(name).join("new_member_envs")).unwrap(), "kept");
    }
}
