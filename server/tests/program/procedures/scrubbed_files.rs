//! The scrub reads every file that a start needs, however the directory came about. The kernel reports both.

use std::collections::BTreeSet;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

use super::{FORCE, SHARED_FLAGS};
use crate::common::hosts::Hosts;
use crate::common::program::READY;
use crate::common::{block_on, eventually};
use crate::corruption::cluster::Fault;
use crate::restore::{etcd_directory, sources};

/// Records the reads in one directory.
struct Reads(OwnedFd);

impl Reads {
    fn watch(dir: &Path) -> Reads {
        let events = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).unwrap();
        inotify::add_watch(&events, dir, WatchFlags::ACCESS).unwrap();
        Reads(events)
    }

    fn files(&self) -> BTreeSet<String> {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let (mut reader, mut names) = (inotify::Reader::new(&self.0, &mut buffer), BTreeSet::new());
        while let Ok(event) = reader.next() {
            names.extend(event.file_name().map(|name| name.to_string_lossy().into_owned()));
        }
        names
    }
}

/// Asserts that the scrub reads every file that member `n` needs in order to start. The member must be
/// stopped, with its store in `dir`. Returns the files that its start reads.
fn assert_scrubbed(hosts: &mut Hosts, n: usize, dir: &Path, origin: &str) -> BTreeSet<String> {
    let start = Reads::watch(dir);
    hosts.start(n, n + 1, "--scrub-interval=0s");
    let needed = start.files();
    hosts.stop(n);
    assert!(needed.contains("IDENTITY") && needed.contains("CURRENT"), "{origin}: {needed:?}");

    hosts.spawn(n, n + 1, "--scrub-interval=50ms");
    hosts.logs(n, READY);
    let (scrub, mut unread) = (Reads::watch(dir), needed.clone());
    // The log may have lines of earlier rounds.
    for _ in 0..4 {
        hosts.logs(n, "scrub completed");
        let read = scrub.files();
        unread.retain(|name| !read.contains(name) && dir.join(name).exists());
        if unread.is_empty() {
            break;
        }
    }
    hosts.stop(n);
    // A start also looks at files that it does not need, such as spare segments. Their corruption must change
    // nothing.
    if !unread.is_empty() {
        unread.iter().for_each(|name| Fault::ZeroedPage.inject(&(dir.join(name), 0)));
        hosts.start(n, n + 1, "--scrub-interval=0s");
        let log = hosts.stop(n);
        let is_noticed =
            log.contains("corrupt") || log.contains("mismatch") || log.contains(r#""level":"error""#);
        assert!(!is_noticed, "{origin}: a start needs one of {unread:?}, which the scrub skips: {log}");
    }
    needed
}

#[test]
#[ignore = "slow"]
fn members_of_a_new_a_grown_and_a_forced_cluster() {
    let mut hosts = Hosts::new(SHARED_FLAGS).found(1);
    let [first, third] = [0, 2].map(|n| hosts.dir(n));
    block_on(hosts.churn(0));
    hosts.stop(0);
    assert_scrubbed(&mut hosts, 0, &first, "new");

    hosts.start(0, 1, "");
    block_on(async {
        hosts.add(1).await;
        hosts.add(2).await;
    });
    hosts.stop(2);
    assert!(assert_scrubbed(&mut hosts, 2, &third, "joined").contains("COMMITTED"));
    hosts.start(2, 3, "");
    hosts.stop(0);
    assert!(assert_scrubbed(&mut hosts, 0, &first, "grown").contains("PEERS"));
    hosts.start(0, 1, "");
    hosts.stop(2);

    // A promise to a member that stays down.
    hosts.stop(1);
    std::fs::write(third.join("KEEPING"), raft::sealed_json::encode(&[1])).unwrap();
    assert!(assert_scrubbed(&mut hosts, 2, &third, "keeping its store").contains("KEEPING"));

    hosts.stop(0);
    hosts.start(0, 1, FORCE);
    hosts.stop(0);
    assert_scrubbed(&mut hosts, 0, &first, "forced");
}

#[test]
#[ignore = "slow"]
fn directories_that_a_command_or_a_release_has_written() {
    let sources = sources();
    let [backup, snapshot] =
        ["backup", "snapshot"].map(|name| sources.path().join(name).display().to_string());
    let mut old = Hosts::new(SHARED_FLAGS).found(1);
    old.stop(0);
    let stopped = old.dir(0).display().to_string();
    for (command, from) in [("restore", &backup), ("import", &snapshot), ("salvage", &stopped)] {
        let mut hosts = Hosts::new(SHARED_FLAGS);
        assert_eq!(hosts.create(&[command, "--from", from]), Some(0));
        let dir = hosts.dir(0);
        assert_scrubbed(&mut hosts, 0, &dir, command);
    }
    for release in compat::RELEASES {
        let mut hosts = Hosts::new(SHARED_FLAGS);
        compat::archive::unpack(compat::release_file(release, "one-member.tar.gz"), hosts.root());
        let dir = hosts.dir(0);
        std::fs::rename(hosts.dir(1), &dir).unwrap();
        // The first start may convert the directory.
        hosts.start(0, 1, "");
        hosts.stop(0);
        assert_scrubbed(&mut hosts, 0, &dir, release);
    }
}

#[test]
#[ignore = "slow"]
fn a_directory_that_was_switched_in_place() {
    let (sources, mut hosts) = (sources(), Hosts::new(SHARED_FLAGS));
    etcd_directory(&sources.path().join("snapshot"), &hosts.dir(0));
    hosts.start(0, 1, "--import-etcd-data");
    hosts.stop(0);
    let dir = hosts.dir(0).join("keelson-store");
    assert!(assert_scrubbed(&mut hosts, 0, &dir, "switched").contains("ETCD-SOURCE"));

    let record = dir.join("ETCD-SOURCE");
    hosts.start(0, 1, "--scrub-interval=50ms");
    Fault::FlippedBit.inject(&(record.clone(), 3));
    let is_intact =
        async || raft::sealed_json::decode::<serde_json::Value>(&std::fs::read(&record).ok()?).ok();
    block_on(async { drop(eventually("the repair", is_intact).await) });
    hosts.stop(0);
    hosts.start(0, 1, "");
}
