//! The mirror with the wrong cluster, other writers, a lost source, a frozen member, and expiring
//! credentials.

use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use server_base::client::{Client, ClientOptions};
use server_base::protocol::pb::etcdserverpb as pb;

use super::{Mirror, connect, content, grant, until};
use crate::common::authority::Authority;
use crate::common::hosts::Hosts;
use crate::common::kv::{put, put_leased};
use crate::common::local;
use crate::common::program::port;
use crate::common::surroundings::Proxy;

#[tokio::test]
#[ignore = "slow"]
async fn a_mirror_without_its_source_exits_once_the_target_is_in_use() {
    let (source, target) = (Hosts::with_topology("").found(1), Hosts::with_topology("").found(1));
    let (from, to) = ([source.address(0)], [target.address(0)]);
    let (client, standby) = (connect(from[0]).await, connect(to[0]).await);
    let mirror = Mirror::start(&from, &to);
    grant(&client, 7, 600).await;
    mirror.reaches(put_leased(&client, "lock", "v", 7).await).await;
    source.signal(0, "KILL");
    mirror.exits_under_writes(&standby).await;

    let restarted = Mirror::begin(&from, &to, &[]);
    restarted.lines.find("request failed; retrying");
    assert_eq!(restarted.metric("lag_seconds").await, f64::INFINITY, "the lag is unknown");
    restarted.exits_under_writes(&standby).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_frozen_member_of_the_target_does_not_delay_the_first_renewal() {
    const TTL: i64 = 8;
    let (source, target) = (Hosts::with_topology("").found(1), Hosts::with_topology("").found(1));
    let (client, standby) = (connect(source.address(0)).await, connect(target.address(0)).await);
    let frozen = TcpListener::bind("127.0.0.1:0").expect("a port");
    grant(&client, 7, 600).await;
    grant(&standby, 7, TTL).await;
    for client in [&client, &standby] {
        put_leased(client, "lock", "v", 7).await;
    }
    Mirror::start(&[source.address(0)], &[frozen.local_addr().expect("bound"), target.address(0)]).cut_over();
    assert_eq!(content(target.address(0)).await, content(source.address(0)).await);
}

#[tokio::test]
#[ignore = "slow"]
async fn one_cluster_is_rejected_as_both_sides_but_two_with_one_id_are_not() {
    let peer = format!("http://127.0.0.1:{}", port());
    let flags = format!("--initial-advertise-peer-urls={peer} --initial-cluster=m0={peer}");
    let (source, target) = (Hosts::with_topology(&flags).found(1), Hosts::with_topology(&flags).found(1));
    let cluster_id =
        async |hosts: &Hosts| hosts.connect(0).await.status().await.header.expect("a header").cluster_id;
    assert_eq!(cluster_id(&source).await, cluster_id(&target).await);
    let (before, alias) = (content(source.address(0)).await, Proxy::to(source.address(0).port()));
    Mirror::begin(&[source.address(0)], &[alias.address()], &[]).lines.find("the same cluster as the source");
    Mirror::between(&source, &target).cut_over();
    for cluster in [source, target] {
        assert_eq!(content(cluster.address(0)).await, before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn the_cutover_waits_for_a_writer_that_still_runs() {
    let (source, target) = (Hosts::with_topology("").found(1), Hosts::with_topology("").found(1));
    let (mirror, client) = (Mirror::between(&source, &target), connect(source.address(0)).await);
    let writer = tokio::spawn(async move {
        let mut ticks = tokio::time::interval(Duration::from_millis(100));
        loop {
            ticks.tick().await;
            put(&client, "k", "v").await;
        }
    });
    mirror.process.signal("USR1");
    mirror.lines.find("waiting for its writers to stop");
    writer.abort();
    let lines = mirror.lines.rest();
    assert!(!lines.iter().any(|line| line.starts_with("keelson:")), "{lines:#?}");
    assert_eq!(content(target.address(0)).await, content(source.address(0)).await);
}

#[tokio::test]
#[ignore = "slow"]
async fn received_revisions_are_applied_after_the_source_is_lost() {
    let (source, target) = (Hosts::with_topology("").found(1), Hosts::with_topology("").found(1));
    let (client, link) = (connect(source.address(0)).await, Proxy::to(target.address(0).port()));
    let mirror = Mirror::start(&[source.address(0)], &[link.address()]);
    link.set_latency(Duration::from_secs(3600));
    put(&client, "first", "v").await;
    for id in [7, 8] {
        grant(&client, id, 600).await;
        put_leased(&client, format!("lock{id}"), "v", id).await;
    }
    client.lease().lease_revoke(pb::LeaseRevokeRequest { id: 8 }).await.expect("revoked");
    let (revision, keys, _) = content(source.address(0)).await;
    until(async || mirror.metric("lag_seconds").await > 6.0).await;
    source.signal(0, "KILL");
    link.set_latency(Duration::ZERO);
    mirror.reaches(revision).await;
    assert_eq!(content(target.address(0)).await.1, keys);
    let request = pb::LeaseTimeToLiveRequest { id: 7, keys: false };
    let lease = connect(target.address(0)).await.lease().lease_time_to_live(request).await;
    assert_eq!(lease.expect("described").into_inner().granted_ttl, 600);
}

#[tokio::test]
#[ignore = "slow"]
async fn the_mirror_logs_in_again_over_tls_when_its_token_expires() {
    let (dir, authority) = (tempfile::tempdir().expect("a directory"), Authority::new("ca"));
    let ca = dir.path().join("ca.crt");
    std::fs::write(&ca, &authority.pem).expect("written");
    let (certificate, key) = authority.issue("", "127.0.0.1", |_| {}).write(dir.path(), "server");
    let addresses = [port(), port()].map(local);
    let _clusters = addresses.map(|address| {
        let (certificate, key) = (certificate.display(), key.display());
        let flags = format!(
            "--listen-client-urls=https://{address} --cert-file={certificate} --key-file={key} --bcrypt-cost=4 \
             --auth-token=jwt,sign-method=HS256,priv-key={key},ttl=4s"
        );
        Hosts::with_topology(&flags).found(1)
    });
    let log_in = async |address: SocketAddr| {
        let options = ClientOptions {
            endpoints: vec![address.to_string()],
            trusted_ca: Some(ca.clone()),
            user: Some(("root".into(), "pw".into())),
            ..ClientOptions::default()
        };
        Client::connect(&options).await.expect("connected")
    };
    for address in addresses {
        let mut auth = log_in(address).await.auth();
        let user =
            pb::AuthUserAddRequest { name: "root".into(), password: "pw".into(), ..Default::default() };
        auth.user_add(user).await.expect("added");
        let role = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        auth.user_grant_role(role).await.expect("granted");
        auth.auth_enable(pb::AuthEnableRequest {}).await.expect("enabled");
    }
    let [source, target] = addresses;
    let flags = [format!("--cacert={}", ca.display()), "--user=root:pw".to_owned()];
    let mirror = Mirror::begin(&[source], &[target], &flags);
    mirror.lines.find("caught up");
    mirror.lines.find("invalid auth token");
    for cluster in ["source", "target"] {
        until(async || mirror.metric(&format!("errors_total{{cluster=\"{cluster}\"}}")).await > 0.0).await;
    }
    grant(&log_in(source).await, 7, 600).await;
    let revision = put_leased(&log_in(source).await, "lock", "v", 7).await;
    mirror.cut_over();
    assert_eq!(log_in(target).await.revision().await.expect("a revision"), revision);
}

#[tokio::test]
async fn ctrl_c_and_an_unfinished_cutover_are_no_success() {
    let target = Hosts::with_topology("").found(1);
    // With a lease to renew, the mirror waits for its source.
    grant(&connect(target.address(0)).await, 7, 600).await;
    let source = Proxy::to(port());
    for (flags, signal) in [(vec![], "INT"), (vec!["--at-once".to_owned()], "TERM")] {
        let mirror = Mirror::begin(&[source.address()], &[target.address(0)], &flags);
        mirror.lines.find("request failed; retrying");
        mirror.process.signal(signal);
        mirror.fails("interrupted");
    }
}
