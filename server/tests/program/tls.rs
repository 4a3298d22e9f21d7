//! Client TLS: which clients are accepted, how rejections are logged, and certificate reloads.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use rcgen::{ExtendedKeyUsagePurpose, SerialNumber, date_time_ymd};
use server_base::protocol::pb::authpb::UserAddOptions;
use server_base::protocol::pb::etcdserverpb::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, PutRequest, RangeRequest,
    WatchCreateRequest,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::rustls::DEFAULT_VERSIONS;
use tokio_rustls::rustls::version::TLS12;

use crate::common::authority::{Authority, Client, Pair};
use crate::common::clients::etcdserverpb::auth_client::AuthClient;
use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::kv::{open_watch, watch_of};
use crate::common::program::{Lines, Running, keelson, member, port};
use crate::common::{Connection, block_on, page_with, soon};

/// Starts the program on `dir` with `urls` for clients and `more` flags.
fn start(dir: &Path, urls: &str, more: &[String]) -> (Running, Lines) {
    let mut args = member(dir, 1, port());
    args.push(format!("--listen-client-urls={urls}"));
    args.extend_from_slice(more);
    Running::ready(&mut keelson(&args))
}

fn files(pair: &Pair, dir: &Path) -> Vec<String> {
    let (certificate, key) = pair.write(dir, "server");
    vec![format!("--cert-file={}", certificate.display()), format!("--key-file={}", key.display())]
}

/// Requests /health over HTTP/1.1, and returns the status line.
async fn health(client: &Client, port: u16) -> std::io::Result<String> {
    page(client, port, "GET /health").await
}

