//! A standby from its addition to the loss of the site.

use server_base::protocol::pb::etcdserverpb as pb;

use super::recover::run;
use super::{FORCE, SHARED_FLAGS};
use crate::common::auth::add_user;
use crate::common::hosts::Hosts;
use crate::common::kv::{grant, put_leased};
use crate::common::program::port;
use crate::common::scrape::Scrape;
use crate::common::{eventually, local, page};

pub(super) const EXISTING: &str = "--initial-cluster-state=existing";
/// The lease's TTL outlasts any test run.
const TTL: i64 = 3600;

/// Adds and starts member 1 as the standby of member 0.
pub(super) async fn add_standby(hosts: &mut Hosts) {
    let command = format!("sets add-member 0 m1={} --standby", hosts.peer_url(1));
    let add = async || (run(hosts, &command).is_ok() || hosts.members(0).await == 2).then_some(());
    eventually("the addition", add).await;
    hosts.start(1, 2, EXISTING);
}

/// Waits until the standby has `key`. It closes its connections while it lags.
pub(super) async fn until_replicated(hosts: &Hosts, key: &'static str) {
    let get = pb::RangeRequest { key: key.into(), serializable: true, ..Default::default() };
    let read = async || hosts.connect(1).await.kv().range(get.clone()).await.ok()?.into_inner().kvs.pop();
    eventually(key, read).await;
}

/// Waits until member `via` lists a member `name` for which `holds` is true.
async fn listed(hosts: &Hosts, via: usize, name: &str, holds: fn(&pb::Member) -> bool) -> pb::Member {
    let find = async || {
        let request = pb::MemberListRequest { linearizable: true };
        let list = hosts.connect(via).await.cluster().member_list(request).await.ok()?;
        list.into_inner().members.into_iter().find(|member| member.name == name && holds(member))
    };
    eventually(name, find).await
}

#[tokio::test]
#[ignore = "slow"]
async fn it_has_the_keys_users_and_leases_from_its_absence_after_the_site_is_lost() {
    for is_forced in [false, true] {
        let mut hosts = Hosts::new(SHARED_FLAGS).found(1);
        add_standby(&mut hosts).await;
        grant(&hosts.connect(0).await, 7, TTL).await;
        put_leased(&hosts.connect(0).await, "lock", "held", 7).await;
        until_replicated(&hosts, "lock").await;

        hosts.kill(1);
        add_user(&hosts.connect(0).await, "ada", None).await;
        hosts.put(0, "later", "yes").await;
        hosts.start(1, 2, EXISTING);
        until_replicated(&hosts, "later").await;

        hosts.kill(0);
        hosts.kill(1);
        if !is_forced {
            run(&hosts, "recover --data-dir m1").unwrap();
        }
        hosts.start(1, 2, &format!("{EXISTING} {}", if is_forced { FORCE } else { "" }));
        listed(&hosts, 1, "m1", |member| !member.is_learner && !member.client_ur_ls.is_empty()).await;
        hosts.put(1, "after", "yes").await;
        for (key, want) in [("later", "yes"), ("lock", "held")] {
            assert_eq!(hosts.get(1, key).await.as_deref(), Some(want));
        }
        let users = hosts.connect(1).await.auth().user_list(pb::AuthUserListRequest {}).await;
        assert_eq!(users.unwrap().into_inner().users, ["ada"]);
        hosts.connect(1).await.revoke(7).await;
        assert_eq!(hosts.get(1, "lock").await, None, "the key was still attached");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn it_is_shown_with_its_lag_and_a_voter_joins_automatically_beside_it() {
    let (mut hosts, status) = (Hosts::new(SHARED_FLAGS), port());
    hosts.start(0, 1, &format!("--auto-join --listen-status-urls=http://127.0.0.1:{status}"));
    add_standby(&mut hosts).await;
    let standby = listed(&hosts, 0, "m1", |_| true).await;
    assert!(standby.is_learner && standby.client_ur_ls.is_empty(), "{standby:?}");
    assert!(eventually("the sets", async || run(&hosts, "sets").ok()).await.contains("m1(standby)"));

    let row = async || {
        let text = page(local(status), "GET", "/api/cluster").await.text;
        let row = serde_json::from_str::<serde_json::Value>(&text).ok()?["members"][1].clone();
        row["lag_seconds"].is_f64().then_some(row)
    };
    assert_eq!(eventually("the lag", row).await["role"], "standby");
    let metrics = Scrape::of(hosts.address(0)).await;
    assert_eq!(
        metrics.select("keelson_standby_lag_seconds")[0].labels["standby"],
        format!("{:x}", standby.id)
    );
    assert_eq!(["keelson_set_members", "keelson_is_standby"].map(|name| metrics.value(name)), [1.0, 0.0]);

    hosts.kill(1);
    hosts.start(1, 2, "--auto-join");
    hosts.spawn(
        2,
        3,
        &format!("--auto-join --initial-cluster=m0={},m2={}", hosts.peer_url(0), hosts.peer_url(2)),
    );
    listed(&hosts, 0, "m2", |member| !member.is_learner).await;
    assert_eq!(listed(&hosts, 0, "m1", |_| true).await, standby);
}

#[tokio::test]
#[ignore = "slow"]
async fn it_erases_a_value_when_it_is_defragmented_and_the_voter_says_that_it_is_left() {
    const SECRET: &str = "made-up-secret-7f3a91";
    let mut hosts = Hosts::new(SHARED_FLAGS).found(1);
    add_standby(&mut hosts).await;
    hosts.put(0, "/secrets/key", SECRET).await;
    until_replicated(&hosts, "/secrets/key").await;
    // A file may vanish meanwhile.
    let has_secret = |file: &std::path::PathBuf| {
        std::fs::read(file).is_ok_and(|bytes| bytes.windows(SECRET.len()).any(|it| it == SECRET.as_bytes()))
    };
    assert!(hosts.files(1, "").iter().any(has_secret));
    hosts.put(0, "/secrets/key", "").await;
    hosts.compact(0, hosts.put(0, "later", "").await).await;
    let defragment = async |n: usize| hosts.connect(n).await.defragment().await;
    defragment(0).await;
    assert!(hosts.logs(0, "a standby has its own files").contains("5b5b5b5b"));
    let erase = async || {
        defragment(1).await;
        (!hosts.files(1, "").iter().any(has_secret)).then_some(())
    };
    eventually("the erasure", erase).await;
    hosts.logs(1, "defragmentation erased all compacted values");
}
