//! `--auto-join` with real processes: founding, scaling up, lost data directories and recovery.

use std::collections::BTreeMap;
use std::time::Duration;

use server_base::protocol::pb::etcdserverpb::{MemberAddRequest, MemberRemoveRequest};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::common::auth::{authenticate, enable_auth, with_token};
use crate::common::authority::Authority;
use crate::common::hosts::Hosts;
use crate::common::kv::{put, range, try_put};
use crate::common::program::{Lines, READY, Running, keelson, port};
use crate::common::scrape::Scrape;
use crate::common::{soon, until};
use crate::peer_tls::peer_files;

/// With `--raft-groups=3` and these boundaries, one key for each group.
const KEYS: [&str; 3] = ["a", "k", "u"];

type Process = (Running, Lines);

/// Up to six members, named m0 to m5.
struct Cluster {
    hosts: Hosts,
    metrics_ports: [u16; 6],
    /// How many members `--initial-cluster` lists.
    listed: usize,
}

impl Cluster {
    fn new(flags: &str) -> Cluster {
        let hosts = Hosts::new(&format!("--auto-join --bcrypt-cost=4 --log-segment-bytes=1MiB {flags}"));
        Cluster { hosts, metrics_ports: [(); 6].map(|()| port()), listed: 3 }
    }

    fn with_peer_tls(mut self) -> Cluster {
        let authority = Authority::new("peers");
        std::fs::write(self.hosts.root().join("ca.crt"), &authority.pem).expect("written");
        let tls = peer_files(&self.hosts, "peer", &authority.issue("peer", "127.0.0.1", |_| {}));
        self.hosts.shared_flags += &format!(" {tls}");
        self.hosts.peer_scheme = "https";
        self
    }

    fn start(&self, n: usize, more: &str) -> Process {
        let more = format!("--listen-metrics-urls=http://127.0.0.1:{} {more}", self.metrics_ports[n]);
        self.hosts.begin(n, self.listed, &more)
    }

    /// Kills member `n` and deletes its data.
    fn lose(&self, n: usize, process: Process) {
        drop(process);
        std::fs::remove_dir_all(self.hosts.dir(n)).expect("removed");
    }

