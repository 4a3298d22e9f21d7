//! Three members over mutual TLS, and the peers that they reject.

use rcgen::{CertificateParams, date_time_ymd};
use server_base::protocol::pb::etcdserverpb::MemberUpdateRequest;

use crate::common::authority::{Authority, Pair};
use crate::common::hosts::Hosts;
use crate::common::kv::put;
use crate::common::program::{Lines, READY};
use crate::common::{block_on, eventually, page_with, soon};

fn https_hosts() -> Hosts {
    let mut hosts = Hosts::new("");
    hosts.peer_scheme = "https";
    hosts
}

/// Writes `pair` to files. Returns the flags to present it and to trust `ca.crt`.
pub(crate) fn peer_files(hosts: &Hosts, name: &str, pair: &Pair) -> String {
    pair.write(hosts.root(), name);
    let own = format!("--peer-cert-file={name}.crt --peer-key-file={name}.key");
    format!("--peer-client-cert-auth --peer-trusted-ca-file=ca.crt {own}")
}

/// Gives member `n` a new peer URL, through member `via`.
async fn update(hosts: &Hosts, via: usize, n: usize, url: &str) {
    let connection = hosts.connect(via).await;
    let member = connection.members().await.into_iter().find(|member| member.name == format!("m{n}"));
    let update = MemberUpdateRequest { id: member.expect("a member").id, peer_ur_ls: vec![url.into()] };
    soon(connection.cluster().member_update(update)).await.expect("updated");
}

