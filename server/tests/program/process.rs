//! The process: its ready line, systemd notifications, signals, ports, and what a failed start leaves behind.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use crate::common::paths;
use crate::common::program::{Running, keelson, member, port};
use crate::common::single::Single;
use crate::common::surroundings::with_open_files;

/// A socket that stands for the service manager.
fn manager(socket: &Path) -> UnixDatagram {
    let manager = UnixDatagram::bind(socket).expect("a socket");
    manager.set_read_timeout(Some(Duration::from_secs(20))).expect("a time");
    manager
}

/// The next notification that the service manager receives.
pub(crate) fn told(manager: &UnixDatagram) -> String {
    let mut state = [0; 64];
    let len = manager.recv(&mut state).expect("the service manager hears of it");
    String::from_utf8_lossy(&state[..len]).into_owned()
}

/// The HTTP status of a GET request.
fn get(port: u16, path: &str) -> u16 {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a time");
    let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    answer[9..12].parse().expect("a status")
}

#[test]
fn it_is_ready_and_ends_and_comes_back_at_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let (client, peer) = (port(), port());
    let socket = dir.path().join("notify");
    let manager = manager(&socket);
    let args = member(dir.path(), client, peer);
    let (running, _) = Running::ready(keelson(&args).env("NOTIFY_SOCKET", &socket));
    while told(&manager) != "READY=1" {}

    // An open connection must neither block the shutdown nor keep the port busy.
    let mut open = TcpStream::connect(("127.0.0.1", client)).expect("it listens");
    open.write_all(b"GET /version HTTP/1.1\r\nhost: a\r\n\r\n").expect("sent");
    let mut answer = [0; 12];
    open.read_exact(&mut answer).expect("answered");
    assert_eq!(&answer, b"HTTP/1.1 200");
    running.end("TERM");

    let (again, _) = Running::ready(&mut keelson(&args));
    again.end("INT");
}

/// All paths below `dir` with their content.
fn content(dir: &Path) -> Vec<(String, Vec<u8>)> {
    let mut found = Vec::new();
    for path in paths(dir) {
        let name = path.display().to_string();
        if path.is_dir() {
            found.extend(content(&path));
        }
        // Directories and sockets have a name only.
        let bytes = if path.is_file() { std::fs::read(&path).expect("readable") } else { Vec::new() };
        found.push((name, bytes));
    }
    found.sort();
    found
}

#[test]
#[ignore = "slow"]
fn what_it_refuses_it_says_and_leaves_alone() {
    let dir = tempfile::tempdir().expect("a directory");
    let used = dir.path().join("used");
    let args = member(&used, port(), port());
    let (running, _) = Running::ready(&mut keelson(&args));
    let taken = port();
    let _holder = TcpListener::bind(("127.0.0.1", taken)).expect("free");
    let elsewhere = |name: &str| dir.path().join(name);
    let with = |name: &str, more: &[&str]| -> Vec<String> {
        let args = member(&elsewhere(name), port(), port());
        args.into_iter().chain(more.iter().map(|&word| word.to_owned())).collect()
    };
    let foreign = elsewhere("foreign");
    std::fs::create_dir_all(foreign.join("data")).expect("made");
    std::fs::write(foreign.join("data").join("checkpoint"), "precious").expect("written");
    let etcds = elsewhere("etcd");
    std::fs::create_dir_all(etcds.join("data").join("member")).expect("made");
    let socket = elsewhere("socket");
    let listener = std::os::unix::net::UnixListener::bind(&socket).expect("bound");
    let at_socket = format!("--listen-client-urls=unix://{}", socket.display());
    for (args, code, text, why) in [
        (vec!["--nonsense".to_owned()], 2, "nonsense", "no such flag"),
        (
            with("a", &["--listen-client-urls=https://127.0.0.1:0", "--cert-file=a", "--key-file=b"]),
            1,
            "TLS: a: No such file",
            "no certificate",
        ),
        (with("b", &["--election-timeout=1"]), 1, "election-timeout", "flags that do not fit together"),
        (
            with("c", &["--initial-cluster-state=existing"]),
            1,
            "cannot fetch cluster info from peer urls",
            "a member that cannot start",
        ),
        (args.clone(), 1, "in use by another process", "two on one directory"),
        (member(&used, port(), port()), 1, "in use by another process", "the same with other ports"),
        (member(&elsewhere("d"), taken, port()), 1, "cannot listen on", "two on one client port"),
        (member(&elsewhere("e"), port(), taken), 1, "cannot listen on", "two on one peer port"),
        (
            with("f", &["--listen-client-urls=http://203.0.113.7:2379"]),
            1,
            "cannot listen on http://203.0.113.7:2379",
            "another machine's address",
        ),
        (with("g", &[&at_socket]), 1, "cannot listen on unix://", "two on one Unix socket"),
        (
            member(&foreign, port(), port()),
            1,
            "has no store, but contains checkpoint",
            "a name that Keelson uses",
        ),
        (member(&etcds, port(), port()), 1, "is an etcd data directory", "etcd's directory"),
    ] {
        // Ignore the running member's directory, which keeps changing.
        let watched = || -> Vec<_> {
            let used = used.display().to_string();
            content(dir.path()).into_iter().filter(|(name, _)| !name.starts_with(&used)).collect()
        };
        let before = watched();
        let output = keelson(&args).current_dir(dir.path()).output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{why}: {said}");
        assert!(said.contains(text), "{why}: {said}");
        let names = |content: &[(String, Vec<u8>)]| -> Vec<String> {
            content.iter().map(|(name, _)| name.clone()).collect()
        };
        let after = watched();
        assert_eq!(names(&before), names(&after), "{why}: it left something");
        assert!(before == after, "{why}: it changed something");
    }
    drop(listener);
    running.end("TERM");
}

