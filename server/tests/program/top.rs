//! `keelson top`, against three members with a heavy writer and a stalled watcher, and against one.

#![allow(clippy::disallowed_methods, reason = "tests the real binary in real time")]

use std::process::Command;
use std::time::{Duration, Instant};

use futures_util::stream::{self, StreamExt as _};
use serde_json::{Value, json};
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::protocol::pb::keelsonpb::TopRequest;
use server_base::protocol::pb::v3electionpb::CampaignRequest;
use server_base::protocol::pb::v3lockpb::LockRequest;
use tonic::transport::Channel;

use crate::common::auth::with_token;
use crate::common::clients::etcdserverpb::auth_client::AuthClient;
use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::clients::etcdserverpb::lease_client::LeaseClient;
use crate::common::clients::etcdserverpb::watch_client::WatchClient;
use crate::common::clients::keelsonpb::activity_client::ActivityClient;
use crate::common::clients::v3electionpb::election_client::ElectionClient;
use crate::common::clients::v3lockpb::lock_client::LockClient;
use crate::common::hosts::Hosts;
use crate::common::kv::{op, put, put_op, range, txn_of, watch_of, watch_request};
use crate::common::program::{fails, keelson, succeeds};
use crate::common::single::Single;
use crate::common::{local, page, soon, topology, within};

fn top(port: u16, words: &[&str]) -> Command {
    let mut command = keelson(&["top".to_owned(), format!("--endpoints=127.0.0.1:{port}")]);
    command.args(words);
    command
}

fn text(port: u16, words: &[&str]) -> String {
    succeeds(&mut top(port, words))
}

fn report(port: u16, words: &[&str]) -> Value {
    serde_json::from_str(&text(port, &[words, &["--json"]].concat())).expect("JSON")
}

/// The first report for which `is_wanted` holds.
async fn until(port: u16, is_wanted: impl Fn(&Value) -> bool) -> Value {
    let attempt = async || match report(port, &["--limit=100"]) {
        report if is_wanted(&report) => Ok(report),
        report => Err(format!("{report:#}")),
    };
    within(Duration::from_secs(30), attempt).await
}

fn rows<'a>(report: &'a Value, table: &str) -> &'a [Value] {
    report[table].as_array().expect("a table")
}

/// Connects with small flow-control windows, so that a stream which nobody reads stalls soon.
async fn connect(port: u16, user_agent: &str) -> Channel {
    let endpoint = Channel::from_shared(format!("http://127.0.0.1:{port}")).expect("a URL");
    let endpoint = endpoint.user_agent(user_agent).expect("a header").initial_stream_window_size(16 * 1024);
    soon(endpoint.connect()).await.expect("it listens")
}

async fn watch(
    channel: Channel,
    key: &'static str,
    end: &'static str,
    count: usize,
) -> tonic::Streaming<pb::WatchResponse> {
    let requests = stream::iter(vec![watch_request(watch_of(key, end)); count]).chain(stream::pending());
    let mut responses = soon(WatchClient::new(channel).watch(requests)).await.expect("a stream").into_inner();
    for _ in 0..count {
        assert!(soon(responses.message()).await.expect("no error").expect("a response").created);
    }
    responses
}

#[tokio::test]
#[ignore = "slow"]
async fn offenders_on_other_members_come_first_and_a_silent_member_is_named() {
    let hosts = Hosts::with_topology("").found(3);
    let ports = [0, 1, 2].map(|n| hosts.address(n).port());
    until(ports[0], |report| rows(report, "members").iter().all(|member| member["missing"].is_null())).await;

    // These are more watches than one step of the survey covers.
    let _idle = watch(connect(ports[0], "idle").await, "/quiet", "", 2500).await;
    let _stalled = watch(connect(ports[2], "stalled").await, "/registry/pods/", "/registry/pods0", 1).await;
    let (heavy, light) = (
        [connect(ports[1], "heavy").await, connect(ports[2], "heavy").await],
        connect(ports[0], "light").await,
    );
    for n in 0..60 {
        soon(put(&heavy[n % 2], b"/registry/pods/bad/hot", vec![7; 64 * 1024])).await;
    }
    soon(put(&light, b"/registry/pods/good/\x1b[2J\xff", [7])).await;
    let list = range("/registry/", "/registry0");
    soon(KvClient::new(light).range(list)).await.expect("a list");

    let all = report(ports[0], &[]);
    let starts = |value: &Value, prefix| value.as_str().expect("a string").starts_with(prefix);
    assert_eq!(all["prefixes"][0]["name"], "/registry/pods/", "{all:#}");
    assert_eq!(all["keys"][0]["name"], "/registry/pods/bad/hot");
    assert!(starts(&all["clients"][0]["client"]["user_agent"], "heavy"), "{all:#}");
    assert_eq!(rows(&all, "clients").len(), 2, "a client's connections to all members are one row");
    assert_eq!(all["total"]["error"], 0.0);
    assert!(all["total"]["read_bytes"].as_f64() > Some(65_536.0 / 12.0), "{all:#}");
    assert!(rows(&all, "slowest").iter().any(|slow| slow["raft_ms"].as_f64() > slow["execute_ms"].as_f64()));
    let watcher = &all["watchers"][0];
    assert!(
        starts(&watcher["client"]["user_agent"], "stalled") && watcher["lag_revisions"].as_u64() > Some(10),
        "{all:#}"
    );
    assert_eq!(json!([watcher["member"], watcher["range_end"]]), json!(["m2", "/registry/pods0"]));
    assert_eq!(json!([all["watcher_count"], all["lagging_watcher_count"]]), json!([2501, 1]));
    assert_eq!(report(ports[0], &["--sort=reads"])["prefixes"][0]["name"], "/registry/");

    let table = text(ports[0], &["/registry/pods/"]);
    let leads =
        if topology::flags().is_empty() { "leads the cluster in term" } else { "leads group 0 in term" };
    for part in ["Watchers: 1, 1 lagging", "  /registry/pods/bad/\n", r"good/\x1b[2J\xff", leads] {
        assert!(table.contains(part), "no {part:?} in:\n{table}");
    }
    let metrics = page(local(ports[1]), "GET", "/metrics").await.text;
    assert!(metrics.contains("keelson_resource_writes_total{resource=\"pods\"} 30\n"), "{metrics}");

    hosts.signal(2, "STOP");
    let partial = text(ports[0], &[]);
    assert!(partial.contains("2 of 3 members") && partial.contains("member m2 is missing: "), "{partial}");
    assert!(partial.contains("m1 started"), "{partial}");
}

