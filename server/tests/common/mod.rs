//! An in-process server on free ports, and clients for it.

#![allow(dead_code, unreachable_pub, reason = "each test file uses a part of this module of its own")]
#![allow(clippy::disallowed_methods, reason = "the server runs beside the test, which waits for it")]

pub mod auth;
pub mod authority;
pub mod bolt;
mod calls;
pub mod hosts;
pub mod kv;
pub mod program;
pub mod scrape;
pub mod single;
pub mod surroundings;
pub mod topology;
pub mod wal;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::{Buf as _, BufMut as _, Bytes};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use server_base::client::{Client, ClientOptions};
use server_base::config::{Allowed, ListenUrl};
use server_base::settings::Access;
use server_base::settings::{ListenSettings, Settings};
use server_member::serve::Server;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tonic::Status;
use tonic::body::Body;
use tower::Service;

pub use server_base::client::rpc as clients;

/// The largest message that a test's server takes, bytes: etcd's default and 512 KiB.
pub const LARGEST: usize = 1_572_864 + 512 * 1024;

/// Settings of a server on free ports: one for clients, one for metrics, one for peers.
pub fn settings(data_dir: &Path) -> Settings {
    let any = || vec![ListenUrl::tcp("127.0.0.1", 0)];
    let peer_urls = vec!["http://127.0.0.1:2380".to_owned()];
    let member = raft::request::Member { id: 0xd2, peer_urls: peer_urls.clone(), ..Default::default() };
    Settings {
        raft_groups: 0,
        auto_compaction: server_base::config::AutoCompaction::Off,
        name: "default".to_owned(),
        data_dir: data_dir.to_owned(),
        listen: ListenSettings {
            // The port is reserved, so that a restart gets it again.
            client: vec![ListenUrl::tcp("127.0.0.1", testbed::port())],
            client_http: Vec::new(),
            metrics: any(),
            peer: any(),
            tls: None,
            peer_tls: None,
            access: Access { hosts: Allowed::All, origins: Allowed::Only(Vec::new()) },
            has_gateway: true,
            has_profiles: false,
            reuse_port: false,
            max_concurrent_streams: u32::MAX,
            keepalive_interval: None,
            keepalive_timeout: None,
            keepalive_min_time: Duration::from_secs(5),
        },
        bootstrap: Ok(raft::Origin { division: topology::division(), ..raft::Origin::alone(0xc1, member) }),
        dialer: raft::Dialer::nobody(),
        replication_factor: None,
        compression: Default::default(),
        member_rules: raft::MemberRules::default(),
        force_new_cluster: false,
        peer_urls,
        client_urls: vec!["http://127.0.0.1:2379".to_owned()],
        heartbeat_ms: 100,
        election_ms: 1000,
        max_txn_ops: 128,
        max_request_bytes: 1_572_864,
        answer_bytes: 16 << 20,
        release_memory: || {},
        part_keys: 4,
        narrow_changes_max: 4,
        quota_bytes: 2 << 30,
        kept_log_bytes: 1 << 30,
        clears_alarms: true,
        scrub_interval: Duration::ZERO,
        compare_ms: 0,
        wall_clock: || 0,
        progress_interval_ms: 600_000,
        // bcrypt's minimum cost, for speed.
        auth: server_base::auth::AuthSettings { bcrypt_cost: 4, ..Default::default() },
        observation: server_base::settings::Observation::default(),
        traces: None,
        engine: engine::Options::default(),
        shards_max: 2,
        signals: false,
        flags: Default::default(),
    }
}

/// A running server and its temporary data directory.
pub struct Running {
    server: Option<Server>,
    peers: Option<topology::Peers>,
    /// The address of the client listener.
    pub client: SocketAddr,
    /// The address of the metrics listener.
    pub metrics: SocketAddr,
    /// The address of the peer listener.
    pub peer: SocketAddr,
    dir: tempfile::TempDir,
}

/// Runs `test` against a server on a new directory, and checks that the server then stops cleanly. The test's
/// runtime is dropped first, which closes its clients.
pub fn served(test: impl AsyncFnOnce(&mut Running)) {
    served_as(|_| (), test);
}

/// As [`served`], with settings that `adjust` has changed.
pub fn served_as(adjust: impl FnOnce(&mut Settings), test: impl AsyncFnOnce(&mut Running)) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut settings = settings(dir.path());
    adjust(&mut settings);
    served_with(settings, dir, test);
}

/// As [`served`], with `settings`, whose data is in `dir`.
pub fn served_with(settings: Settings, dir: tempfile::TempDir, test: impl AsyncFnOnce(&mut Running)) {
    let (server, peers) = topology::Peers::start(settings);
    let [client, metrics, peer] = server.addresses().try_into().expect("three listeners");
    let mut running = Running { server: Some(server), peers, client, metrics, peer, dir };
    block_on(test(&mut running));
    if let Some(server) = running.server.take() {
        end(server);
    }
}

/// Stops a server, and panics unless it stops cleanly.
pub fn end(server: Server) {
    server.stop();
    server.wait().expect("it ends well");
}

impl Running {
    /// Opens a new connection to the client listener.
    pub async fn connect(&self) -> Connection {
        Connection::new(self.client).await
    }

    /// Waits until `/health` succeeds. A member of a replica set serves before its groups have leaders, and
    /// is unhealthy until then.
    pub async fn until_healthy(&self) {
        until(async || page(self.metrics, "GET", "/health").await.status == 200).await;
    }

    /// Stops the server cleanly, and restarts it on the same data and client port.
    pub async fn restart(&mut self) {
        self.end().await;
        self.start().await;
    }

