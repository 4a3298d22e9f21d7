//! `--import-etcd-data` on members whose etcd logs differ.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::path::PathBuf;

use prost::Message as _;
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::protocol::pb::keelsonpb::GroupListRequest;

use crate::common::authority::Authority;
use crate::common::bolt::etcd_database;
use crate::common::clients::keelsonpb::groups_client::GroupsClient;
use crate::common::hosts::Hosts;
use crate::common::kv::{put, range};
use crate::common::program::{Lines, READY, Running, succeeds};
use crate::common::wal::WalFile;
use crate::common::{block_on, soon, until};
use crate::restore::{sources, write_etcd_files};

const VOTED: &str = "voted for the newest etcd log";
const GROUPS: &str = "--raft-groups=3 --raft-boundaries=b,c";

/// The directories of stopped etcd members, whose IDs count from 1.
struct Etcd {
    hosts: Hosts,
    members: usize,
    voters: u8,
    /// What was written to each of etcd's files.
    files: Vec<(PathBuf, Vec<u8>)>,
}

impl Etcd {
    /// One member for each log, of which the first `voters` vote.
    fn new(voters: u8, logs: &[&str]) -> Etcd {
        Etcd::with_scheme("http", voters, logs)
    }

    fn with_scheme(scheme: &'static str, voters: u8, logs: &[&str]) -> Etcd {
        let mut hosts = Hosts::in_dir(sources(), "--import-etcd-data");
        hosts.peer_scheme = scheme;
        let mut etcd = Etcd { hosts, members: logs.len(), voters, files: Vec::new() };
        (1..).zip(logs).for_each(|(id, log)| etcd.write(id, log));
        etcd
    }

