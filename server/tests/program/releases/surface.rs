//! Every subcommand, flag, route, gRPC method and metric in a release's `surface.txt` still exists.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tonic::{Code, Request};

use super::{Fixture, release_file};
use crate::common::scrape::Scrape;
use crate::common::{Connection, RawCodec, page, page_with, soon};

const RELEASES: [&str; 2] = ["c6e6d92", "1068678"];

/// The rest of the release's lines of one kind.
fn listed(release: &str, kind: &str) -> Vec<String> {
    let (text, start) =
        (std::fs::read_to_string(release_file(release, "surface.txt")).unwrap(), format!("{kind} "));
    let lines: Vec<String> =
        text.lines().filter_map(|line| line.strip_prefix(&start)).map(str::to_owned).collect();
    assert!(!lines.is_empty(), "{release} lists no {kind}");
    lines
}

/// Waits until each listed metric is served, with its type, by one of the members.
pub(super) async fn wait_for_metrics(release: &str, kind: &str, members: &[SocketAddr]) {
    let (mut missing, deadline) = (listed(release, kind), Instant::now() + Duration::from_secs(20));
    loop {
        for member in members {
            for (name, kind) in Scrape::new(&page(*member, "GET", "/metrics").await.text).types {
                missing.retain(|line| line.split_once(' ') != Some((&name, &kind)));
            }
        }
        if missing.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "metrics of {release} are gone: {missing:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn subcommands_and_flags_of_the_releases_exist() {
    for release in RELEASES {
        let flags = listed(release, "flag");
        for command in listed(release, "command") {
            let words: Vec<String> =
                command.split(' ').skip(1).chain(["--help"]).map(str::to_owned).collect();
            let output = crate::common::program::keelson(&words).output().unwrap();
            let help = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert!(output.status.success() && help.contains(&command), "{command} of {release}: {help}");
            let words: Vec<&str> = help.split([' ', '\n', '[', ']']).collect();
            for (_, flag) in
                flags.iter().filter_map(|line| line.rsplit_once(' ')).filter(|(of, _)| *of == command)
            {
                assert!(words.contains(&flag), "{command} {flag} of {release} is gone");
            }
        }
    }
}

#[tokio::test]
async fn routes_methods_and_metrics_of_the_releases_exist() {
    for release in RELEASES {
        let fixture = Fixture::unpack(release, "one-member");
        let [member] = fixture.start();
        fixture.compare(&member, &[]).await.write().await;
        assert_eq!(page(member.address, "HEAD", "/v3/no/such/route").await.status, 404);
        for path in listed(release, "route") {
            assert_ne!(page(member.address, "HEAD", &path).await.status, 404, "{path} of {release}");
        }
        for path in listed(release, "peer-route") {
            let socket = tokio::net::UnixStream::connect(fixture.dir.path().join("m1:2380")).await.unwrap();
            let status = page_with(socket, "GET", &path, &[("host", "localhost")]).await.status;
            assert_ne!(status, 404, "{path} of {release} on the peer port");
        }
        assert!(!is_implemented(member.address, "/etcdserverpb.KV/NoSuchMethod").await);
        for path in listed(release, "rpc") {
            assert!(is_implemented(member.address, &path).await, "{path} of {release}");
        }
        wait_for_metrics(release, "metric", &[member.address]).await;
    }
}

/// Sends a message that does not decode, so that the method is found but never runs.
async fn is_implemented(address: SocketAddr, path: &str) -> bool {
    let mut grpc = tonic::client::Grpc::new(Connection::new(address).await);
    grpc.ready().await.unwrap();
    let call =
        grpc.server_streaming(Request::new(Bytes::from_static(&[0xff])), path.parse().unwrap(), RawCodec);
    !soon(call).await.is_err_and(|status| status.code() == Code::Unimplemented)
}
