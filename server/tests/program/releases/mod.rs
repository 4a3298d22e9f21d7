//! The current binary on what each release wrote, against what that release served and offered.
//! `scripts/upgrade/fixtures.py` made the files in `simtest/compat/releases`.

#![allow(clippy::disallowed_methods, reason = "the real binary, seen from outside")]
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod data_dirs;
mod first_start;
mod format10;
mod format3;
mod format4;
mod format8;
mod record;
mod surface;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use crate::backups::expect;
use crate::common::local;
use crate::common::program::{Running, keelson, outcome, port};
use compat::release_file;
use record::Client;

/// An unpacked archive. Members are m1, m2, ...; their peer URLs are Unix sockets in the directory.
struct Fixture {
    dir: tempfile::TempDir,
    record: Vec<String>,
}

struct Member {
    process: Running,
    address: SocketAddr,
}

impl Fixture {
    fn unpack(release: &str, name: &str) -> Fixture {
        Fixture::unpack_file(&release_file(release, &format!("{name}.tar.gz")))
    }

    fn unpack_file(archive: &Path) -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        compat::archive::unpack(archive, &dir);
        let record = std::fs::read_to_string(dir.path().join("record.txt")).unwrap();
        Fixture { dir, record: record.lines().map(str::to_owned).collect() }
    }

    fn command(&self, words: &str) -> Command {
        let mut command = keelson(&words.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        command.current_dir(&self.dir);
        command
    }

    /// Runs the binary to its end; returns whether it succeeded, and all its output.
    fn run(&self, words: &str) -> (bool, String) {
        outcome(self.command(words).output())
    }

    /// Runs the binary, and checks its outcome as [`expect`] does.
    #[track_caller]
    fn check(&self, words: &str, want: Result<&str, &str>) {
        expect(self.run(words), want);
    }

    /// Starts members without `--initial-cluster`: their directories say who they are.
    fn start<const N: usize>(&self) -> [Member; N] {
        self.start_with("")
    }

    fn start_with<const N: usize>(&self, more_flags: &str) -> [Member; N] {
        self.start_members(std::array::from_fn(|n| n + 1), more_flags)
    }

    fn start_members<const N: usize>(&self, numbers: [usize; N], more_flags: &str) -> [Member; N] {
        let begun = numbers.map(|n| {
            let address = local(port());
            (address, Running::begin(&mut self.command(&format!("{} {more_flags}", flags(n, address)))))
        });
        begun.map(|(address, (process, lines))| {
            lines.find("ready to serve client requests");
            Member { process, address }
        })
    }

    /// Checks the backup, and restores it with its history as the single member m1.
    fn restore(&self) {
        let restore = "restore --from=backup --name=m1 --data-dir=m1 --initial-advertise-peer-urls=unix://m1:2380 \
                       --initial-cluster=m1=unix://m1:2380 --bump-revision=0";
        for words in ["backup --to=backup --check", restore] {
            self.check(words, Ok(""));
        }
    }

    /// Compares the lines of the record that start with none of `skipped` with what `member` serves.
    async fn compare(&self, member: &Member, skipped: &[&str]) -> Client {
        let has_users = self.record.iter().any(|line| line.starts_with("auth "));
        let client = Client::connect(member.address, has_users).await;
        let is_compared = |line: &&String| !skipped.iter().any(|start| line.starts_with(start));
        let served = client.record().await;
        let (mut got, mut want) = (served.iter().filter(is_compared), self.record.iter().filter(is_compared));
        loop {
            let (got, want) = (got.next(), want.next());
            assert_eq!(got, want);
            if want.is_none() {
                return client;
            }
        }
    }

    /// The member serves the record, again after a kill, and then accepts writes and leaves an intact
    /// directory.
    async fn serves_and_continues(&self, skipped: &[&str]) {
        let [member] = self.start();
        self.compare(&member, skipped).await;
        drop(member);
        let [member] = self.start();
        self.compare(&member, skipped).await.write().await;
        member.process.end("TERM");
        let (is_intact, report) = self.run("check m1");
        assert!(is_intact && !report.contains("format 1"), "{report}");
    }
}