#[tokio::test]
async fn it_names_users_needs_root_and_rejects_bad_queries() {
    let member = Single::start("--bcrypt-cost=4");
    let client = member.address.port();
    let channel = connect(client, "test").await;
    for (request, want) in [
        (TopRequest { limit: 101, ..Default::default() }, "from 1 to 100"),
        (TopRequest { depth: 17, ..Default::default() }, "at most 16"),
        (TopRequest { prefix: vec![0; 257].into(), ..Default::default() }, "at most 256"),
        (TopRequest { sort: 9, ..Default::default() }, "unknown sort order 9"),
    ] {
        let status = soon(ActivityClient::new(channel.clone()).top(request)).await.expect_err(want);
        assert!(status.code() == tonic::Code::InvalidArgument && status.message().contains(want), "{status}");
    }
    for word in ["--limit=0", "--depth=17", "--sort=size", "--interval=0", &"p".repeat(257)] {
        assert_eq!(top(client, &[word]).output().expect("it runs").status.code(), Some(2), "{word}");
    }

    let mut auth = AuthClient::new(channel.clone());
    let (name, password) = ("root".to_owned(), "secret".to_owned());
    let user =
        pb::AuthUserAddRequest { name: name.clone(), password: password.clone(), ..Default::default() };
    soon(auth.user_add(user)).await.expect("a user");
    let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() };
    soon(auth.user_grant_role(grant)).await.expect("a role");
    soon(auth.auth_enable(pb::AuthEnableRequest {})).await.expect("it is enabled");
    let token = soon(auth.authenticate(pb::AuthenticateRequest { name, password })).await.expect("a token");

    // A transaction counts under the key that it may write, in whichever branch.
    let read = op(pb::request_op::Request::RequestRange(range("/a/read", "")));
    let txn = pb::TxnRequest { failure: vec![put_op("/a/written", "")], ..txn_of([read]) };
    soon(KvClient::new(channel).txn(with_token(&*token.into_inner().token, txn))).await.expect("it runs");

    fails(&mut top(client, &[]), "--user root");
    let report = report(client, &["--user=root:secret"]);
    assert_eq!(
        json!([report["keys"][0]["name"], report["clients"][0]["client"]["user"], report["total"]["reads"]]),
        json!(["/a/written", "root", 0.0])
    );
}

#[tokio::test]
async fn leases_locks_and_elections_are_counted() {
    let member = Single::start("");
    let client = member.address.port();
    let channel = connect(client, "session").await;
    let deadline = Instant::now() + Duration::from_secs(60);
    // Rates cover only the last seconds, so a slow machine sends the requests again.
    for id in 1.. {
        let mut leases = LeaseClient::new(channel.clone());
        soon(leases.lease_grant(pb::LeaseGrantRequest { id, ttl: 600 })).await.expect("a lease");
        let renewals = soon(leases.lease_keep_alive(stream::iter([pb::LeaseKeepAliveRequest { id }]))).await;
        soon(renewals.expect("a stream").into_inner().message()).await.expect("a renewal");
        let lock = LockRequest { name: b"/\xff/lock".to_vec().into(), lease: id };
        soon(LockClient::new(channel.clone()).lock(lock)).await.expect("the lock");
        let campaign = CampaignRequest { name: "election".into(), lease: id, ..Default::default() };
        soon(ElectionClient::new(channel.clone()).campaign(campaign)).await.expect("elected");
        soon(leases.lease_revoke(pb::LeaseRevokeRequest { id })).await.expect("revoked");

        let (all, escaped) = (text(client, &["--limit=100"]), report(client, &["--escaped", r"/\xff/"]));
        let wanted = [
            "LeaseGrant -",
            "LeaseKeepAlive -",
            "LeaseRevoke -",
            "Campaign (Started) election",
            "* (no further /)",
        ];
        assert!(!all.contains(" -\n"), "a lease is no key: {all}");
        if wanted.iter().all(|text| all.contains(text)) && escaped["keys"][0]["name"] == r"/\xff/lock" {
            break;
        }
        assert!(Instant::now() < deadline, "{all}\n{escaped:#}");
    }
    assert_eq!(top(client, &["--escaped", r"\q"]).output().expect("it runs").status.code(), Some(2));
}
