//! Connections in real networks: floods, slow paths, proxies, unusual clients, and several spellings of an
//! address.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use crate::common::hosts::Hosts;
use crate::common::kv::try_put;
use crate::common::program::{READY, Running, keelson, member, port, succeeds};
use crate::common::scrape::Scrape;
use crate::common::single::Single;
use crate::common::surroundings::{Proxy, with_open_files};
use crate::common::{local, page, soon, until};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

fn advertising(own: &str, cluster: &str) -> String {
    format!("--initial-advertise-peer-urls={own} --initial-cluster={cluster}")
}

async fn add_learner(hosts: &Hosts, url: &str) {
    hosts.connect(0).await.add_member(url, true).await.unwrap();
}

#[tokio::test]
async fn floods_on_all_ports_leave_descriptors_for_storage_peers_and_probes() {
    let (mut hosts, http, metrics) = (Hosts::with_topology(""), port(), port());
    let (mut flooded, socket) = (hosts.command(0, 2, ""), hosts.root().join("socket"));
    flooded.args(["--listen-client-http-urls", &url(http)]);
    flooded.arg(format!("--listen-metrics-urls={},unix://{}", url(metrics), socket.display()));
    let (_flooded, lines) = Running::begin(with_open_files(&flooded, 160).current_dir(hosts.root()));
    hosts.start(1, 2, "");
    let established = hosts.connect(0).await;
    until(async || try_put(&established, "k", "").await.is_ok()).await;
    hosts.kill(1);

    let flood = |port| (0..120).map(|_| TcpStream::connect(local(port)).unwrap()).collect::<Vec<_>>();
    let floods = [hosts.address(0).port(), hosts.peer_address(0).port(), http, metrics].map(flood);
    let _local: Vec<_> = (0..120).map(|_| UnixStream::connect(&socket).unwrap()).collect();
    for mut stream in floods.iter().flatten() {
        // After a request the connections do not time out. Some are closed already.
        let _ = stream.write_all(b"GET /version HTTP/1.1\r\nhost: a\r\n\r\n");
    }
    lines.find("too many connections");
    hosts.start(1, 2, "");
    until(async || try_put(&established, "k", "").await.is_ok()).await;
    let open =
        Scrape::new(&soon(page(local(metrics), "GET", "/metrics")).await.text).value("process_open_fds");
    assert!(open <= 150.0, "{open} descriptors leave less than half of the headroom");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_joins_although_connecting_takes_longer_than_the_election_timeout() {
    let mut hosts = Hosts::with_topology("");
    let proxies = [0, 1].map(|n| Proxy::to(hosts.peer_address(n).port()));
    proxies[0].set_connect_delay(Duration::from_millis(1100));
    let [via_a, via_b] = proxies.each_ref().map(|proxy| url(proxy.address().port()));
    hosts.start(0, 0, &advertising(&via_a, &format!("m0={via_a}")));
    add_learner(&hosts, &via_b).await;
    let flags = advertising(&via_b, &format!("m0={via_a},m1={via_b}"));
    hosts.start(1, 0, &format!("{flags} --initial-cluster-state=existing"));
}

/// `127.1` is a name to Keelson, which the system resolves without DNS.
#[tokio::test]
#[ignore = "slow"]
async fn one_peer_address_may_be_spelled_in_several_ways() {
    let mut hosts = Hosts::with_topology("");
    let names = [0, 1].map(|n| format!("http://127.1:{}", hosts.peer_address(n).port()));
    let named = |n: usize| advertising(&names[n], &format!("m0={},m1={}", names[0], names[1]));
    hosts.start(0, 1, &format!("--initial-advertise-peer-urls={}", names[0]));
    add_learner(&hosts, &hosts.peer_url(1)).await;
    hosts.start(1, 0, &format!("{} --initial-cluster-state=existing", named(1)));

    // Restore with the numeric address, and start with the name.
    let run = |hosts: &Hosts, args: &str| succeeds(&mut hosts.keelson(args));
    run(&hosts, &format!("backup --endpoints={} --to=backups", hosts.client_url(0)));
    (0..2).for_each(|n| hosts.kill(n));
    for (n, own) in names.iter().enumerate() {
        let member = format!("--data-dir=restored/m{n} --name=m{n} --initial-advertise-peer-urls={own}");
        let cluster = hosts.initial_cluster(&[0, 1]);
        run(&hosts, &format!("restore --from=backups {member} {cluster} {}", hosts.shared_flags));
        hosts.spawn(n, 0, &format!("--data-dir=restored/m{n} {}", named(n)));
    }
    hosts.logs(0, READY);
}

#[tokio::test]
async fn a_proxy_gets_the_host_and_is_named_if_it_drops_the_upgrade() {
    let (hosts, proxy) = (Hosts::with_topology(""), port());
    let listener = TcpListener::bind(local(proxy)).unwrap();
    listener.set_nonblocking(true).unwrap();
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    let cluster = format!("{},b=http://127.1:{proxy}", hosts.initial_cluster(&[0]));
    let (_a, lines) = hosts.begin(0, 0, &cluster);
    // The peer behind the proxy starts late.
    for status in [502, 502, 426, 426] {
        let mut stream = soon(listener.accept()).await.unwrap().0.into_std().unwrap();
        stream.set_nonblocking(false).unwrap();
        let head: Vec<_> =
            BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        assert!(head.contains(&format!("host: 127.1:{proxy}")), "{head:?}");
        stream.write_all(format!("HTTP/1.1 {status} \r\ncontent-length: 0\r\n\r\n").as_bytes()).unwrap();
    }
    assert!(lines.find("drops the Upgrade header").contains("proxy_set_header Upgrade $http_upgrade"));
}

/// An HTTP/2 client that sends what libraries do not, and fails on any stream reset.
struct Frames {
    socket: TcpStream,
    encoder: loona_hpack::Encoder<'static>,
    decoder: loona_hpack::Decoder<'static>,
}

impl Frames {
    fn connect(port: u16) -> Frames {
        let mut socket = TcpStream::connect(local(port)).unwrap();
        socket.set_nodelay(true).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
        Frames { socket, encoder: loona_hpack::Encoder::new(), decoder: loona_hpack::Decoder::new() }
    }

    fn send(&mut self, kind: u8, flags: u8, stream: u8, payload: &[u8]) {
        let len = (payload.len() as u32).to_be_bytes();
        self.socket.write_all(&[&len[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()).unwrap();
    }

    fn post(&mut self, stream: u8, authority: &str, path: &str, header: (&str, &str)) {
        let fields =
            [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", authority), header];
        let block = self.encoder.encode(fields.map(|(name, value)| (name.as_bytes(), value.as_bytes())));
        self.send(HEADERS, END_HEADERS, stream, &block);
    }

    /// The gRPC status of the next response, or else its HTTP status.
    fn status(&mut self) -> String {
        let mut fields = Vec::new();
        loop {
            let mut head = [0; 9];
            self.socket.read_exact(&mut head).unwrap();
            let [a, b, c, kind, flags, ..] = head;
            let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
            self.socket.read_exact(&mut payload).unwrap();
            assert_ne!(kind, RST_STREAM, "a stream was reset: {head:?}");
            if kind == HEADERS {
                fields.extend(self.decoder.decode(&payload).unwrap());
            }
            if matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0 {
                let (_, status) = fields.into_iter().rfind(|(name, _)| name.ends_with(b"status")).unwrap();
                return String::from_utf8(status).unwrap();
            }
        }
    }
}

const GRPC: (&str, &str) = ("content-type", "application/grpc");
const JSON: (&str, &str) = ("content-type", "application/json");

#[test]
fn any_authority_is_served_and_none_passes_the_host_whitelist() {
    let member = Single::start("--host-whitelist=localhost");
    for authority in ["127.0.0.1:1,127.0.0.1:2", "tmp%2Fs.sock", "/run/s", "#initially=[a:1;b:2]", "", "a:1"]
    {
        let mut frames = Frames::connect(member.address.port());
        for (stream, path, kind, want) in [
            (1, "/etcdserverpb.Maintenance/Status", GRPC, "0"),
            (3, "/etcdserverpb.Cluster/MemberList", GRPC, "0"),
            (5, "/v3/kv/range", JSON, "421"),
        ] {
            frames.post(stream, authority, path, kind);
            frames.send(DATA, END_STREAM, stream, &[0; 5]);
            assert_eq!(frames.status(), want, "{authority:?} {path}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_response_before_the_request_body_is_not_followed_by_a_reset() {
    let (dir, [grpc, peer, http, metrics]) = (tempfile::tempdir().unwrap(), [(); 4].map(|()| port()));
    let mut command = keelson(&member(dir.path(), grpc, peer));
    let _running = Running::ready(command.args([
        "--listen-client-http-urls",
        &url(http),
        "--listen-metrics-urls",
        &url(metrics),
    ]));
    let requests = [
        (http, "/v3/kv/range", ("grpc-timeout", "soon"), "400"),
        (http, "/v3/none", ("content-length", "5"), "404"),
        (metrics, "/none", JSON, "404"),
        (peer, "/keelson/raft", JSON, "426"),
        (grpc, "/v3/kv/range", JSON, "2"),
        (grpc, "/etcdserverpb.KV/None", GRPC, "12"),
    ];
    // The requests are sent concurrently, since a response waits a second for the body.
    let begun = requests.map(|(port, path, header, _)| {
        let mut frames = Frames::connect(port);
        frames.post(1, "a", path, header);
        frames
    });
    for (mut frames, (_, path, header, want)) in begun.into_iter().zip(requests) {
        assert_eq!(frames.status(), want, "{path}");
        // A reset would arrive before the next response.
        frames.post(3, "a", path, header);
        frames.send(DATA, END_STREAM, 3, &[0; 5]);
        assert_eq!(frames.status(), want, "{path}");
    }
}