fn flags(n: usize, address: SocketAddr) -> String {
    format!(
        "--name=m{n} --data-dir=m{n} --listen-peer-urls=unix://m{n}:2380 --initial-advertise-peer-urls=unix://m{n}:2380 \
         --listen-client-urls=http://{address} --advertise-client-urls=unix://m{n}:2379 --log-segment-bytes=1048576 --enable-pprof"
    )
}

#[tokio::test]
async fn a_member_of_c6e6d92_is_converted_with_all_its_data() {
    for name in ["one-member", "small"] {
        Fixture::unpack("c6e6d92", name).serves_and_continues(&[]).await;
    }
}

#[tokio::test]
async fn a_member_of_the_last_release_opens_with_all_its_data() {
    Fixture::unpack(surface::last_release(), "one-member").serves_and_continues(&[]).await;
}

#[test]
fn check_and_inspect_describe_a_directory_of_c6e6d92() {
    let fixture = Fixture::unpack("c6e6d92", "one-member");
    let keys = fixture.record.iter().filter(|line| line.starts_with("key ")).count();
    for command in ["check", "inspect"] {
        let (is_intact, report) = fixture.run(&format!("{command} m1"));
        assert!(
            is_intact && report.starts_with("format 1") && report.contains(&format!(" {keys} keys")),
            "{report}"
        );
        let json: serde_json::Value =
            serde_json::from_str(&fixture.run(&format!("{command} m1 --json")).1).unwrap();
        let (ids, revisions) =
            (&json["identity"], format!("revision {} compacted={}", json["revision"], json["compacted"]));
        assert_eq!(
            fixture.record[0],
            format!("identity cluster={} member={}", ids["cluster_id"], ids["member_id"])
        );
        assert!(fixture.record.contains(&revisions), "{json}");
    }
}

#[test]
fn a_rejected_start_does_not_convert() {
    let fixture = Fixture::unpack("c6e6d92", "small");
    fixture.check(&format!("{} --raft-groups=3", flags(1, local(port()))), Err("remove the flag"));
    assert!(fixture.run("check m1").1.starts_with("format 1"));
}

#[test]
fn a_corrupt_directory_of_c6e6d92_is_reported_and_left_unchanged() {
    let fixture = Fixture::unpack("c6e6d92", "one-member");
    let files = || fixture.files(&["m1"]);
    let (path, mut bytes) =
        files().into_iter().rfind(|(path, _)| path.extension().is_some_and(|it| it == "tab")).unwrap();
    bytes[30] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let (before, place) = (files(), format!("{} at offset 20", path.file_name().unwrap().display()));
    for words in ["check m1".to_owned(), "inspect m1".to_owned(), flags(1, local(port()))] {
        fixture.check(&words, Err(&place));
        assert!(files() == before, "{words}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_of_1068678_opens_with_all_its_data() {
    Fixture::unpack("1068678", "one-member").serves_and_continues(&[]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn three_members_with_three_groups_of_1068678_open_with_all_their_data() {
    let fixture = Fixture::unpack("1068678", "three-members");
    let [first, second, third] = fixture.start();
    let client = fixture.compare(&first, &[]).await;
    for member in [&second, &third] {
        fixture.compare(member, &["identity "]).await;
    }
    let (_, groups) =
        fixture.run(&format!("groups --json --endpoints={} --user=root:root-password", first.address));
    assert_eq!(groups.lines().count(), 3, "{groups}");
    client.write().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_backup_of_1068678_is_restored_with_all_its_data() {
    let fixture = Fixture::unpack("1068678", "backup");
    fixture.restore();
    // A restore founds a new cluster.
    fixture.serves_and_continues(&["identity "]).await;
}
