//! What supervisors, sandboxes and probes do to a member, and etcd tolerates.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use server::pb::etcdserverpb::PutRequest;

use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::hosts::Hosts;
use crate::common::program::{Running, keelson, member, port};
use crate::common::surroundings::deny_here;
use crate::common::{Connection, soon};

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
    let (dir, client) = (tempfile::tempdir().unwrap(), port());
    let mut command = keelson(&member(dir.path(), client, port()));
    deny(&mut command, libc::SYS_fstatfs, libc::ENOSYS);
    deny(&mut command, libc::SYS_sync_file_range, libc::EPERM);
    let (running, lines) = Running::ready(command.arg("--value-compression=false"));
    lines.find("reports no size");
    let mut kv = KvClient::new(Connection::new(([127, 0, 0, 1], client).into()).await);
    soon(kv.put(PutRequest { key: "k".into(), value: vec![1; 1 << 20].into(), ..Default::default() }))
        .await
        .unwrap();
    drop(running);
}

#[test]
fn probes_are_served_after_signals_that_etcd_ignores() {
    let (dir, client, peer) = (tempfile::tempdir().unwrap(), port(), port());
    let (running, _) = Running::ready(&mut keelson(&member(dir.path(), client, peer)));
    for signal in ["USR1", "USR2", "ALRM", "XCPU"] {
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
async fn a_member_serves_with_the_shortest_timers() {
    for (heartbeat_ms, election_ms) in [(1, 5), (1, 7), (2, 10), (3, 15)] {
        let mut hosts = Hosts::with_topology("");
        hosts.start(0, 1, &format!("--heartbeat-interval={heartbeat_ms} --election-timeout={election_ms}"));
        hosts.put(0, "k", "v").await;
    }
}
