//! Client TLS: which clients are accepted, how rejections are logged, and certificate reloads.

use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use rcgen::{ExtendedKeyUsagePurpose, SerialNumber, date_time_ymd};
use server_base::protocol::pb::etcdserverpb::{PutRequest, WatchCreateRequest};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::rustls::DEFAULT_VERSIONS;
use tokio_rustls::rustls::version::TLS12;

use crate::common::auth::enable_auth_without_roles;
use crate::common::authority::{Authority, Client};
use crate::common::kv::{open_watch, put, range, try_put, watch_of};
use crate::common::program::{Lines, Running, keelson, member, port};
use crate::common::{Connection, block_on, eventually, local, page_with, soon};

const CERTIFICATE: [&str; 2] = ["--cert-file=server.crt", "--key-file=server.key"];

/// The files and the client port of a member whose certificate is from the CA `ours`.
struct Site {
    /// The member's working directory, with `server.crt`, `server.key` and `ca.crt`.
    dir: tempfile::TempDir,
    ours: Authority,
    port: u16,
}

impl Site {
    fn new() -> Site {
        let site = Site {
            dir: tempfile::tempdir().expect("a directory"),
            ours: Authority::new("ours"),
            port: port(),
        };
        site.ours.issue("", "127.0.0.1", |_| {}).write(site.dir.path(), "server");
        site.write("ca.crt", &site.ours.pem);
        site
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.dir.path().join(name), content).expect("written");
    }

    /// The member's command, with further `flags`.
    fn command(&self, flags: &str) -> Command {
        let mut command = keelson(&member(self.dir.path(), 1, port()));
        command.arg(format!("--listen-client-urls=https://127.0.0.1:{}", self.port));
        command.args(flags.split_whitespace()).current_dir(&self.dir);
        command
    }

    /// Starts the member with its certificate and further `flags`.
    fn start(&self, flags: &str) -> (Running, Lines) {
        Running::ready(self.command(flags).args(CERTIFICATE))
    }

    /// A client whose certificate has the common name `name`.
    fn user(&self, name: &str) -> Client {
        self.ours.client(Some(&self.ours.issue(name, "a.local", |_| {})))
    }

    async fn connect(&self, client: &Client) -> Connection {
        Connection::over(client.connect(self.port, "h2").await.expect("connected")).await
    }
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
    let (site, theirs) = (Site::new(), Authority::new("theirs"));
    let (ours, client) = (&site.ours, site.port);
    let plain = |_: &mut _| {};
    let good = ours.issue("alice", "good.local", plain);
    site.write("revoked.crl", ours.revoke(0x2a17));
    let (running, lines) = site.start(
        "--client-cert-auth --trusted-ca-file=ca.crt --client-crl-file=revoked.crl \
         --client-cert-allowed-hostname=good.local",
    );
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
    let site = Site::new();
    let (authority, client) = (&site.ours, site.port);
    let urls = format!("--listen-client-urls=https://127.0.0.1:{client},http://127.0.0.1:{client}");
    let (running, lines) = site.start(&format!("{urls} --tls-min-version=TLS1.3 --host-whitelist=known"));
    block_on(async {
        let stream = authority.client(None).connect(client, "h2").await.expect("connected");
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]), "grpc-go insists");
        try_put(&Connection::over(stream).await, "a", "").await.expect("over TLS");
        let address = local(client);
        try_put(&address, "a", "").await.expect("in the clear");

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
    let site = Site::new();
    let (running, _lines) =
        Running::ready(site.command("").args(CERTIFICATE).env("BENCH_KEELSON_SHARDS", "6"));
    block_on(async {
        let connection = site.connect(&site.ours.client(None)).await;
        let create = WatchCreateRequest { prev_kv: true, ..watch_of("a", "") };
        let mut events = open_watch(&connection, create).await;
        assert_eq!(written_by_tls_threads(running.id()), 0, "small responses stay on their shard");

        let mut previous = None;
        for value in (0..PUTS).map(|number| Bytes::from(vec![number; VALUE_BYTES])) {
            soon(put(&connection, "a", &value)).await;
            let event = soon(events.message()).await.expect("a response").expect("one").events.remove(0);
            assert!(event.prev_kv.map(|pair| pair.value) == previous, "the previous value");
            previous = event.kv.map(|pair| pair.value);
            assert!(connection.read("a", "").await.kvs[0].value == value && previous == Some(value));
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
#[ignore = "slow"]
fn files_are_replaced_while_a_watch_goes_on() {
    let (site, new) = (Site::new(), Authority::new("new"));
    let (old, client) = (&site.ours, site.port);
    let (running, lines) = site.start("--trusted-ca-file=ca.crt");
    let alice = |authority: &Authority| authority.client(Some(&authority.issue("alice", "a", |_| {})));
    block_on(async {
        let connection = site.connect(&alice(old)).await;
        let mut events = open_watch(&connection, watch_of("a", "")).await;

        // Replace only the certificate at first. Until its key follows, clients get the old pair.
        let pair = new.issue("", "127.0.0.1", |_| {});
        site.write("server.crt", &pair.certificate);
        tokio::time::sleep(Duration::from_millis(1100)).await;
        assert_eq!(soon(health(&alice(old), client)).await.expect("let in"), "HTTP/1.1 200 OK");
        lines.find("private key does not match public key");

        pair.write(site.dir.path(), "server");
        site.write("ca.crt", &new.pem);
        // New connections trigger a reload check, at most once a second.
        let is_replaced = async || health(&alice(&new), client).await.ok();
        soon(eventually("the new files", is_replaced)).await;
        soon(health(&alice(old), client)).await.expect_err("the old authority is no longer trusted");

        put(&site.connect(&alice(&new)).await, "a", "").await;
        let event = soon(events.message()).await.expect("it goes on").expect("an event");
        assert_eq!(event.events.len(), 1);
    });
    running.end("TERM");
}

#[test]
#[ignore = "slow"]
fn a_revocation_ends_open_connections() {
    let site = Site::new();
    let ours = &site.ours;
    site.write("revoked.crl", ours.revoke(9));
    let (running, lines) = site.start("--trusted-ca-file=ca.crt --client-crl-file=revoked.crl");
    block_on(async {
        let connect = async |serial: u64| {
            let pair = ours.issue("alice", "a", |params| params.serial_number = Some(serial.into()));
            site.connect(&ours.client(Some(&pair))).await.kv()
        };
        let (mut kept, mut revoked) = (connect(0xaa).await, connect(0xbb).await);
        let get = range("a", "");
        soon(revoked.range(get.clone())).await.expect("not revoked yet");
        site.write("revoked.crl", ours.revoke(0xbb));
        tokio::time::sleep(Duration::from_millis(2100)).await;
        soon(revoked.range(get.clone())).await.expect_err("revoked");
        soon(kept.range(get)).await.expect("another certificate");
    });
    lines.find("certificate was revoked");
    running.end("TERM");
}

#[test]
fn a_certificate_of_its_own_lasts() {
    let (site, mut seen) = (Site::new(), Vec::new());
    for _ in 0..2 {
        let (running, _) = Running::ready(&mut site.command("--auto-tls"));
        let pem =
            std::fs::read_to_string(site.dir.path().join("data/fixtures/client/cert.pem")).expect("kept");
        block_on(async {
            let trusting = Client::new(&pem, None, DEFAULT_VERSIONS);
            assert_eq!(soon(health(&trusting, site.port)).await.expect("let in"), "HTTP/1.1 200 OK");
        });
        running.end("TERM");
        seen.push(pem);
    }
    assert_eq!(seen[0], seen[1], "a start changes nothing for those who trust it");
}

#[test]
fn the_name_in_a_certificate_is_a_user() {
    let site = Site::new();
    let (_running, _lines) = site.start("--client-cert-auth --trusted-ca-file=ca.crt");
    block_on(async {
        let connect = async |name: &str| site.connect(&site.user(name)).await;
        enable_auth_without_roles(&connect("root").await, &[("root", None), ("alice", None)]).await;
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
            let refused = soon(connect(name).await.kv().put(put)).await.err();
            assert_eq!(refused.as_ref().map(|status| status.message()), want, "{why}");
        }
        for (name, want) in [("root", "HTTP/1.1 400 Bad Request"), ("", "HTTP/1.1 200 OK")] {
            let status = page(&site.user(name), site.port, "POST /v3/auth/status").await.expect("answered");
            assert_eq!(status, want, "the JSON gateway would forget {name:?}");
        }
    });
}

/// Without `--client-cert-auth`, a certificate admits the client but does not identify a user.
#[test]
fn the_name_in_a_certificate_may_be_nobodys() {
    let site = Site::new();
    let (_running, lines) = site.start("--trusted-ca-file=ca.crt");
    block_on(async {
        let client = site.user("root");
        let connection = site.connect(&client).await;
        enable_auth_without_roles(&connection, &[("root", Some("r"))]).await;
        let line = lines.find("/etcdserverpb.Auth/AuthEnable");
        assert!(line.contains(r#""user-name":"""#), "{line}");

        let refused = soon(try_put(&connection, "a", "")).await.expect_err("no password");
        assert_eq!(refused.message(), "etcdserver: user name is empty");
        let status = page(&client, site.port, "POST /v3/auth/status").await.expect("answered");
        assert_eq!(status, "HTTP/1.1 200 OK", "the JSON gateway forgets nobody");
    });
}

#[test]
fn weak_cipher_suites_and_cas_are_skipped_with_a_warning() {
    const FILES: &str = include_str!("../../testdata/certificates/files.txt");
    let weak =
        FILES.split("== ").find_map(|file| file.strip_prefix("root-rsa1024.crt\n")).expect("a weak CA");
    let site = Site::new();
    let (ours, client) = (&site.ours, site.port);
    site.write("ca.crt", format!("{weak}{}", ours.pem));
    let suites = "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305";
    let (running, lines) = site.start(&format!("--trusted-ca-file=ca.crt --cipher-suites={suites}"));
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