/// etcd#872, etcd#2928: without free file descriptors, the server spun in accept and flooded its log.
#[test]
#[ignore = "slow"]
fn connections_beyond_the_files_that_there_are_wait() {
    let metrics = port();
    let flag = format!("--listen-metrics-urls=http://127.0.0.1:{metrics}");
    let member = Single::start_with(|command| *command = with_open_files(command.arg(flag), 160));
    let request = b"POST /no HTTP/1.1\r\nhost: a\r\ncontent-length: 0\r\n\r\n";
    let ask = |mut stream: &TcpStream| {
        stream.write_all(request).expect("sent");
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).map(|()| answer)
    };
    let connect = || TcpStream::connect(member.address).expect("the system takes it");
    let mut first = connect();
    let others: Vec<TcpStream> = (0..150).map(|_| connect()).collect();
    std::thread::sleep(Duration::from_millis(500));
    for _ in 0..100 {
        assert_eq!(&ask(&first).expect("who is connected is served"), b"HTTP/1.1 404");
        let mut rest = [0; 4096];
        first.set_read_timeout(Some(Duration::from_millis(1))).expect("a time");
        while first.read(&mut rest).is_ok_and(|len| len > 0) {}
        first.set_read_timeout(Some(Duration::from_secs(20))).expect("a time");
    }
    let late = connect();
    late.set_read_timeout(Some(Duration::from_millis(300))).expect("a time");
    ask(&late).expect_err("there is no room");
    for _ in 0..3 {
        assert_eq!(get(metrics, "/livez"), 200, "a probe needs none");
    }
    drop(others);
    late.set_read_timeout(Some(Duration::from_secs(20))).expect("a time");
    let mut answer = [0; 12];
    (&late).read_exact(&mut answer).expect("now there is");
    assert_eq!(&answer, b"HTTP/1.1 404");
    drop((first, late));
    member.process.end("TERM");
    let told = member.log.rest();
    assert!(told.len() < 60, "{} lines: {told:?}", told.len());
}

/// systemd starts services with a limit of 1024 that they may raise, and a large store alone has that many
/// files.
#[test]
fn all_files_that_there_may_be_are_used() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut limited = std::process::Command::new("sh");
    limited.args(["-c", "ulimit -S -n 160 && exec \"$0\" \"$@\"", env!("CARGO_BIN_EXE_keelson")]);
    limited.args(member(dir.path(), port(), port())).env_clear().stderr(std::process::Stdio::piped());
    let (running, _lines) = Running::ready(&mut limited);
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", running.id())).expect("it runs");
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).expect("there is one");
    let files: Vec<&str> = files.split_whitespace().collect();
    assert_eq!(files[0], files[1], "{limits}");
    running.end("TERM");
}

/// An upgraded WebSocket still counts towards the connection limit.
#[test]
fn web_sockets_need_room_too() {
    let member = Single::start_with(|command| *command = with_open_files(command, 160));
    let request = "GET /v3/watch HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                   sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    let open = |wait: Duration| {
        let mut socket = TcpStream::connect(member.address).expect("the system takes it");
        socket.write_all(request.as_bytes()).expect("sent");
        socket.set_read_timeout(Some(wait)).expect("a time");
        let mut answer = [0; 12];
        socket.read_exact(&mut answer).map(|()| (socket, answer))
    };
    let sockets: Vec<_> = (0..80).map(|_| open(Duration::from_secs(20)).expect("there is room")).collect();
    assert!(sockets.iter().all(|(_, answer)| answer == b"HTTP/1.1 101"));
    open(Duration::from_millis(300)).expect_err("there is no room");
    drop(sockets);
    open(Duration::from_secs(20)).expect("now there is");
    member.process.end("TERM");
}

