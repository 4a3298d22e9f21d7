//! What supervisors, sandboxes and probes do to a member, and etcd tolerates.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use crate::common::hosts::Hosts;
use crate::common::kv::put;
use crate::common::program::{Running, keelson, member, port};
use crate::common::single::Single;
use crate::common::surroundings::deny_here;
use crate::common::{page_with, soon};

/// A request as `nc` sends it.
fn probe(port: u16, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Makes a system call of the command's process fail with `errno`.
fn deny(command: &mut Command, call: libc::c_long, errno: i32) {
    // SAFETY: `deny_here` neither allocates nor locks.
    unsafe { command.pre_exec(move || deny_here(call, errno)) };
}

#[tokio::test]
async fn writes_need_neither_statfs_nor_sync_file_range() {
    let member = Single::start_with(|command| {
        deny(command, libc::SYS_fstatfs, libc::ENOSYS);
        deny(command, libc::SYS_sync_file_range, libc::EPERM);
        command.arg("--value-compression=false");
    });
    member.log.find("reports no size");
    soon(put(&member.address, "k", vec![1; 1 << 20])).await;
}

#[tokio::test]
async fn without_cors_no_web_page_is_served() {
    const BROWSER: (&str, &str) =
        ("user-agent", "Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101 Firefox/140.0");
    const REBOUND: (&str, &str) = ("host", "site.example:1");
    const PAGE: (&str, &str) = ("origin", "http://site.example:1");
    const LOCAL: (&str, &str) = ("host", "127.0.0.1:1");
    const RANGE: &str = "POST /v3/kv/range";
    const SOCKET: &str = "GET /v3/watch";
    let (dir, client, peer, metrics) = (tempfile::tempdir().unwrap(), port(), port(), port());
    let mut command = keelson(&member(dir.path(), client, peer));
    let _running = Running::ready(command.arg(format!("--listen-metrics-urls=http://127.0.0.1:{metrics}")));
    let grpc = ("content-type", "application/grpc");
    for (port, request, headers, want, why) in [
        (client, RANGE, &[LOCAL, PAGE][..], 403, "another site"),
        (client, RANGE, &[LOCAL, ("origin", "null")], 403, "a sandboxed frame"),
        (client, RANGE, &[REBOUND, PAGE], 403, "DNS rebinding"),
        (client, "POST /etcdserverpb.KV/Range", &[REBOUND, PAGE, grpc], 403, "gRPC after rebinding"),
        (client, "OPTIONS /v3/kv/range", &[LOCAL, PAGE], 403, "a preflight"),
        (peer, "POST /keelson/join", &[LOCAL, PAGE], 403, "the peer port"),
        (metrics, "GET /metrics", &[REBOUND, BROWSER], 403, "a GET after rebinding"),
        (client, SOCKET, &[LOCAL, PAGE], 403, "a WebSocket of another site"),
        (client, SOCKET, &[REBOUND, PAGE, BROWSER], 403, "a WebSocket after rebinding"),
        (client, SOCKET, &[REBOUND, PAGE, ("pragma", "no-cache")], 403, "a browser with another user agent"),
        (client, SOCKET, &[REBOUND, PAGE], 101, "a library that derives the origin from the URL"),
        (
            client,
            SOCKET,
            &[REBOUND, ("origin", "http://localhost/")],
            101,
            "a library that requires an origin",
        ),
        (client, SOCKET, &[REBOUND, ("pragma", "no-cache")], 101, "a library without an origin"),
        (client, "POST /v3/cluster/member/list", &[REBOUND, ("sec-fetch-mode", "cors")], 200, "Node.js"),
        (client, "GET /version", &[REBOUND, ("user-agent", "Mozilla/5.0 PowerShell/7.4")], 200, "PowerShell"),
        (client, "GET /version", &[LOCAL, BROWSER], 200, "the address bar"),
    ] {
        let mut headers = headers.to_vec();
        if request == SOCKET {
            headers.extend([
                ("connection", "upgrade"),
                ("upgrade", "websocket"),
                ("sec-websocket-version", "13"),
                ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
            ]);
        }
        let (method, path) = request.split_once(' ').unwrap();
        let stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let page = page_with(stream, method, path, &headers).await;
        assert_eq!(page.status, want, "{why}: {page:?}");
        assert!(!page.headers.contains_key("access-control-allow-origin"), "{why}");
    }
}

#[test]
fn probes_are_served_after_ignored_signals() {
    let (dir, client, peer) = (tempfile::tempdir().unwrap(), port(), port());
    let (running, _) = Running::ready(&mut keelson(&member(dir.path(), client, peer)));
    for signal in ["HUP", "USR1", "USR2", "ALRM", "XCPU"] {
        running.signal(signal);
    }
    for (port, path, want) in [
        (client, "/health", r#""health":"true""#),
        (client, "//health?a=//", "location: /health?a=//\r\n"),
        (client, "//\\other.test", "404 page not found"),
        (peer, "/raft/probing", r#"{"OK":true,"Now":"2"#),
    ] {
        let response = probe(port, path);
        assert!(response.contains(want), "{path}: {response}");
    }
    running.end("TERM");
}

#[test]
fn with_reuse_port_a_new_process_waits_for_the_old_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = keelson(&member(dir.path(), port(), port()));
    let (old, _) = Running::ready(command.arg("--socket-reuse-port"));
    let [(new, lines), (canceled, canceled_lines)] = [(); 2].map(|()| {
        let (running, lines) = Running::begin(&mut command);
        lines.find("waiting for another process");
        (running, lines)
    });
    canceled.signal("TERM");
    canceled_lines.find("stopped during startup");
    old.end("TERM");
    lines.find("ready to serve client requests");
    new.end("TERM");
}

#[test]
fn only_a_first_start_needs_a_valid_initial_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let flags = member(dir.path(), port(), port());
    let mut malformed = keelson(&flags);
    malformed.arg("--initial-cluster=default=http://:,");
    let (_rejected, lines) = Running::begin(&mut malformed);
    lines.find("error setting up --initial-cluster");
    Running::ready(&mut keelson(&flags)).0.end("TERM");
    let (running, lines) = Running::ready(&mut malformed);
    lines.find("malformed --initial-cluster");
    running.end("TERM");
}

/// Test fixtures set such timers, to start quickly.
#[tokio::test]
#[ignore = "slow"]
async fn a_member_serves_with_the_shortest_timers() {
    for (heartbeat_ms, election_ms) in [(1, 5), (1, 7), (2, 10), (3, 15)] {
        let mut hosts = Hosts::with_topology("");
        hosts.start(0, 1, &format!("--heartbeat-interval={heartbeat_ms} --election-timeout={election_ms}"));
        hosts.put(0, "k", "v").await;
    }
}
