//! The status page's port: who gets its data, and what the data says. `scripts/tests/status-page/check.sh`
//! tests the page in a browser.

use serde_json::{Value, json};
use server_base::protocol::pb::etcdserverpb::PutRequest;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::common::auth::enable_auth;
use crate::common::authority::Authority;
use crate::common::hosts::Hosts;
use crate::common::kv::{put, try_put};
use crate::common::program::{READY, keelson, port, run_at, succeeds};
use crate::common::single::Single;
use crate::common::{Connection, Page, eventually, local, page_with, soon, until};

const DATA: [&str; 7] = [
    "/api/cluster",
    "/api/findings",
    "/api/sets",
    "/api/ranges",
    "/api/samples",
    "/api/space",
    "/api/activity",
];
/// Names and passwords.
const USERS: [(&str, &str); 2] = [("root", "root"), ("alice", "alice")];
const LOCAL: (&str, &str) = ("host", "localhost");

/// Starts a member with a status page; returns it with its client port and its status port.
fn start(scheme: &str, more: &[String]) -> (Single, u16, u16) {
    let (client, status) = (port(), port());
    let member = Single::start_with(|command| {
        command.arg(format!("--listen-client-urls={scheme}://127.0.0.1:{client}"));
        command.arg(format!("--listen-status-urls={scheme}://127.0.0.1:{status}"));
        command.arg("--bcrypt-cost=4").args(more);
    });
    (member, client, status)
}

async fn connect(port: u16) -> TcpStream {
    TcpStream::connect(("127.0.0.1", port)).await.expect("it listens")
}

async fn get(port: u16, path: &str, header: (&str, &str)) -> Page {
    let headers = if header.0 == "host" { vec![header] } else { vec![LOCAL, header] };
    soon(page_with(connect(port).await, "GET", path, &headers)).await
}

async fn get_json(port: u16, path: &str) -> Value {
    let page = get(port, path, LOCAL).await;
    assert_eq!(page.status, 200, "{path}: {}", page.text);
    serde_json::from_str(&page.text).expect("JSON")
}

/// Logs in. Returns the token, or the whole response on failure.
async fn log_in(port: u16, user: &str, password: &str) -> Result<String, String> {
    let body = json!({ "user": user, "password": password }).to_string();
    let head =
        "POST /api/login HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: application/json";
    let (mut stream, mut response) = (connect(port).await, String::new());
    let request = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.expect("sent");
    soon(stream.read_to_string(&mut response)).await.expect("a response");
    let body = response.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str::<Value>(body).ok());
    body.and_then(|body| body["token"].as_str().map(str::to_owned)).ok_or(response)
}

#[tokio::test]
async fn the_port_shows_keys_as_text_and_serves_nothing_else() {
    let (_running, client, status) = start("http", &[]);
    soon(put(&Connection::over(connect(client).await).await, b"/\xff\x1b/a", "top secret")).await;

    let space = get_json(status, "/api/space?prefix=/%5Cxff").await;
    assert_eq!(space["largest_keys"][0]["key"], r"/\xff\x1b/a");
    for path in DATA {
        assert!(!get_json(status, path).await.to_string().contains("top secret"), "{path} shows a value");
    }
    let index = get(status, "/", ("origin", "http://other.example")).await;
    assert!(index.headers["content-security-policy"].as_bytes().starts_with(b"default-src 'none'"));
    assert!(!index.headers.contains_key("access-control-allow-origin"));
    let long = format!("/api/space?prefix={}", "k".repeat(1025));
    for (port, path, host, want, why) in [
        (status, "/", "localhost", 200, "the page"),
        (status, "/api/cluster", "other.example", 421, "DNS rebinding"),
        (status, "/api/space?prefix=%5Cq", "localhost", 400, "an invalid escape"),
        (status, long.as_str(), "localhost", 400, "a prefix beyond the limit"),
        (status, "/api/activity?sort=size", "localhost", 400, "an unknown order"),
        (status, "/v3/kv/range", "localhost", 404, "no gateway"),
        (client, "/api/cluster", "localhost", 404, "not on the client port"),
    ] {
        assert_eq!(get(port, path, ("host", host)).await.status, want, "{why}");
    }
    soon(try_put(&local(status), "a", "")).await.expect_err("no gRPC");
}

#[tokio::test]
async fn letters_of_any_script_are_escaped_only_for_programs() {
    const SHOWN: &str = r"/größe/設定\x1b";
    let (_running, client, status) = start("http", &[]);
    let mut kv = Connection::over(connect(client).await).await.kv();
    let put = PutRequest { key: "/größe/設定\x1b".into(), value: "v".into(), ..Default::default() };
    // Activity covers only the last seconds.
    until(async || {
        soon(kv.put(put.clone())).await.expect("written");
        get_json(status, "/api/activity?sort=writes").await["keys"][0]["name"] == SHOWN
    })
    .await;
    assert_eq!(get_json(status, "/api/space?prefix=/gr%C3%B6").await["largest_keys"][0]["key"], SHOWN);
    for words in ["top --once", "du", "diff --prefix=/ --rev=1.."] {
        for (format, want) in [(None, SHOWN), (Some("--json"), r"/gr\\xc3\\xb6")] {
            soon(kv.put(put.clone())).await.expect("written");
            let mut command = keelson(&[]);
            command.args(words.split(' ')).args(format).arg(format!("--endpoints=127.0.0.1:{client}"));
            let text = succeeds(&mut command);
            assert!(text.contains(want), "{words}: {text}");
        }
    }
}