    /// Writes a WAL that replaces the database's member with these. In `log`, a letter is a put of that key,
    /// `+` starts a term, and `|` is the commit index.
    fn write(&mut self, id: u8, log: &str) {
        let (database, mut index, mut term) =
            etcd_database(&std::fs::read(self.hosts.root().join("snapshot")).unwrap());
        let mut wal = WalFile::after(0);
        wal.record(1, Some(vec![0x08, id, 0x10, 0x80, 0x80, 0x80, 0x80, 0x70]));
        let additions = (1..).take(self.members).map(|id: u8| {
            let context = format!(r#"{{"peerURLs":["{}"]}}"#, self.hosts.peer_url(id.into()));
            let kind = if id <= self.voters { 0 } else { 3 };
            [&[0x10, kind, 0x18, id, 0x22, u8::try_from(context.len()).unwrap()], context.as_bytes()].concat()
        });
        term += 1;
        for change in additions.chain([vec![0x10, 1, 0x18, 0xd2, 0x01]]) {
            index += 1;
            wal.entry_of(1, term, index, &change);
        }
        for step in log.bytes() {
            match step {
                b'+' => term += 1,
                b'|' => _ = wal.state(term, index),
                key => {
                    index += 1;
                    let put = pb::PutRequest { key: vec![key].into(), ..Default::default() };
                    wal.entry(term, index, &[vec![0x22], put.encode_length_delimited_to_vec()].concat());
                }
            }
        }
        let files = write_etcd_files(&self.hosts.root().join(format!("m{id}")), database, &wal);
        self.files.extend(files.map(|file| (file.clone(), std::fs::read(file).unwrap())));
    }

    fn store(&self, id: u8) -> PathBuf {
        self.hosts.root().join(format!("m{id}/keelson-store"))
    }

    fn start(&self, id: u8) -> (Running, Lines) {
        self.hosts.begin(id.into(), 0, "")
    }

    /// Checks that a member comes to serve exactly these keys from the WAL.
    fn serves(&self, id: u8, (_, lines): &(Running, Lines), want: &str) {
        lines.find(READY);
        block_on(async {
            let request = pb::RangeRequest { serializable: id > self.voters, ..range("a", "o") };
            let response =
                soon(self.hosts.connect(id.into()).await.kv().range(request)).await.unwrap().into_inner();
            let keys: String = response.kvs.iter().map(|pair| char::from(pair.key[0])).collect();
            assert_eq!((response.header.unwrap().member_id, &keys[..]), (id.into(), want));
        });
    }

    /// Writes `a`, `b` and `c`, and checks that they are in the three groups of [`GROUPS`]. The last also has
    /// the database's key.
    fn writes_to_three_groups(&self, id: u8) {
        block_on(async {
            let connection = self.hosts.connect(id.into()).await;
            for key in ["a", "b", "c"] {
                soon(put(&connection, key, "v".repeat(500))).await;
            }
            let list = soon(GroupsClient::new(connection).group_list(GroupListRequest {})).await.unwrap();
            assert_eq!(Vec::from_iter(list.get_ref().groups.iter().map(|group| group.keys)), [1, 1, 2]);
        });
    }

    /// Lets member 1 vote for member 2, and leaves both as if they had crashed during its import.
    fn interrupt(&self) {
        let (first, second) = (self.start(1), self.start(2));
        first.1.find(VOTED);
        second.1.find("importing etcd's data");
        drop((first, second));
        (1..=2).for_each(|id| self.keep_only_vote(id));
    }

    /// Leaves the member's store as a crash in the middle of an import would.
    fn keep_only_vote(&self, id: u8) {
        let (store, vote) = (self.store(id), std::fs::read(self.store(id).join("ETCD-VOTE")).unwrap());
        std::fs::remove_dir_all(&store).unwrap();
        std::fs::create_dir(&store).unwrap();
        for (name, content) in [("ETCD-VOTE", &vote[..]), ("UNFINISHED", b""), ("00000001.seg", b"torn")] {
            std::fs::write(store.join(name), content).unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_newest_log_of_a_majority_is_served_and_a_late_member_does_not_override_it() {
    // Member 5 never starts, and 6 is a learner.
    let etcd = Etcd::new(5, &["a|+bc", "a|klmn", "|a", "a|+bcd", "a|", "a|"]);
    let early = [1, 2, 6].map(|id| (id, etcd.start(id)));
    early[0].1.1.find("a majority of etcd's voters must start");
    let third = etcd.start(3);
    etcd.serves(3, &third, "abc");
    early.iter().for_each(|(id, member)| etcd.serves(*id, member, "abc"));
    block_on(async {
        soon(put(&etcd.hosts.connect(2).await, "e", "v".repeat(500))).await;
        let members = etcd.hosts.connect(1).await.members().await;
        let learners = Vec::from_iter(members.iter().map(|member| member.is_learner));
        assert_eq!(learners, [false, false, false, false, false, true]);
    });
    etcd.serves(4, &etcd.start(4), "abce");
    etcd.serves(4, &etcd.start(4), "abce");
    std::fs::remove_dir_all(etcd.store(4)).unwrap();
    etcd.start(4).1.find("has already been bootstrapped");
    assert!(etcd.files.iter().all(|(file, content)| std::fs::read(file).unwrap() == *content));
}

#[test]
#[ignore = "slow"]
fn a_majority_votes_before_the_request_to_a_silent_peer_times_out() {
    let etcd = Etcd::new(3, &["a|", "a|b", "a|"]);
    let _silent = std::net::TcpListener::bind(etcd.hosts.peer_address(3)).unwrap();
    let second = etcd.start(2);
    second.1.find("a majority of etcd's voters must start");
    let first = etcd.start(1);
    for line in std::iter::repeat_with(|| first.1.find("")).take_while(|line| !line.contains(VOTED)) {
        assert!(!line.contains("member 3: "), "{line}");
    }
    etcd.serves(1, &first, "ab");
}

#[test]
#[ignore = "slow"]
fn the_choice_survives_the_crash_of_every_member() {
    let etcd = Etcd::new(3, &["a|", "a|b", "a|bc"]);
    etcd.interrupt();
    let (third, first) = (etcd.start(3), etcd.start(1));
    first.1.find("this member has voted for member 2");
    third.1.find("no member has the votes of a majority");
    let second = etcd.start(2);
    (1..).zip([&first, &second, &third]).for_each(|(id, member)| etcd.serves(id, member, "ab"));
}

#[test]
#[ignore = "slow"]
fn what_etcd_commits_after_the_choice_is_not_lost() {
    let mut etcd = Etcd::new(3, &["a|", "a|b", "a|"]);
    etcd.interrupt();
    etcd.write(1, "a+c|");
    etcd.write(3, "a|+c");
    let second = etcd.start(2);
    etcd.start(1).1.find("etcd's log has changed since this member voted");
    etcd.start(3).1.find("this member's log is newer than the chosen one");
    std::fs::remove_dir_all(etcd.store(1)).unwrap();
    etcd.start(1).1.find("etcd ran again after its log was imported");
    drop(second);
    (1..=3).for_each(|id| std::fs::remove_dir_all(etcd.store(id)).unwrap());
    let members = [2, 3].map(|id| etcd.start(id));
    etcd.serves(2, &members[0], "ac");
}

#[test]
#[ignore = "slow"]
fn a_peer_that_has_imported_its_own_data_is_named_and_not_followed() {
    let etcd = Etcd::new(3, &["a|b", "a|bc", "a|"]);
    let forced = etcd.hosts.begin(1, 0, "--force-new-cluster");
    etcd.serves(1, &forced, "ab");
    let (_waiting, lines) = etcd.start(2);
    lines.find("it does not vote");
    lines.find("a majority of etcd's voters must start");
    assert!(!etcd.store(2).join("ETCD-VOTE").exists());
}

#[test]
#[ignore = "slow"]
fn members_vote_over_mutual_tls() {
    let (etcd, ca) = (Etcd::with_scheme("https", 2, &["a|b", "a|"]), Authority::new("ca"));
    std::fs::write(etcd.hosts.root().join("ca.crt"), &ca.pem).unwrap();
    ca.issue("peer", "127.0.0.1", |_| {}).write(etcd.hosts.root(), "peer");
    let flags = "--peer-client-cert-auth --peer-trusted-ca-file=ca.crt --peer-cert-file=peer.crt --peer-key-file=peer.key";
    let members = [1, 2].map(|id| etcd.hosts.begin(id, 0, flags));
    etcd.serves(2, &members[1], "ab");
}

#[test]
#[ignore = "slow"]
fn a_defragmentation_reports_etcds_files_until_they_are_deleted() {
    let etcd = Etcd::new(1, &["a|"]);
    let (_running, lines) = etcd.start(1);
    lines.find(READY);
    let erase = || {
        block_on(async {
            let connection = etcd.hosts.connect(1).await;
            let revision = soon(put(&connection, "a", "")).await;
            soon(connection.kv().compact(pb::CompactionRequest { revision, physical: false })).await.unwrap();
            connection.defragment().await;
        });
        lines.find("compacted values")
    };
    for _ in 0..2 {
        let line = erase();
        assert!(line.contains("etcd's files are still in the data directory"), "{line}");
    }
    std::fs::remove_dir_all(etcd.store(1).with_file_name("member")).unwrap();
    let line = erase();
    assert!(line.contains("erased all"), "{line}");
}

#[test]
#[ignore = "slow"]
fn a_single_member_imports_into_raft_groups() {
    for (etcd, more) in [(Etcd::new(1, &["ab|"]), ""), (Etcd::new(3, &["ab|"; 3]), "--force-new-cluster")] {
        for (more, keys) in [(more, "ab"), ("", "abc")] {
            let member = etcd.hosts.begin(1, 0, &format!("{GROUPS} {more}"));
            etcd.serves(1, &member, keys);
            etcd.writes_to_three_groups(1);
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_cluster_switches_into_raft_groups_without_its_learner_and_a_late_voter() {
    let etcd = Etcd::new(3, &["a|", "a|b", "a|", "a|"]);
    let [first, second] = [1, 2].map(|id| etcd.hosts.begin(id, 0, GROUPS));
    etcd.serves(1, &first, "ab");
    etcd.writes_to_three_groups(1);
    let [third, learner] = [3, 4].map(|id| etcd.hosts.begin(id, 0, GROUPS));
    etcd.serves(3, &third, "abc");
    etcd.serves(4, &learner, "abc");
    second.0.end("TERM");
    etcd.writes_to_three_groups(3);
    block_on(async {
        let revision = soon(put(&etcd.hosts.connect(3).await, "b", "v".repeat(500))).await;
        let learner = etcd.hosts.connect(4).await;
        until(async || learner.status().await.header.unwrap().revision == revision).await;
    });
}

#[test]
#[ignore = "slow"]
fn members_with_different_raft_groups_neither_vote_nor_copy() {
    let etcd = Etcd::new(3, &["a|", "a|b", "a|"]);
    let waits = |flags| {
        let (_running, lines) = etcd.hosts.begin(3, 0, flags);
        lines.find("has other --raft-groups or --raft-boundaries");
        assert!(["ETCD-VOTE", "IDENTITY"].iter().all(|file| !etcd.store(3).join(file).exists()), "{flags}");
    };
    let first = etcd.hosts.begin(1, 0, GROUPS);
    ["", "--raft-groups=3", "--raft-groups=2 --raft-boundaries=b,c"].into_iter().for_each(waits);
    let _second = etcd.hosts.begin(2, 0, GROUPS);
    etcd.serves(1, &first, "ab");
    waits("");
    etcd.serves(3, &etcd.hosts.begin(3, 0, GROUPS), "ab");
}

#[test]
fn a_completed_import_keeps_its_raft_groups() {
    let etcd = Etcd::new(1, &["a|"]);
    etcd.serves(1, &etcd.start(1), "a");
    etcd.hosts.begin(1, 0, GROUPS).1.find("remove the flag, and use `keelson groups`");
    etcd.serves(1, &etcd.start(1), "a");
}

#[test]
fn replica_sets_are_rejected_before_anything_is_written() {
    for (voters, want) in [(6, "only a snapshot file"), (1, "not a multiple of the replication factor")] {
        let etcd = Etcd::new(voters, &vec!["a|"; voters.into()]);
        etcd.hosts.begin(1, 0, "--replication-factor=3").1.find(want);
        assert!(!etcd.store(1).exists());
    }
}

#[test]
fn the_store_from_before_a_recovery_starts_again_beside_etcds_files() {
    let etcd = Etcd::new(1, &["a|"]);
    let member = etcd.start(1);
    etcd.serves(1, &member, "a");
    block_on(async { _ = soon(put(&etcd.hosts.connect(1).await, "b", "v".repeat(500))).await });
    drop(member);
    let run = |words: &str| succeeds(&mut etcd.hosts.keelson(words));
    run("recover --data-dir m1");
    run("recover --data-dir m1 --undo");
    etcd.serves(1, &etcd.start(1), "ab");

    run("recover --data-dir m1");
    let recovered = etcd.hosts.root().join("recovered");
    std::fs::rename(etcd.store(1), &recovered).unwrap();
    std::fs::rename(recovered.join("before-recovery-1"), etcd.store(1)).unwrap();
    etcd.serves(1, &etcd.start(1), "ab");
}