    /// The status of a probe; `None` before the port is open, or if the connection is closed as the store
    /// takes the port over.
    async fn probe(&self, n: usize, path: &str) -> Option<u16> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.metrics_ports[n])).await.ok()?;
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.ok()?;
        response.split(' ').nth(1)?.parse().ok()
    }

    /// Waits until member `n` votes in every group.
    async fn until_ready(&self, n: usize) {
        let ready = async {
            while self.probe(n, "/readyz").await != Some(200) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(90), ready)
            .await
            .unwrap_or_else(|_| panic!("m{n} is not ready"));
    }

    /// Waits for all listed members; returns their ids by name.
    async fn until_complete(&self) -> BTreeMap<String, u64> {
        for n in 0..self.listed {
            self.until_ready(n).await;
        }
        let members = self.hosts.connect(0).await.members().await;
        assert_eq!(
            members.iter().map(|member| member.is_learner).collect::<Vec<_>>(),
            vec![false; self.listed]
        );
        members.into_iter().map(|member| (member.name, member.id)).collect()
    }

    async fn write(&self, n: usize) {
        let connection = self.hosts.connect(n).await;
        for key in KEYS {
            soon(put(&connection, key, "")).await;
        }
    }

    async fn count(&self, n: usize) -> Result<i64, tonic::Status> {
        Ok(soon(self.hosts.connect(n).await.kv().range(range("a", "z"))).await?.into_inner().count)
    }

    async fn assert_all_have_the_keys(&self) {
        for n in 0..self.listed {
            assert_eq!(self.count(n).await.expect("read"), 3, "m{n}");
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lost_member_is_replaced_under_a_new_id_with_tls_groups_and_authentication() {
    let cluster = Cluster::new("--raft-groups=3 --raft-boundaries=h,p").with_peer_tls();
    let [first, _second] = [0, 1].map(|n| cluster.start(n, ""));
    first.1.find("m2 may have data");
    assert_eq!((cluster.probe(0, "/livez").await, cluster.probe(0, "/readyz").await), (Some(200), Some(503)));
    let _third = cluster.start(2, "");
    let before = cluster.until_complete().await;
    cluster.write(1).await;

    cluster.lose(0, first);
    let first = cluster.start(0, "");
    let after = cluster.until_complete().await;
    assert_ne!(before["m0"], after["m0"], "its votes are forgotten");
    assert_eq!((before["m1"], before["m2"]), (after["m1"], after["m2"]));
    cluster.assert_all_have_the_keys().await;

    enable_auth(cluster.hosts.connect(0).await, &[("root", "root")], None).await;
    cluster.lose(0, first);
    let _first = cluster.start(0, "");
    cluster.until_ready(0).await;
    assert_eq!(cluster.count(0).await.expect_err("no user").message(), "etcdserver: user name is empty");
}

#[tokio::test]
#[ignore = "slow"]
async fn no_write_is_accepted_while_only_the_founder_votes() {
    let cluster = Cluster::new("--raft-groups=3 --raft-boundaries=h,p --election-timeout=500");
    let others = [1, 2].map(|n| cluster.start(n, ""));
    // It listens elsewhere than it advertises, so it finds the others empty, but they cannot join it.
    let deaf = format!("--listen-peer-urls={}", cluster.hosts.peer_url(5));
    for start in ["the first start", "a restart"] {
        let founder = cluster.start(0, &deaf);
        founder.1.find(READY);
        assert_eq!(cluster.probe(0, "/readyz").await, Some(503), "{start}");
        let error = try_put(&cluster.hosts.address(0), "a", "").await.expect_err(start);
        assert!(error.message().contains("cluster is forming"), "{start}: {error}");
    }
    let founder = cluster.start(0, "");
    let members = cluster.until_complete().await;
    assert_eq!(cluster.count(0).await.expect("read"), 0);

    // A cluster that has formed may shrink, although its flags still list three.
    for name in ["m2", "m1"] {
        let mut client = cluster.hosts.connect(0).await.cluster();
        until(async || client.member_remove(MemberRemoveRequest { id: members[name] }).await.is_ok()).await;
    }
    drop((others, founder));
    let _founder = cluster.start(0, "");
    cluster.until_ready(0).await;
    cluster.write(0).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn with_authentication_an_unlisted_member_needs_a_certificate_or_consent() {
    for has_certificates in [false, true] {
        let mut cluster = Cluster { listed: 1, ..Cluster::new("") };
        if has_certificates {
            cluster = cluster.with_peer_tls();
        }
        let _first = cluster.start(0, "");
        cluster.until_complete().await;
        enable_auth(cluster.hosts.connect(0).await, &[("root", "root")], None).await;
        // The third is late, which keeps no member of a running cluster from serving.
        cluster.listed = 3;
        let second = cluster.start(1, "");
        if !has_certificates {
            second.1.find("authentication is on");
            assert!(!cluster.hosts.dir(1).join("IDENTITY").exists());
            let connection = cluster.hosts.connect(0).await;
            let token = authenticate(&connection, "root", "root").await.expect("logged in");
            let add = MemberAddRequest { peer_ur_ls: vec![cluster.hosts.peer_url(1)], is_learner: true };
            soon(connection.cluster().member_add(with_token(&*token, add))).await.expect("added");
        }
        cluster.until_ready(1).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn new_members_wait_for_the_only_one_that_has_data() {
    let mut cluster = Cluster { listed: 1, ..Cluster::new("--max-learners=0") };
    let first = cluster.start(0, "");
    cluster.until_complete().await;
    cluster.write(0).await;
    first.0.end("TERM");

    cluster.listed = 3;
    let others = [1, 2].map(|n| cluster.start(n, ""));
    others.iter().for_each(|(_, lines)| drop(lines.find("m0 may have data")));
    cluster.listed = 1;
    let first = cluster.start(0, "--auto-join=false");
    others.iter().for_each(|(_, lines)| drop(lines.find("runs without --auto-join")));
    first.0.end("TERM");
    let first = cluster.start(0, "--initial-cluster-token=other");
    others.iter().for_each(|(_, lines)| drop(lines.find("a different --initial-cluster-token")));
    first.0.end("TERM");

    let _first = cluster.start(0, "");
    cluster.listed = 3;
    cluster.until_complete().await;
    cluster.assert_all_have_the_keys().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn after_two_losses_only_the_named_survivor_founds() {
    let cluster = Cluster::new("");
    let [first, second, survivor] = [0, 1, 2].map(|n| cluster.start(n, ""));
    cluster.until_complete().await;
    cluster.write(2).await;
    drop(survivor);
    cluster.lose(0, first);
    cluster.lose(1, second);

    let empty = [0, 1].map(|n| cluster.start(n, "--auto-join-recover=m2"));
    empty.iter().for_each(|(_, lines)| drop(lines.find("m2 may have data")));
    let survivor = cluster.start(2, "");
    empty.iter().for_each(|(_, lines)| drop(lines.find("the cluster has no quorum")));
    drop(survivor);

    let survivor = cluster.start(2, "--auto-join-recover=m2");
    survivor.1.find("recovered the cluster");
    let recovered = cluster.until_complete().await;
    cluster.assert_all_have_the_keys().await;

    survivor.0.end("TERM");
    let survivor = cluster.start(2, "--auto-join-recover=m2");
    survivor.1.find("--auto-join-recover is ignored");
    assert_eq!(cluster.until_complete().await, recovered, "a flag that was left on splits nothing");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_second_process_with_the_same_flags_does_not_replace_a_running_member() {
    let cluster = Cluster { listed: 2, ..Cluster::new("") };
    let _members = [0, 1].map(|n| cluster.start(n, ""));
    let before = cluster.until_complete().await;
    let elsewhere = format!(
        "--data-dir={} --listen-peer-urls=http://127.0.0.1:{} --listen-client-urls=http://127.0.0.1:{} \
         --listen-metrics-urls=http://127.0.0.1:{}",
        cluster.hosts.dir(2).display(),
        port(),
        port(),
        port()
    );
    let twin = cluster.start(1, &elsewhere);
    twin.1.find("another process responds");
    assert_eq!(cluster.until_complete().await, before);
}

#[test]
fn data_without_an_identity_is_not_reported_as_empty() {
    let cluster = Cluster { listed: 1, ..Cluster::new("") };
    let member = cluster.start(0, "");
    member.1.find(READY);
    member.0.end("TERM");
    std::fs::remove_file(cluster.hosts.dir(0).join("IDENTITY")).expect("removed");
    Cluster { listed: 3, ..cluster }.start(0, "").1.find("has data but no IDENTITY");
}

#[tokio::test]
#[ignore = "slow"]
async fn two_sets_are_founded_and_lost_members_rejoin_their_own() {
    let cluster = Cluster { listed: 6, ..Cluster::new("--replication-factor=3") };
    let [_m0, m1, _m2, m3, _m4, _m5] = [0, 1, 2, 3, 4, 5].map(|n| cluster.start(n, ""));
    let before = cluster.until_complete().await;
    cluster.write(4).await;
    let mut move_keys = keelson(&[]);
    move_keys
        .args(["ranges", "move", "a", "--to=2", "--wait"])
        .arg(format!("--endpoints={}", cluster.hosts.address(0)));
    // The move fails until the second set has its group.
    until(async || move_keys.output().expect("it runs").status.success()).await;

    cluster.lose(1, m1);
    cluster.lose(3, m3);
    let _replacements = [3, 1].map(|n| cluster.start(n, ""));
    let after = cluster.until_complete().await;
    for n in 0..6 {
        let name = format!("m{n}");
        assert_eq!(before[&name] != after[&name], [1, 3].contains(&n), "whether {name} is new");
        let metrics = Scrape::of(cluster.hosts.address(n)).await;
        assert_eq!(metrics.value("keelson_set_id"), f64::from(n >= 3), "{name}");
    }
    cluster.assert_all_have_the_keys().await;
}