#[tokio::test]
async fn with_authentication_only_root_gets_data() {
    let (_running, client, status) = start("http", &[]);
    // What was cached before must not be served either.
    get_json(status, "/api/space").await;
    enable_auth(Connection::over(connect(client).await).await, &USERS, None).await;

    let rejected = log_in(status, "root", "wrong").await.expect_err("a wrong password");
    assert!(rejected.starts_with("HTTP/1.1 401"), "{rejected}");
    let root = log_in(status, "root", "root").await.expect("a token");
    let alice = log_in(status, "alice", "alice").await.expect("a token");
    assert_eq!(get(status, "/", LOCAL).await.status, 200, "the login form");
    for path in DATA {
        assert_eq!(get(status, path, LOCAL).await.status, 401, "{path} without a token");
        for (token, want) in [("wrong.1", 401), (alice.as_str(), 403), (root.as_str(), 200)] {
            let page = get(status, path, ("authorization", &format!("Bearer {token}"))).await;
            assert_eq!(page.status, want, "{path}: {}", page.text);
        }
    }
}

#[tokio::test]
async fn client_certificates_apply_as_on_the_client_port() {
    let dir = tempfile::tempdir().expect("a directory");
    let (authority, ca) = (Authority::new("ours"), dir.path().join("ca.crt"));
    std::fs::write(&ca, &authority.pem).expect("written");
    let (certificate, key) = authority.issue("", "127.0.0.1", |_| {}).write(dir.path(), "server");
    let flags = [
        format!("--cert-file={}", certificate.display()),
        format!("--key-file={}", key.display()),
        format!("--trusted-ca-file={}", ca.display()),
        "--client-cert-auth".to_owned(),
    ];
    let (_running, client, status) = start("https", &flags);
    let user = |name| authority.client(Some(&authority.issue(name, "a.local", |_| {})));
    let stream = user("root").connect(client, "h2").await.expect("accepted");
    enable_auth(Connection::over(stream).await, &USERS, None).await;
    for (name, want) in [("root", 200), ("alice", 403), ("", 401)] {
        let stream = user(name).connect(status, "http/1.1").await.expect("accepted");
        let page = soon(page_with(stream, "GET", "/api/cluster", &[("host", "any.example")])).await;
        assert_eq!(page.status, want, "{name:?}: {}", page.text);
        if want == 200 {
            let cluster: Value = serde_json::from_str(&page.text).expect("JSON");
            let expiry = &cluster["members"][0]["dates"]["certificate_expiry_seconds"];
            assert!(expiry.as_u64() > cluster["time_seconds"].as_u64(), "{cluster}");
        }
    }
    let anonymous = async {
        let mut stream = authority.client(None).connect(status, "http/1.1").await?;
        stream.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await?;
        stream.read_u8().await
    };
    soon(anonymous).await.expect_err("no certificate");
}

#[tokio::test]
async fn members_report_their_state_and_a_missing_one_is_named() {
    let (mut hosts, status) = (Hosts::with_topology(""), [port(), port()]);
    for (n, port) in status.into_iter().enumerate() {
        let quota = format!("--quota-backend-bytes={}", (n + 1) << 30);
        hosts.spawn(n, 2, &format!("{quota} --listen-status-urls=http://127.0.0.1:{port}"));
    }
    hosts.logs(0, READY);
    let other_member = async || get_json(status[0], "/api/cluster").await["members"][1].take();
    let is_present = |other: &Value| other["name"] == "m1" && other["missing"].is_null();
    let other =
        soon(eventually("the other member", async || Some(other_member().await).filter(is_present))).await;
    assert_eq!(other["state"]["quota_bytes"], 2u64 << 30, "its own quota");
    assert_eq!(other["lag_revisions"], 0);
    assert!(other["state"]["disk_bytes"].as_u64() > Some(0), "{other}");

    assert_eq!(other["dates"], json!({"last_backup_seconds": null, "certificate_expiry_seconds": null}));
    succeeds(&mut hosts.keelson(&format!("backup --endpoints={} --to backups", hosts.address(1))));
    until(async || other_member().await["dates"]["last_backup_seconds"].as_u64() > Some(1_700_000_000)).await;

    hosts.kill(1);
    let other = other_member().await;
    assert_eq!((&other["missing"], &other["state"]), (&json!("did not respond within 1 s"), &Value::Null));
    // The data is still served without a quorum.
    for path in DATA {
        get_json(status[0], path).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn sets_and_moves_are_shown_also_while_a_set_is_down() {
    let (mut hosts, status) = (Hosts::new("--replication-factor=3 --raft-boundaries=m"), port());
    hosts.spawn(0, 6, &format!("--listen-status-urls=http://127.0.0.1:{status}"));
    hosts.start_together(&[1, 2, 3, 4, 5], 6, "");
    hosts.logs(0, READY);
    for words in ["sets pause", "ranges move m --to=1"] {
        until(async || run_at(hosts.address(0), &Vec::from_iter(words.split(' '))).is_ok()).await;
    }
    until(async || get_json(status, "/api/sets").await["sets"][1]["state"] == "active").await;
    (3..6).for_each(|n| hosts.kill(n));
    until(async || get_json(status, "/api/sets").await["sets"][1]["state"] == "unavailable").await;

    let shown = get_json(status, "/api/sets").await;
    let (own, lost) = (&shown["sets"][0], &shown["sets"][1]);
    assert_eq!(own["figures"]["quota_bytes"], 2_u64 << 30);
    assert_eq!(lost["members"].as_array().map(Vec::len), Some(3));
    assert_eq!(json!([lost["groups"], lost["figures"], shown["paused"]]), json!([[2], null, true]));
    let queued =
        json!({"start": "m", "end": null, "from_set": 1, "to_set": 0, "moved_keys": 0, "moved_bytes": 0});
    assert_eq!(shown["moves"], json!([queued]));
}
