//! Starts without `--import-etcd-data` on etcd's data: a directory that `etcdutl` has just restored is imported, and
//! any other is rejected with the remedy.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::process::Command;

use crate::common::block_on;
use crate::common::bolt::etcd_database;
use crate::common::hosts::Hosts;
use crate::common::program::READY;
use crate::common::wal::WalFile;
use crate::restore::{etcd_directory, sources, write_etcd_files};

const TAKING_OVER: &str = "Keelson is taking over";

/// Writes the directory `name` as `etcdutl snapshot restore` does for member `n` of the first `members`. Its key
/// `old` has 500 times `letter`. Returns the WAL.
fn restore(hosts: &Hosts, name: &str, (n, members): (u8, u8), letter: u8) -> WalFile {
    let (mut database, ..) = etcd_database(&std::fs::read(hosts.root().join("snapshot")).unwrap());
    let find = |database: &[u8], text: &[u8]| database.windows(text.len()).position(|it| it == text).unwrap();
    let (index, value) = (find(&database, b"consistent_index") + 16, find(&database, &[b'v'; 500]));
    database[index..index + 8].copy_from_slice(&u64::from(members).to_be_bytes());
    database[value..value + 500].fill(letter);
    let mut wal = WalFile::after(0);
    wal.record(1, Some(vec![0x08, n + 1, 0x10, 0x80, 0x80, 0x80, 0x80, 0x70]));
    for id in 1..=members {
        let (url, name) = (hosts.peer_url((id - 1).into()), id - 1);
        let context = format!(r#"{{"id":{id},"peerURLs":["{url}"],"name":"m{name}"}}"#);
        let change =
            [&[0x10, 0, 0x18, id, 0x22, u8::try_from(context.len()).unwrap()], context.as_bytes()].concat();
        wal.entry_of(1, 1, id.into(), &change);
    }
    wal.state(1, members.into());
    write_etcd_files(&hosts.root().join(name), database, &wal);
    wal
}

fn error_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(!output.status.success());
    String::from_utf8(output.stderr).unwrap().lines().last().unwrap().to_owned()
}

fn without_data_dir(hosts: &Hosts) -> Command {
    hosts.keelson(&hosts.flags(0, 1, "").replace("--data-dir=m0", ""))
}

#[test]
fn the_default_directory_is_imported_without_a_flag() {
    let mut hosts = Hosts::in_dir(sources(), "");
    restore(&hosts, "m0.etcd", (0, 1), b'a');
    let error = error_of(without_data_dir(&hosts).arg("--import-etcd-data=false"));
    assert!(error.contains("m0.etcd is an etcd data directory"), "{error}");
    for is_first in [true, false] {
        hosts.spawn_command(0, &mut without_data_dir(&hosts));
        hosts.logs(0, if is_first { TAKING_OVER } else { READY });
        block_on(async {
            hosts.put(0, "new", "yes").await;
            assert_eq!(hosts.get(0, "old").await, Some("a".repeat(500)));
        });
        hosts.stop(0);
    }
    assert!(!hosts.root().join("m0.keelson").exists());
}

#[test]
fn a_directory_on_which_etcd_has_run_is_rejected_with_the_setting_that_the_start_reads() {
    let hosts = Hosts::in_dir(sources(), "");
    let dir = hosts.root();
    etcd_directory(&dir.join("snapshot"), &dir.join("m0.etcd"));
    // A leader's first entry, which the database has not applied.
    let mut wal = restore(&hosts, "elected", (0, 1), b'a');
    wal.entry(2, 2, b"");
    write_etcd_files(&dir.join("elected"), std::fs::read(dir.join("elected/member/snap/db")).unwrap(), &wal);

    let (client, peer) = (hosts.client_url(0), hosts.peer_url(0));
    let listeners =
        format!("listen-client-urls: {client}\nadvertise-client-urls: {client}\nlisten-peer-urls: {peer}");
    std::fs::write(dir.join("etcd.yml"), format!("name: m0\n{listeners}")).unwrap();
    let variable = |name, value| {
        let mut command = without_data_dir(&hosts);
        command.env(name, value);
        command
    };
    for (mut command, want) in [
        (
            without_data_dir(&hosts),
            "m0.etcd is an etcd data directory: start the server with --import-etcd-data to",
        ),
        (variable("ETCD_DATA_DIR", "elected"), "with ETCD_IMPORT_ETCD_DATA=true to"),
        (variable("KEELSON_IMPORT_ETCD_DATA", "false"), "with KEELSON_IMPORT_ETCD_DATA=true to"),
        (
            hosts.keelson("--config-file=etcd.yml"),
            "with `import-etcd-data: true` in the configuration file to",
        ),
    ] {
        let error = error_of(&mut command);
        assert!(error.contains(want), "{error}");
    }
    assert!(
        ["m0.keelson", "m0.etcd/keelson-store", "elected/keelson-store"]
            .iter()
            .all(|it| !dir.join(it).exists())
    );
}

#[test]
#[ignore = "slow"]
fn a_member_with_another_snapshot_or_in_a_live_cluster_takes_no_part() {
    let mut hosts = Hosts::in_dir(sources(), "");
    for (n, letter) in (0..).zip(*b"aab") {
        restore(&hosts, &format!("m{n}"), (n, 3), letter);
        hosts.spawn(n.into(), 3, "");
    }
    hosts.until_serving(&[0, 1]);
    hosts.logs(2, "bootstrapped from different data");
    block_on(async {
        hosts.put(0, "acknowledged", "yes").await;
        assert_eq!(hosts.get(1, "old").await, Some("a".repeat(500)));

        // With the right snapshot, it is one more founder.
        hosts.lose(2);
        restore(&hosts, "m2", (2, 3), b'a');
        hosts.start(2, 3, "");
        hosts.put(2, "later", "yes").await;

        // Restored once more, it would forget its votes and its log.
        hosts.lose(2);
        restore(&hosts, "m2", (2, 3), b'a');
        hosts.spawn(2, 3, "");
        assert_eq!(hosts.exit_code(2), Some(1));
        for key in ["acknowledged", "later"] {
            assert_eq!(hosts.get(1, key).await.as_deref(), Some("yes"));
        }
    });
}