async fn page(client: &Client, port: u16, what: &str) -> std::io::Result<String> {
    let mut stream = client.connect(port, "http/1.1").await?;
    stream.write_all(format!("{what} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer.lines().next().unwrap_or_default().to_owned())
}

#[test]
fn only_those_with_a_good_certificate_are_let_in() {
    let dir = tempfile::tempdir().expect("a directory");
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    let plain = |_: &mut _| {};
    let good = ours.issue("alice", "good.local", plain);
    let (client, ca, crl) = (port(), dir.path().join("ca.crt"), dir.path().join("revoked.crl"));
    std::fs::write(&ca, &ours.pem).expect("written");
    std::fs::write(&crl, ours.revoke(0x2a17)).expect("written");
    let mut flags = files(&ours.issue("", "127.0.0.1", plain), dir.path());
    flags.extend([
        "--client-cert-auth".to_owned(),
        format!("--trusted-ca-file={}", ca.display()),
        format!("--client-crl-file={}", crl.display()),
        "--client-cert-allowed-hostname=good.local".to_owned(),
    ]);
    let (running, lines) = start(dir.path(), &format!("https://127.0.0.1:{client}"), &flags);
    lines.find("serving client traffic securely");

    let revoked =
        ours.issue("bob", "good.local", |params| params.serial_number = Some(SerialNumber::from(0x2a17)));
    let expired = ours.issue("bob", "good.local", |params| params.not_after = date_time_ymd(2020, 1, 1));
    let for_servers = ours.issue("bob", "good.local", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    block_on(async {
        // A probe that resets its connection logs nothing, or the first rejection below would find its line.
        let probe = TcpStream::connect(("127.0.0.1", client)).await.expect("it listens");
        socket2::SockRef::from(&probe).set_linger(Some(std::time::Duration::ZERO)).expect("set");
        drop(probe);
        assert_eq!(health(&ours.client(Some(&good)), client).await.expect("let in"), "HTTP/1.1 200 OK");
        for (who, want, why) in [
            (ours.client(None), "client didn't provide a certificate", "none"),
            (
                ours.client(Some(&theirs.issue("alice", "good.local", plain))),
                "x509: certificate signed by unknown authority",
                "another authority's",
            ),
            (ours.client(Some(&revoked)), "transport: certificate serial 2a17 revoked", "revoked"),
            (ours.client(Some(&expired)), "certificate has expired or is not yet valid", "expired"),
            (
                ours.client(Some(&for_servers)),
                "certificate specifies an incompatible key usage",
                "a server's",
            ),
            (
                ours.client(Some(&ours.issue("alice", "bad.local", plain))),
                "client certificate authentication failed",
                "another host's",
            ),
            (
                theirs.client(Some(&good)),
                "remote error: tls: unknown certificate authority",
                "who does not trust us",
            ),
        ] {
            soon(health(&who, client)).await.expect_err(why);
            let line = lines.find("rejected connection on client endpoint");
            assert!(line.contains(want) && line.contains(r#""remote-addr":"127.0.0.1:"#), "{why}: {line}");
            let has_names = line.contains(r#""dns-names":"["#);
            assert_eq!(has_names, !matches!(why, "none" | "who does not trust us"), "{why}: {line}");
            assert_eq!(line.contains(r#""subject":"CN="#), has_names, "{why}: {line}");
            assert!(line.contains(r#""remedy":""#), "{why}: {line}");
        }

        // Connections that stay silent, and one that sends plaintext.
        let mut silent = Vec::new();
        for _ in 0..50 {
            silent.push(TcpStream::connect(("127.0.0.1", client)).await.expect("it listens"));
        }
        let mut text = TcpStream::connect(("127.0.0.1", client)).await.expect("it listens");
        text.write_all(b"GET /health HTTP/1.1\r\nhost: a\r\n\r\n").await.expect("sent");
        let mut answer = Vec::new();
        // The server may close or reset the connection.
        let _ = soon(text.read_to_end(&mut answer)).await;
        assert!(!answer.starts_with(b"HTTP"), "nothing is told in the clear");
        lines.find("first record does not look like a TLS handshake");
        assert_eq!(soon(health(&ours.client(Some(&good)), client)).await.expect("let in"), "HTTP/1.1 200 OK");
    });
    running.end("TERM");
}

#[test]
fn grpc_and_pages_share_a_port_also_with_those_in_the_clear() {
    let dir = tempfile::tempdir().expect("a directory");
    let authority = Authority::new("ours");
    let mut flags = files(&authority.issue("", "127.0.0.1", |_| {}), dir.path());
    flags.extend(["--tls-min-version=TLS1.3", "--host-whitelist=known"].map(str::to_owned));
    let client = port();
    let urls = format!("https://127.0.0.1:{client},http://127.0.0.1:{client}");
    let (running, lines) = start(dir.path(), &urls, &flags);
    block_on(async {
        let stream = authority.client(None).connect(client, "h2").await.expect("connected");
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]), "grpc-go insists");
        let put = PutRequest { key: Bytes::from("a"), ..Default::default() };
        KvClient::new(Connection::over(stream).await).put(put.clone()).await.expect("over TLS");
        let address = ([127, 0, 0, 1], client).into();
        KvClient::new(Connection::new(address).await).put(put).await.expect("in the clear");

        let stream = authority.client(None).connect(client, "http/1.1").await.expect("connected");
        let page = page_with(stream, "GET", "/version", &[("host", "unknown")]).await;
        assert_eq!(page.status, 200, "a name in a certificate needs no list: {page:?}");
        let stream = TcpStream::connect(address).await.expect("it listens");
        assert_eq!(page_with(stream, "GET", "/version", &[("host", "unknown")]).await.status, 421);

        soon(health(&Client::new(&authority.pem, None, &[&TLS12]), client)).await.expect_err("too old");
        let line = lines.find("rejected connection on client endpoint");
        assert!(line.contains("client offered only unsupported versions"), "{line}");
    });
    running.end("TERM");
}

/// The bytes that the TLS threads of a process have written.
#[cfg(target_os = "linux")]
fn written_by_tls_threads(pid: u32) -> usize {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("it runs");
    let written = threads.filter_map(|thread| {
        let read = |name| std::fs::read_to_string(thread.as_ref().expect("an entry").path().join(name)).ok();
        read("comm")?.strip_prefix("keelson-tls-")?;
        read("io")?.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse::<usize>().ok())
    });
    written.sum()
}

#[cfg(target_os = "linux")]
#[test]
fn with_many_shards_another_thread_encrypts_for_a_bulk_connection() {
    const PUTS: u8 = 20;
    const VALUE_BYTES: usize = 100_000;
    let (dir, authority, client) =
        (tempfile::tempdir().expect("a directory"), Authority::new("ours"), port());
    let mut args = member(dir.path(), 1, port());
    args.push(format!("--listen-client-urls=https://127.0.0.1:{client}"));
    args.extend(files(&authority.issue("", "127.0.0.1", |_| {}), dir.path()));
    let (running, _lines) = Running::ready(keelson(&args).env("BENCH_KEELSON_SHARDS", "6"));
    block_on(async {
        let stream = authority.client(None).connect(client, "h2").await.expect("connected");
        let connection = Connection::over(stream).await;
        let mut kv = KvClient::new(connection.clone());
        let create = WatchCreateRequest { prev_kv: true, ..watch_of("a", "") };
        let mut events = open_watch(&connection, create).await;
        assert_eq!(written_by_tls_threads(running.id()), 0, "small responses stay on their shard");

        let mut previous = None;
        for value in (0..PUTS).map(|number| Bytes::from(vec![number; VALUE_BYTES])) {
            let put = PutRequest { key: Bytes::from("a"), value: value.clone(), ..Default::default() };
            soon(kv.put(put)).await.expect("written");
            let event = soon(events.message()).await.expect("a response").expect("one").events.remove(0);
            assert!(event.prev_kv.map(|pair| pair.value) == previous, "the previous value");
            previous = event.kv.map(|pair| pair.value);
            let get = soon(kv.range(RangeRequest { key: Bytes::from("a"), ..Default::default() })).await;
            assert!(get.expect("read").into_inner().kvs[0].value == value && previous == Some(value));
        }
        let written = written_by_tls_threads(running.id());
        assert!(written > 2 * usize::from(PUTS) * VALUE_BYTES, "{written} bytes");

        running.signal("TERM");
        let status = soon(events.message()).await.expect_err("the member stops");
        assert_eq!(
            status.code(),
            tonic::Code::Unavailable,
            "the stream's end is sent before the socket closes: {status}"
        );
    });
    assert_eq!(running.exit_code(), Some(0));
}

#[test]
fn files_are_replaced_while_a_watch_goes_on() {
    let dir = tempfile::tempdir().expect("a directory");
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    let ca = dir.path().join("ca.crt");
    std::fs::write(&ca, &old.pem).expect("written");
    let client = port();
    let mut flags = files(&old.issue("", "127.0.0.1", |_| {}), dir.path());
    flags.push(format!("--trusted-ca-file={}", ca.display()));
    let (running, lines) = start(dir.path(), &format!("https://127.0.0.1:{client}"), &flags);
    let alice = |authority: &Authority| authority.client(Some(&authority.issue("alice", "a", |_| {})));
    block_on(async {
        let stream = alice(&old).connect(client, "h2").await.expect("connected");
        let connection = Connection::over(stream).await;
        let mut events = open_watch(&connection, watch_of("a", "")).await;

        // Replace only the certificate at first. Until its key follows, clients get the old pair.
        let pair = new.issue("", "127.0.0.1", |_| {});
        std::fs::write(dir.path().join("server.crt"), &pair.certificate).expect("written");
        tokio::time::sleep(Duration::from_millis(1100)).await;
        assert_eq!(soon(health(&alice(&old), client)).await.expect("let in"), "HTTP/1.1 200 OK");
        lines.find("private key does not match public key");

        pair.write(dir.path(), "server");
        std::fs::write(&ca, &new.pem).expect("written");
        // New connections trigger a reload check, at most once a second.
        let replaced = async {
            while health(&alice(&new), client).await.is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        soon(replaced).await;
        soon(health(&alice(&old), client)).await.expect_err("the old authority is no longer trusted");

        let stream = alice(&new).connect(client, "h2").await.expect("connected");
        let put = PutRequest { key: Bytes::from("a"), ..Default::default() };
        KvClient::new(Connection::over(stream).await).put(put).await.expect("written");
        let event = soon(events.message()).await.expect("it goes on").expect("an event");
        assert_eq!(event.events.len(), 1);
    });
    running.end("TERM");
}

#[test]
fn a_revocation_ends_open_connections() {
    let (dir, ours, client) = (tempfile::tempdir().expect("a directory"), Authority::new("ours"), port());
    let (ca, crl) = (dir.path().join("ca.crt"), dir.path().join("revoked.crl"));
    std::fs::write(&ca, &ours.pem).expect("written");
    std::fs::write(&crl, ours.revoke(9)).expect("written");
    let mut flags = files(&ours.issue("", "127.0.0.1", |_| {}), dir.path());
    flags.extend([
        format!("--trusted-ca-file={}", ca.display()),
        format!("--client-crl-file={}", crl.display()),
    ]);
    let (running, lines) = start(dir.path(), &format!("https://127.0.0.1:{client}"), &flags);
    block_on(async {
        let connect = async |serial: u64| {
            let pair = ours.issue("alice", "a", |params| params.serial_number = Some(serial.into()));
            let stream = ours.client(Some(&pair)).connect(client, "h2").await.expect("connected");
            KvClient::new(Connection::over(stream).await)
        };
        let (mut kept, mut revoked) = (connect(0xaa).await, connect(0xbb).await);
        let get = RangeRequest { key: Bytes::from("a"), ..Default::default() };
        soon(revoked.range(get.clone())).await.expect("not revoked yet");
        std::fs::write(&crl, ours.revoke(0xbb)).expect("written");
        tokio::time::sleep(Duration::from_millis(2100)).await;
        soon(revoked.range(get.clone())).await.expect_err("revoked");
        soon(kept.range(get)).await.expect("another certificate");
    });
    lines.find("certificate was revoked");
    running.end("TERM");
}

#[test]
fn a_certificate_of_its_own_lasts() {
    let dir = tempfile::tempdir().expect("a directory");
    let client = port();
    let urls = format!("https://127.0.0.1:{client}");
    let mut seen = Vec::new();
    for _ in 0..2 {
        let (running, _) = start(dir.path(), &urls, &["--auto-tls".to_owned()]);
        let pem = std::fs::read_to_string(dir.path().join("data/fixtures/client/cert.pem")).expect("kept");
        block_on(async {
            let trusting = Client::new(&pem, None, DEFAULT_VERSIONS);
            assert_eq!(soon(health(&trusting, client)).await.expect("let in"), "HTTP/1.1 200 OK");
        });
        running.end("TERM");
        seen.push(pem);
    }
    assert_eq!(seen[0], seen[1], "a start changes nothing for those who trust it");
}

#[test]
fn the_name_in_a_certificate_is_a_user() {
    let dir = tempfile::tempdir().expect("a directory");
    let (ours, client_port, ca) = (Authority::new("ours"), port(), dir.path().join("ca.crt"));
    std::fs::write(&ca, &ours.pem).expect("written");
    let mut flags = files(&ours.issue("", "127.0.0.1", |_| {}), dir.path());
    flags.extend(["--client-cert-auth".to_owned(), format!("--trusted-ca-file={}", ca.display())]);
    let (_running, _lines) = start(dir.path(), &format!("https://127.0.0.1:{client_port}"), &flags);
    block_on(async {
        let connect = async |name: &str| {
            let stream =
                ours.client(Some(&ours.issue(name, "a.local", |_| {}))).connect(client_port, "h2").await;
            Connection::over(stream.expect("let in")).await
        };
        let mut auth = AuthClient::new(connect("root").await);
        for name in ["root", "alice"] {
            let options = Some(UserAddOptions { no_password: true });
            let add = AuthUserAddRequest { name: name.to_owned(), options, ..Default::default() };
            soon(auth.user_add(add)).await.expect("added");
        }
        let grant = AuthUserGrantRoleRequest { user: "root".to_owned(), role: "root".to_owned() };
        soon(auth.user_grant_role(grant)).await.expect("granted");
        soon(auth.auth_enable(AuthEnableRequest {})).await.expect("enabled");
        for (name, gateway, want, why) in [
            ("root", false, None, "root"),
            ("alice", false, Some("etcdserver: permission denied"), "a user without a role"),
            ("eve", false, Some("etcdserver: permission denied"), "no user"),
            ("", false, Some("etcdserver: user name is empty"), "no name"),
            (
                "root",
                true,
                Some("etcdserver: user name is empty"),
                "a gateway's certificate is not its client's",
            ),
        ] {
            let mut put = tonic::Request::new(PutRequest { key: "a".into(), ..PutRequest::default() });
            if gateway {
                put.metadata_mut().insert("grpcgateway-accept", "*/*".parse().expect("text"));
            }
            let refused = soon(KvClient::new(connect(name).await).put(put)).await.err();
            assert_eq!(refused.as_ref().map(|status| status.message()), want, "{why}");
        }
        for (name, want) in [("root", "HTTP/1.1 400 Bad Request"), ("", "HTTP/1.1 200 OK")] {
            let client = ours.client(Some(&ours.issue(name, "a.local", |_| {})));
            let status = page(&client, client_port, "POST /v3/auth/status").await.expect("answered");
            assert_eq!(status, want, "the JSON gateway would forget {name:?}");
        }
    });
}

/// Without `--client-cert-auth`, a certificate admits the client but does not identify a user.
#[test]
fn the_name_in_a_certificate_may_be_nobodys() {
    let dir = tempfile::tempdir().expect("a directory");
    let (ours, client_port, ca) = (Authority::new("ours"), port(), dir.path().join("ca.crt"));
    std::fs::write(&ca, &ours.pem).expect("written");
    let mut flags = files(&ours.issue("", "127.0.0.1", |_| {}), dir.path());
    flags.push(format!("--trusted-ca-file={}", ca.display()));
    let (_running, lines) = start(dir.path(), &format!("https://127.0.0.1:{client_port}"), &flags);
    block_on(async {
        let client = ours.client(Some(&ours.issue("root", "a.local", |_| {})));
        let connection = Connection::over(client.connect(client_port, "h2").await.expect("let in")).await;
        let mut auth = AuthClient::new(connection.clone());
        let add =
            AuthUserAddRequest { name: "root".to_owned(), password: "r".to_owned(), ..Default::default() };
        soon(auth.user_add(add)).await.expect("added");
        let grant = AuthUserGrantRoleRequest { user: "root".to_owned(), role: "root".to_owned() };
        soon(auth.user_grant_role(grant)).await.expect("granted");
        soon(auth.auth_enable(AuthEnableRequest {})).await.expect("enabled");
        let line = lines.find("/etcdserverpb.Auth/AuthEnable");
        assert!(line.contains(r#""user-name":"""#), "{line}");

        let put = PutRequest { key: "a".into(), ..PutRequest::default() };
        let refused = soon(KvClient::new(connection).put(put)).await.expect_err("no password");
        assert_eq!(refused.message(), "etcdserver: user name is empty");
        let status = page(&client, client_port, "POST /v3/auth/status").await.expect("answered");
        assert_eq!(status, "HTTP/1.1 200 OK", "the JSON gateway forgets nobody");
    });
}

#[test]
fn weak_cipher_suites_and_cas_are_skipped_with_a_warning() {
    const FILES: &str = include_str!("../../testdata/certificates/files.txt");
    let weak =
        FILES.split("== ").find_map(|file| file.strip_prefix("root-rsa1024.crt\n")).expect("a weak CA");
    let dir = tempfile::tempdir().expect("a directory");
    let (ours, client, ca) = (Authority::new("ours"), port(), dir.path().join("ca.crt"));
    std::fs::write(&ca, format!("{weak}{}", ours.pem)).expect("written");
    let mut flags = files(&ours.issue("", "127.0.0.1", |_| {}), dir.path());
    flags.push(format!("--trusted-ca-file={}", ca.display()));
    flags.push(
        "--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305"
            .to_owned(),
    );
    let (running, lines) = start(dir.path(), &format!("https://127.0.0.1:{client}"), &flags);
    lines.find("never negotiated: TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA");
    assert!(lines.find("skipped a weak or unsupported CA certificate").contains("CN=root-rsa1024"));
    block_on(async {
        let alice = Client::new(&ours.pem, Some(&ours.issue("alice", "a", |_| {})), &[&TLS12]);
        let stream = alice.connect(client, "h2").await.expect("accepted");
        let suite = stream.get_ref().1.negotiated_cipher_suite().expect("negotiated").suite();
        assert_eq!(format!("{suite:?}"), "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256");
    });
    running.end("TERM");
}
