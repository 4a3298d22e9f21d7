//! Every subcommand, flag, route, gRPC method and metric in the last release's `surface.txt` still exists.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use compat::surface::{assert_commands_exist, listed};
use tonic::{Code, Request};

use super::Fixture;
use crate::common::program::{keelson, outcome, port};
use crate::common::scrape::Scrape;
use crate::common::{Connection, RawCodec, local, page, page_with, soon};

pub(super) fn last_release() -> &'static str {
    compat::RELEASES.last().unwrap()
}

/// On the data of the last release, waits until each listed metric is served, with its type, by one of the members.
pub(super) async fn wait_for_metrics(release: &str, kind: &str, members: &[SocketAddr]) {
    if release != last_release() {
        return;
    }
    let mut missing = BTreeSet::from_iter(listed(kind));
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        for member in members {
            for (name, kind) in Scrape::of(*member).await.types {
                missing.remove(format!("{name} {kind}").as_str());
            }
            if missing.is_empty() {
                return;
            }
        }
        assert!(Instant::now() < deadline, "metrics of {release} are gone: {missing:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[test]
#[ignore = "slow"]
fn subcommands_and_flags_of_the_last_release_exist() {
    assert_commands_exist("keelson", |words| {
        let (succeeded, help) = outcome(keelson(&[]).args(&words[1..]).output());
        assert!(succeeded, "{words:?}: {help}");
        help
    });
}

#[tokio::test]
#[ignore = "slow"]
async fn routes_methods_and_metrics_of_the_last_release_exist() {
    let (fixture, status) = (Fixture::unpack(last_release(), "one-member"), local(port()));
    let [member] = fixture.start_with(&format!("--listen-status-urls=http://{status}"));
    fixture.compare(&member, &[]).await.write().await;
    for (kind, address, unknown) in
        [("route", member.address, "/v3/no/such/route"), ("status-route", status, "/api/no-such-route")]
    {
        assert_eq!(page(address, "HEAD", unknown).await.status, 404);
        for path in listed(kind) {
            assert_ne!(page(address, "HEAD", path).await.status, 404, "{kind} {path}");
        }
    }
    for path in listed("peer-route") {
        let socket = tokio::net::UnixStream::connect(fixture.dir.path().join("m1:2380")).await.unwrap();
        let status = page_with(socket, "GET", path, &[("host", "localhost")]).await.status;
        assert_ne!(status, 404, "{path} on the peer port");
    }
    assert!(!is_implemented(member.address, "/etcdserverpb.KV/NoSuchMethod").await);
    for path in listed("rpc") {
        assert!(is_implemented(member.address, path).await, "{path}");
    }
    wait_for_metrics(last_release(), "metric", &[member.address]).await;
}

/// Sends a message that does not decode, so that the method is found but never runs.
async fn is_implemented(address: SocketAddr, path: &str) -> bool {
    let mut grpc = tonic::client::Grpc::new(Connection::new(address).await);
    grpc.ready().await.unwrap();
    let call =
        grpc.server_streaming(Request::new(Bytes::from_static(&[0xff])), path.parse().unwrap(), RawCodec);
    !soon(call).await.is_err_and(|status| status.code() == Code::Unimplemented)
}
