//! How the subcommands choose among several `--endpoints`, and when they go on to the next.

use std::time::Duration;

use axum::Router;
use axum::http::Uri;
use server_base::client::{Client, ClientOptions};
use server_base::protocol::pb::etcdserverpb as pb;

use crate::backups::expect;
use crate::commands::{mock, run};
use crate::common::auth::enable_auth;
use crate::common::hosts::Hosts;
use crate::common::kv::put;
use crate::common::{soon, until};

const READS: [&str; 10] = [
    "du",
    "history /app/a",
    "versions",
    "policy",
    "groups",
    "ranges",
    "ranges policy",
    "sets",
    "top --once",
    "diff --prefix /app/ --rev 2..3",
];

/// Runs the words of `command` against `endpoints`.
fn at(endpoints: &str, command: &str) -> (bool, String) {
    run(&Vec::from_iter(command.split(' ')), &[("ETCDCTL_ENDPOINTS", endpoints)])
}

/// A cluster of `voters` with two versions of `/app/a`, and then a learner.
async fn with_learner(voters: usize) -> Hosts {
    let mut members = Hosts::with_topology("").found(voters);
    let connection = members.connect(0).await;
    for value in ["1", "2"] {
        soon(put(&connection, "/app/a", value)).await;
    }
    until(async || connection.add_member(&members.peer_url(voters), true).await.is_ok()).await;
    members.start(voters, voters + 1, "--initial-cluster-state=existing");
    members
}

#[tokio::test]
#[ignore = "slow"]
async fn every_subcommand_skips_a_learner() {
    let (members, dir) = (with_learner(1).await, tempfile::tempdir().unwrap());
    let (learner, both) =
        (members.address(1).to_string(), format!("{},{}", members.address(1), members.address(0)));
    let backup = format!("backup --to {}", dir.path().display());
    let others = [&backup, "restore --prefix /app/ --at 2 --dry-run", "policy reset", "ranges pause"];
    for command in READS.into_iter().chain(others) {
        expect(at(&both, command), Ok(""));
        expect(at(&learner, command), Err("add a voter"));
    }
    expect(at(&format!("{learner},127.0.0.1:1"), "du"), Err("is a learner"));

    // With authentication, the learner shows itself only at the login.
    enable_auth(members.connect(0).await, &[("root", "root")], None).await;
    let status = async || members.connect(1).await.maintenance().status(pb::StatusRequest {}).await;
    until(async || status().await.is_err()).await;
    expect(at(&both, &format!("{backup} --user root:root")), Ok("revisions"));
    expect(at(&both, "du --user root:wrong"), Err("authentication failed"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_voter_without_a_quorum_is_backed_up_rather_than_a_learner() {
    let (members, dir) = (with_learner(2).await, tempfile::tempdir().unwrap());
    members.signal(1, "KILL");
    let endpoints = [2, 1, 0].map(|n| members.address(n).to_string()).join(",");
    expect(at(&endpoints, &format!("backup --allow-stale --to {}", dir.path().display())), Ok("no quorum"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_stalled_endpoint_is_passed_over_before_its_connection_times_out() {
    let (members, stalled) =
        (Hosts::with_topology("").found(1), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let endpoints = vec![stalled.local_addr().unwrap().to_string(), members.address(0).to_string()];
    let options = ClientOptions { endpoints, ..ClientOptions::default() };
    let client = tokio::time::timeout(Duration::from_secs(14), Client::connect(&options)).await;
    assert_eq!(client.expect("the handshake's timeout is 15 s").unwrap().endpoint(), options.endpoints[1]);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_read_goes_on_to_the_next_endpoint_but_a_change_is_sent_once() {
    // It is chosen as a member whose status needs a login, and then is unavailable.
    let failing = mock(Router::new().fallback(async |uri: Uri| {
        let code = if uri.path().ends_with("/Status") { "7" } else { "14" };
        [("content-type", "application/grpc"), ("grpc-status", code), ("grpc-message", "stopping")]
    }));
    let (members, dir) = (with_learner(1).await, tempfile::tempdir().unwrap());
    let endpoints = format!("127.0.0.1:{failing},{},{}", members.address(1), members.address(0));
    let backup = format!("backup --to {}", dir.path().display());
    for command in READS.into_iter().chain([&backup, "restore --prefix /app/ --at 2 --dry-run"]) {
        expect(at(&endpoints, command), Ok(""));
    }
    expect(at(&endpoints, "groups add"), Err("stopping"));
}