    /// Starts the stopped server on the same data and client port.
    pub async fn start(&mut self) {
        let mut settings = settings(self.dir.path());
        settings.listen.client = vec![ListenUrl::tcp("127.0.0.1", self.client.port())];
        if let Some(peers) = &self.peers {
            peers.reconnect(&mut settings);
        }
        let started = tokio::task::spawn_blocking(move || Server::start(settings)).await.expect("no panic");
        let server = started.expect("it starts again");
        [self.client, self.metrics, self.peer] = server.addresses().try_into().expect("three listeners");
        self.server = Some(server);
    }

    /// Stops the server, and panics unless it stops cleanly.
    pub async fn end(&mut self) {
        let server = self.server.take().expect("it runs");
        tokio::task::spawn_blocking(move || end(server)).await.expect("it ends well");
    }
}

/// A connection for generated clients.
#[derive(Clone)]
pub struct Connection(http2::SendRequest<Body>);

impl Connection {
    /// Opens a plaintext HTTP/2 connection.
    pub async fn new(address: SocketAddr) -> Connection {
        let stream = TcpStream::connect(address).await.expect("the server listens");
        // A request is written in two parts; the second would wait 40 ms for the first to be acknowledged.
        stream.set_nodelay(true).expect("a socket that is open");
        Connection::over(stream).await
    }

    /// Performs the HTTP/2 handshake on `stream`.
    pub async fn over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Connection {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        // Late frames for cancelled calls must not count as protocol errors.
        builder.max_concurrent_reset_streams(10_000);
        let handshake = builder.handshake(TokioIo::new(stream));
        let (sender, connection) = handshake.await.expect("it speaks HTTP/2");
        tokio::spawn(connection);
        Connection(sender)
    }
}

impl Service<http::Request<Body>> for Connection {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, hyper::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        // Generated clients know only the path.
        let path = request.uri().path_and_query().expect("a path").as_str();
        *request.uri_mut() = format!("http://localhost{path}").parse().expect("a URI");
        Box::pin(self.0.send_request(request))
    }
}

/// A gRPC codec that passes messages through as raw bytes.
#[derive(Debug, Clone, Copy)]
pub struct RawCodec;

impl tonic::codec::Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl tonic::codec::Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut tonic::codec::EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl tonic::codec::Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut tonic::codec::DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// An HTTP response.
#[derive(Debug)]
pub struct Page {
    /// The HTTP status code.
    pub status: u16,
    /// The response headers.
    pub headers: http::HeaderMap,
    /// The response body as text.
    pub text: String,
}

/// Sends an HTTP/1.1 request without a body.
pub async fn page(address: SocketAddr, method: &str, path: &str) -> Page {
    let stream = TcpStream::connect(address).await.expect("the server listens");
    page_with(stream, method, path, &[("host", "localhost")]).await
}

/// Sends an HTTP/1.1 request with `headers` over `stream`.
pub async fn page_with(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> Page {
    use http_body_util::{BodyExt as _, Empty};
    let (parts, body) = exchange(stream, method, path, headers, Empty::new()).await.into_parts();
    let text = body.collect().await.expect("a body").to_bytes();
    Page {
        status: parts.status.as_u16(),
        headers: parts.headers,
        text: String::from_utf8(text.to_vec()).expect("text"),
    }
}

/// Sends an HTTP/1.1 request over `stream`, and returns the response with its body unread.
pub async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: impl http_body::Body<Data = Bytes, Error = std::convert::Infallible> + Send + Unpin + 'static,
) -> http::Response<Incoming> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.expect("it speaks HTTP/1");
    tokio::spawn(connection);
    let request = http::Request::builder().method(method).uri(path);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    sender.send_request(request.body(body).expect("a request")).await.expect("a response")
}

/// A runtime on the current thread.
pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
}

/// Runs `future` on a runtime of its own, whose tasks end with it.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    runtime().block_on(future)
}

/// The client of the subcommands, connected to `address`.
pub async fn connect(address: SocketAddr) -> Client {
    let options = ClientOptions { endpoints: vec![address.to_string()], ..ClientOptions::default() };
    soon(Client::connect(&options)).await.expect("connected")
}

/// Waits for `answer`, and panics after [`topology::deadline`].
pub async fn soon<T>(answer: impl Future<Output = T>) -> T {
    tokio::time::timeout(topology::deadline(), answer).await.expect("a response before the deadline")
}

/// Polls until `holds` does, within the deadline of [`soon`].
pub async fn until(mut holds: impl AsyncFnMut() -> bool) {
    soon(async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

/// Retries `attempt` until it succeeds. Panics with its last error once `limit` has passed.
pub async fn within<T, E: std::fmt::Display>(
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let deadline = Instant::now() + limit;
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(error) => assert!(Instant::now() < deadline, "after {limit:?}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Retries `attempt` for a minute, to outlast elections and repairs.
pub async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    const DEADLINE: Duration = Duration::from_secs(60);
    let attempt = async || {
        let done = tokio::time::timeout(DEADLINE, attempt()).await.ok().flatten();
        done.ok_or_else(|| format!("timed out waiting for {what}"))
    };
    within(DEADLINE, attempt).await
}

/// The address of a port on 127.0.0.1.
pub fn local(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

/// The entries of a directory.
pub fn paths(dir: impl AsRef<Path>) -> Vec<PathBuf> {
    std::fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path()).collect()
}

/// This process's resident memory. The allocator's free memory is released first, because it varies by 80 MiB
/// between runs.
pub fn resident_bytes() -> u64 {
    // SAFETY: it may be called by any thread at any time.
    unsafe { libc::malloc_trim(0) };
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).expect("it says");
    let kib: u64 = line.split_whitespace().nth(1).expect("a number").parse().expect("a number");
    kib * 1024
}