/// Writes at each of `members` and reads it at all of them.
async fn agree(hosts: &Hosts, members: &[usize], value: &'static str) {
    for &writer in members {
        soon(put(&hosts.connect(writer).await, "k", value)).await;
        for &reader in members {
            let got = hosts.connect(reader).await.read("k", "").await;
            assert_eq!(got.kvs[0].value, value, "written at {writer}, read at {reader}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn members_speak_only_to_those_who_belong_to_them() {
    let hosts = https_hosts();
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    std::fs::write(hosts.root().join("ca.crt"), &ours.pem).expect("written");
    let good = |name: &str| ours.issue(name, "127.0.0.1", |_| {});
    let first = hosts.begin(0, 3, &peer_files(&hosts, "m0", &good("m0")));
    let second = hosts.begin(1, 3, &peer_files(&hosts, "m1", &good("m1")));
    for (_, lines) in [&first, &second] {
        lines.find(READY);
    }
    block_on(agree(&hosts, &[0, 1], "two"));

    let expired = |params: &mut CertificateParams| params.not_after = date_time_ymd(2020, 1, 1);
    for (pair, want, why) in [
        (theirs.issue("m2", "127.0.0.1", |_| {}), "x509: certificate signed by unknown authority", "foreign"),
        (ours.issue("m2", "127.0.0.1", expired), "certificate has expired or is not yet valid", "expired"),
        (
            ours.issue("m2", "10.9.8.7", |_| {}),
            "x509: certificate is valid for 10.9.8.7, not 127.0.0.1",
            "moved",
        ),
    ] {
        let (refused, lines) = hosts.begin(2, 3, &peer_files(&hosts, "m2", &pair));
        // The first member's own attempts to connect fail for the same reason, before or after.
        let mut found = std::iter::repeat_with(|| first.1.find(want));
        let line = found.find(|line| !line.contains("failed to reach peer")).expect("it is endless");
        assert!(line.contains("rejected connection on peer endpoint"), "{why}: {line}");
        assert!(line.contains(r#""ip-addresses":"["#), "{why}: {line}");
        lines.find("failed to reach peer");
        drop(refused);
    }

    // Replace the rejected member's certificate while it keeps retrying.
    let pair = theirs.issue("m2", "127.0.0.1", |_| {});
    let (third, lines) = hosts.begin(2, 3, &peer_files(&hosts, "m2", &pair));
    lines.find("failed to reach peer");
    good("m2").write(hosts.root(), "m2");
    lines.find(READY);
    block_on(async {
        agree(&hosts, &[0, 1, 2], "three").await;
        let (client, peer) = (ours.client(Some(&good("curl"))), hosts.peer_address(0).port());
        let stream = client.connect(peer, "http/1.1").await.expect("let in");
        let page = page_with(stream, "GET", "/members", &[("host", "a")]).await;
        assert!(page.text.contains(r#""name":"m2""#), "{page:?}");
        soon(async {
            let stream = ours.client(None).connect(peer, "http/1.1").await;
            // With TLS 1.3, a client learns of its rejection only at its first read.
            if let Ok(mut stream) = stream {
                use tokio::io::AsyncReadExt as _;
                stream.read_u8().await.expect_err("nobody without a certificate");
            }
        })
        .await;
    });
    for (running, _) in [first, second, (third, lines)] {
        running.end("TERM");
    }
}

#[test]
fn members_can_make_their_certificates_themselves() {
    let mut hosts = https_hosts();
    hosts.start_together(&[0, 1, 2], 3, "--peer-auto-tls");
    block_on(agree(&hosts, &[0, 1, 2], "own"));
    assert!(hosts.root().join("m0/fixtures/peer/cert.pem").exists());
}

#[test]
#[ignore = "slow"]
fn a_running_cluster_moves_to_https_one_member_at_a_time() {
    let mut hosts = Hosts::new("");
    let ours = Authority::new("ours");
    std::fs::write(hosts.root().join("ca.crt"), &ours.pem).expect("written");
    let flags = peer_files(&hosts, "member", &ours.issue("member", "127.0.0.1", |_| {}));
    for n in 0..3 {
        let address = hosts.peer_address(n);
        hosts.spawn(n, 3, &format!("{flags} --listen-peer-urls=http://{address},https://{address}"));
    }
    hosts.until_serving(&[0, 1, 2]);
    hosts.peer_scheme = "https";
    for (n, value) in ["one", "two", "three"].into_iter().enumerate() {
        block_on(update(&hosts, (n + 1) % 3, n, &hosts.peer_url(n)));
        hosts.stop(n);
        hosts.start(n, 3, &flags);
        block_on(agree(&hosts, &[0, 1, 2], value));
    }
}

/// The flags of a member without a peer CA file, with a certificate for `host` from `system`.
fn without_ca(hosts: &Hosts, system: &Authority, host: &str) -> String {
    std::fs::write(hosts.root().join("system.crt"), &system.pem).expect("written");
    system.issue(host, host, |_| {}).write(hosts.root(), host);
    format!("--peer-cert-file={host}.crt --peer-key-file={host}.key")
}

fn spawn_with_system_ca(hosts: &mut Hosts, n: usize, listed: usize, flags: &str) {
    let mut command = hosts.command(n, listed, flags);
    hosts.spawn_command(n, command.env("SSL_CERT_FILE", "system.crt"));
}

/// Whether member `n` serves its peer port to a client with the certificate `pair`.
async fn accepts(hosts: &Hosts, n: usize, system: &Authority, pair: Option<&Pair>) -> bool {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let Ok(mut stream) = system.client(pair).connect(hosts.peer_address(n).port(), "http/1.1").await else {
        return false;
    };
    let is_sent = stream.write_all(b"GET /members HTTP/1.1\r\nhost: a\r\n\r\n").await.is_ok();
    is_sent && soon(stream.read_u8()).await.is_ok()
}

#[test]
#[ignore = "slow"]
fn without_a_peer_ca_only_the_hosts_of_other_members_are_accepted() {
    let (mut hosts, system) = (https_hosts(), Authority::new("system"));
    let flags = without_ca(&hosts, &system, "127.0.0.1") + " --strict-reconfig-check=false";
    let own = system.issue("own", "127.0.0.1", |_| {});
    spawn_with_system_ca(&mut hosts, 0, 1, &flags);
    hosts.logs(0, READY);
    block_on(async {
        assert!(!accepts(&hosts, 0, &system, Some(&own)).await, "a lone member");
        hosts.logs(0, "for no other member's host");
        hosts.announce(1).await;
        spawn_with_system_ca(&mut hosts, 1, 2, &format!("{flags} --initial-cluster-state=existing"));
        hosts.logs(1, READY);
        hosts.put(1, "k", "joined").await;
        // Without flags, only the store knows the peers.
        hosts.stop(0);
        spawn_with_system_ca(&mut hosts, 0, 0, &flags);
        hosts.logs(0, READY);
        hosts.put(0, "k", "restarted").await;

        hosts.connect(0).await.add_member("https://127.0.0.9:1", true).await.expect("added");
        assert!(accepts(&hosts, 0, &system, Some(&own)).await);
        for (pair, reason) in [
            (None, "didn't provide a certificate"),
            (Some(system.issue("stranger", "stranger.test", |_| {})), "for no other member's host"),
            (Some(system.issue("far", "127.0.0.9", |_| {})), "127.0.0.1 is no address of"),
            (Some(Authority::new("other").issue("own", "127.0.0.1", |_| {})), "unknown authority"),
        ] {
            assert!(!accepts(&hosts, 0, &system, pair.as_ref()).await, "{reason}");
            hosts.logs(0, reason);
        }
    });
}

#[test]
#[ignore = "slow"]
fn without_a_peer_ca_a_member_learns_of_a_new_host_from_its_peers() {
    let (mut hosts, system) = (https_hosts(), Authority::new("system"));
    let flags = without_ca(&hosts, &system, "127.0.0.1") + " --strict-reconfig-check=false";
    (0..3).for_each(|n| spawn_with_system_ca(&mut hosts, n, 3, &flags));
    hosts.until_serving(&[0, 1, 2]);
    block_on(async {
        hosts.stop(2);
        hosts.put(0, "k", "two").await;
        hosts.connect(0).await.add_member("https://localhost:1", true).await.expect("added");
        // Neither of the two that remain can lead, so the old log stays.
        [0, 1].into_iter().for_each(|n| hosts.kill(n));
        let passive = format!("{flags} --election-timeout=50000");
        spawn_with_system_ca(&mut hosts, 1, 3, &passive);
        hosts.logs(1, READY);
        spawn_with_system_ca(&mut hosts, 2, 3, &passive);
        let new = system.issue("new", "localhost", |_| {});
        eventually("the new host", async || accepts(&hosts, 2, &system, Some(&new)).await.then_some(()))
            .await;
        hosts.logs(2, "for no other member's host");
    });
}

#[test]
#[ignore = "slow"]
fn without_a_peer_ca_the_flags_count_until_a_quorum_is_found() {
    let (mut hosts, system) = (https_hosts(), Authority::new("system"));
    let flags = without_ca(&hosts, &system, "127.0.0.1") + " --strict-reconfig-check=false";
    (0..3).for_each(|n| spawn_with_system_ca(&mut hosts, n, 3, &flags));
    hosts.until_serving(&[0, 1, 2]);
    let (old, new) = (hosts.peer_url(1), hosts.peer_url(1).replace("127.0.0.1", "localhost"));
    block_on(async {
        hosts.stop(2);
        hosts.put(0, "k", "two").await;
        update(&hosts, 0, 1, &new).await;
        hosts.put(1, "k", "moved").await;
        [0, 1].into_iter().for_each(|n| hosts.kill(n));
        let cluster = hosts.initial_cluster(&[0, 1, 2]).replace(&old, &new);
        let moved = without_ca(&hosts, &system, "localhost");
        spawn_with_system_ca(
            &mut hosts,
            1,
            0,
            &format!("{moved} {cluster} --initial-advertise-peer-urls={new}"),
        );
        spawn_with_system_ca(&mut hosts, 2, 0, &format!("{flags} {cluster}"));
        hosts.until_serving(&[1, 2]);
        hosts.put(2, "k", "a quorum").await;

        // Now only the flags have the host.
        update(&hosts, 2, 1, &old).await;
        let former = system.issue("former", "localhost", |_| {});
        eventually("a rejection", async || (!accepts(&hosts, 2, &system, Some(&former)).await).then_some(()))
            .await;
    });
}

#[test]
#[ignore = "slow"]
fn with_the_insecure_flag_any_peer_is_accepted() {
    let (mut hosts, system) = (https_hosts(), Authority::new("system"));
    let flags = without_ca(&hosts, &system, "127.0.0.1") + " --peer-insecure-accept-any";
    (0..2).for_each(|n| spawn_with_system_ca(&mut hosts, n, 3, &flags));
    for n in 0..2 {
        hosts.logs(n, "anyone who can reach the peer port can act as a member");
        hosts.logs(n, READY);
    }
    block_on(async {
        agree(&hosts, &[0, 1], "insecure").await;
        assert!(accepts(&hosts, 0, &system, None).await);
    });
}

#[test]
#[ignore = "slow"]
fn a_start_and_a_rolling_restart_log_no_warning() {
    let (hosts, authority) = (https_hosts(), Authority::new("ours"));
    std::fs::write(hosts.root().join("ca.crt"), &authority.pem).expect("written");
    let mut flags = peer_files(&hosts, "peer", &authority.issue("peer", "127.0.0.1", |_| {}));
    flags += " --election-timeout=3000";
    // These report a slow machine. The last two are logged together.
    let slow = [
        "peer responds slowly",
        "log syncs are much slower",
        "timed out waiting for the ready",
        "until a leader confirms the log",
    ];
    let check = |line: &str| {
        let is_expected = line.contains(r#""level":"info""#) || slow.iter().any(|text| line.contains(text));
        assert!(is_expected && !line.contains("close_notify"), "{line}");
    };
    let until_serving = |lines: &Lines| {
        // A member serves after 5 s even without a leader, and the first election can take longer.
        let mut awaited =
            vec!["established TCP streaming connection with remote peer", "leader changed", "SERVING"];
        while !awaited.is_empty() {
            let line = lines.find("");
            check(&line);
            awaited.retain(|text| !line.contains(text));
        }
    };
    let mut members = Vec::from([0, 1, 2].map(|n| hosts.begin(n, 3, &flags)));
    members.iter().for_each(|(_, lines)| until_serving(lines));
    for n in 0..3 {
        let (running, lines) = members.remove(n);
        running.end("TERM");
        lines.rest().iter().for_each(|line| check(line));
        members.insert(n, hosts.begin(n, 3, &flags));
        until_serving(&members[n].1);
    }
    // Otherwise the members that are killed last could report the loss of their leader.
    members.iter().for_each(|(running, _)| running.signal("STOP"));
    let logs: Vec<Lines> = members.into_iter().map(|(_killed, lines)| lines).collect();
    logs.into_iter().flat_map(Lines::rest).for_each(|line| check(&line));
}