#[test]
fn transparent_huge_pages_are_disabled() {
    let member = Single::start("");
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", member.process.id())).expect("Linux has it");
    assert!(status.contains("THP_enabled:\t0"), "{status}");
    member.process.end("TERM");
}

#[test]
fn memory_is_locked_or_the_log_says_what_is_missing() {
    let member = Single::start("--memory-mlock");
    assert_eq!(get(member.address.port(), "/health"), 200);
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", member.process.id())).expect("Linux has it");
    let locked = status.lines().find_map(|line| line.strip_prefix("VmLck:")).expect("it is listed");
    // Which line is logged depends on the privileges of the tests.
    member.log.find(if locked.trim() == "0 kB" { "LimitMEMLOCK=infinity" } else { "locked process memory" });
    member.process.end("TERM");
}

/// Installing a large snapshot takes long, and a liveness probe must not kill the member meanwhile.
#[test]
#[expect(clippy::disallowed_methods, reason = "the other member is beside the test")]
#[ignore = "slow"]
fn a_member_that_waits_for_its_data_lives() {
    let dir = tempfile::tempdir().expect("a directory");
    // A mock peer that lists the members, but never sends a snapshot.
    let other = TcpListener::bind("127.0.0.1:0").expect("some port is free");
    let (peer, theirs, metrics) = (port(), other.local_addr().expect("bound").port(), port());
    std::thread::spawn(move || {
        let mut silent = Vec::new();
        for stream in other.incoming() {
            let (mut stream, mut request) = (stream.expect("a connection"), [0; 1024]);
            let len = stream.read(&mut request).unwrap_or_default();
            if request[..len].starts_with(b"GET /members") {
                let members = format!(
                    r#"[{{"id":1,"peerURLs":["http://127.0.0.1:{theirs}"],"name":"a","clientURLs":["http://a:1"]}},{{"id":2,"peerURLs":["http://127.0.0.1:{peer}"]}}]"#
                );
                let len = members.len();
                _ = write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nx-etcd-cluster-id: c1\r\ncontent-length: {len}\r\n\r\n{members}"
                );
            }
            silent.push(stream);
        }
    });
    let socket = dir.path().join("notify");
    let manager = manager(&socket);
    let mut args = member(dir.path(), port(), peer);
    args.extend([
        "--initial-cluster-state=existing".to_owned(),
        format!("--initial-cluster=a=http://127.0.0.1:{theirs},default=http://127.0.0.1:{peer}"),
        format!("--listen-metrics-urls=http://127.0.0.1:{metrics}"),
    ]);
    let (_running, _lines) = Running::begin(keelson(&args).env("NOTIFY_SOCKET", &socket));
    assert_eq!(told(&manager), "EXTEND_TIMEOUT_USEC=60000000");
    for (path, status) in [("/livez", 200), ("/readyz", 503), ("/metrics", 503)] {
        assert_eq!(get(metrics, path), status, "{path}");
    }
}

#[test]
#[ignore = "slow"]
fn discovery_extends_the_start_timeout() {
    let dir = tempfile::tempdir().expect("a directory");
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let socket = dir.path().join("notify");
    let manager = manager(&socket);
    let mut args = member(dir.path(), port(), port());
    args.retain(|arg| !arg.starts_with("--initial-cluster="));
    args.push("--discovery-token=blue".to_owned());
    args.push(format!("--discovery-endpoints=http://{}", silent.local_addr().expect("bound")));
    let _running = Running::begin(keelson(&args).env("NOTIFY_SOCKET", &socket));
    assert_eq!(told(&manager), "EXTEND_TIMEOUT_USEC=60000000");
}

#[cfg(target_os = "linux")]
#[test]
fn no_thread_that_a_client_waits_for_has_a_low_priority() {
    let member = Single::start("");
    let tasks = std::fs::read_dir(format!("/proc/{}/task", member.process.id())).expect("its threads");
    let stats = tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("stat")).ok());
    let nice = std::collections::BTreeMap::from_iter(stats.filter_map(|stat| {
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        Some((name.to_owned(), fields.split(' ').nth(16)?.to_owned()))
    }));
    for name in ["keelson-hash", "keelson-backup", "keelson-history"] {
        assert_eq!(nice[name], nice["keelson"], "{name}");
    }
}
