//! `keelson-client` with endpoints that are down, reset streams or do not respond.

use std::cell::Cell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use client::{Client, Error, Isolation};
use http_body_util::BodyExt as _;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::ServiceExt as _;

use crate::common::program::port;
use crate::common::{Connection, served, soon, until};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Executes the request, then resets its stream.
    Reset,
    /// Executes the request, and never responds.
    Hang,
    /// Rejects the request.
    NoLeader,
    /// Does not know the comparison target 1000.
    Older,
}

/// Starts a proxy for `server`. Returns its URL, and the fault that it applies to every request.
pub(crate) async fn proxy(server: SocketAddr) -> (String, Arc<Mutex<Option<Fault>>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let (upstream, fault) = (Connection::new(server).await, Arc::new(Mutex::new(None)));
    let switch = Arc::clone(&fault);
    let service = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
        let (upstream, fault) = (upstream.clone(), *fault.lock());
        async move {
            if fault == Some(Fault::NoLeader) {
                return Ok(Status::unavailable("etcdserver: no leader").into_http());
            }
            if fault == Some(Fault::Older) {
                let (parts, body) = request.into_parts();
                let mut message = body.collect().await.expect("a body").to_bytes().to_vec();
                // Change the field `target` from 1000 to 1001.
                while let Some(at) = memchr::memmem::find(&message, &[0x10, 0xe8, 0x07]) {
                    message[at + 1] += 1;
                }
                let body = Body::new(http_body_util::Full::new(bytes::Bytes::from(message)));
                let response = upstream.oneshot(http::Request::from_parts(parts, body)).await;
                return Ok(response.expect("a response").map(Body::new));
            }
            let response = upstream.oneshot(request.map(Body::new)).await.expect("a response");
            let Some(fault) = fault else { return Ok(response.map(Body::new)) };
            response.collect().await.expect("a body");
            if fault == Fault::Hang {
                std::future::pending::<()>().await;
            }
            Err(std::io::Error::other("reset"))
        }
    });
    tokio::spawn(async move {
        let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(builder.serve_connection(TokioIo::new(stream), service.clone()));
        }
    });
    (url, switch)
}

/// What a TCP proxy does with a connection, instead of forwarding the client's next bytes.
#[derive(Debug, Clone, Copy)]
enum Outage {
    /// Keeps the connection open, and never forwards again.
    Silence,
    /// Declares that it has processed no open stream, as a member does that shuts down.
    GoAway,
    Close,
}

/// Starts a TCP proxy for `server`. Returns its address, and a queue of outages of which each hits one
/// connection.
async fn tcp_proxy(server: SocketAddr) -> (String, Arc<Mutex<VecDeque<Outage>>>) {
    async fn forward(
        mut client: TcpStream,
        server: SocketAddr,
        outages: Arc<Mutex<VecDeque<Outage>>>,
    ) -> std::io::Result<()> {
        const GOAWAY: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let mut server = TcpStream::connect(server).await?;
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        let (mut up, mut down, mut is_spoken_to) = (vec![0; 1 << 14], vec![0; 1 << 14], false);
        loop {
            tokio::select! {
                len = client.read(&mut up) => {
                    let (len, outage) = (len?, outages.lock().pop_front());
                    match outage {
                        None if len > 0 => server.write_all(&up[..len]).await?,
                        None | Some(Outage::Close) => return Ok(()),
                        Some(Outage::Silence) => break,
                        Some(Outage::GoAway) => break client.write_all(&GOAWAY).await?,
                    }
                    is_spoken_to = true;
                }
                len = server.read(&mut down), if is_spoken_to => match len? {
                    0 => return Ok(()),
                    len => client.write_all(&down[..len]).await?,
                },
            }
        }
        std::future::pending().await
    }
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let (address, outages) = (listener.local_addr().expect("an address").to_string(), Arc::default());
    let queue = Arc::clone(&outages);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(forward(stream, server, Arc::clone(&outages)));
        }
    });
    (address, queue)
}

/// Commits a put that has no comparison, so a repeated commit would take a second revision.
async fn commit_key(client: &Client) -> Result<i64, Error> {
    let mut transaction = client.begin(Isolation::Snapshot);
    transaction.put("key", "value");
    transaction.commit().await
}

#[test]
#[ignore = "slow"]
fn reads_fail_over_and_commits_only_if_they_had_no_effect() {
    served(async |running| {
        let (url, switch) = proxy(running.client).await;
        let builder = Client::builder([url, format!("127.0.0.1:{}", port()), running.client.to_string()]);
        for fault in [Fault::Reset, Fault::Hang, Fault::NoLeader] {
            *switch.lock() = None;
            let timeout = Duration::from_secs(if fault == Fault::Hang { 2 } else { 20 });
            let connect =
                async || builder.clone().request_timeout(timeout).connect().await.expect("connected");
            let (reader, writer) = (connect().await, connect().await);
            let before = reader.revision().await.expect("a revision");
            *switch.lock() = Some(fault);
            let mut transaction = reader.begin(Isolation::Snapshot);
            let (read, written) = tokio::join!(transaction.get("key"), commit_key(&writer));
            read.expect("read at the last endpoint");
            match (fault, written) {
                (Fault::NoLeader, Ok(_)) | (Fault::Reset | Fault::Hang, Err(Error::Unknown(_))) => {}
                other => panic!("{other:?}"),
            }
            until(async || reader.revision().await.expect("a revision") > before).await;
            assert_eq!(commit_key(&writer).await.expect("it has left the proxy"), before + 2, "{fault:?}");
        }
    });
}

#[test]
fn a_stored_commit_is_not_reported_as_refused() {
    served(async |running| {
        let (url, switch) = proxy(running.client).await;
        let client = Client::new(Channel::from_shared(url).expect("a URL").connect_lazy());
        *switch.lock() = Some(Fault::Reset);
        let result = commit_key(&client).await;
        assert!(matches!(result, Err(Error::Unknown(_))), "{result:?}");
        *switch.lock() = None;
        assert!(client.begin(Isolation::Snapshot).get("key").await.expect("read").is_some());
    });
}

#[test]
fn no_transaction_fails_with_one_of_two_endpoints_down() {
    served(async |running| {
        let (down, up) = (format!("127.0.0.1:{}", port()), running.client.to_string());
        for endpoints in [[&down, &up], [&up, &down]] {
            let client = Client::builder(endpoints).connect().await.expect("connected");
            for _ in 0..100 {
                commit_key(&client).await.expect("committed");
            }
        }
    });
}

#[test]
fn after_the_retry_timeout_the_error_names_each_endpoint() {
    served(async |running| {
        let ((url, switch), down) = (proxy(running.client).await, format!("127.0.0.1:{}", port()));
        let builder = Client::builder([&url, &down]).retry_timeout(Duration::from_millis(50));
        let client = builder.connect().await.expect("connected");
        *switch.lock() = Some(Fault::NoLeader);
        let Err(Error::Refused(status)) = commit_key(&client).await else { panic!("not refused") };
        let text = status.message();
        assert!(
            text.contains("no leader") && text.contains(&format!("{down}: Connection refused")),
            "{text}"
        );
    });
}

#[test]
fn callers_with_a_shorter_timeout_leave_a_frozen_member() {
    served(async |running| {
        let (frozen, outages) = tcp_proxy(running.client).await;
        let builder =
            Client::builder([frozen, running.client.to_string()]).request_timeout(Duration::from_secs(600));
        for timeout in [Duration::from_millis(100), Duration::from_millis(400)] {
            outages.lock().clear();
            let client = builder.clone().connect().await.expect("connected");
            outages.lock().extend([Outage::Silence; 1000]);
            until(async || matches!(tokio::time::timeout(timeout, commit_key(&client)).await, Ok(Ok(_))))
                .await;
        }
    });
}

/// Keepalive pings would replace the connection only after the deadline of `soon`.
#[test]
#[ignore = "slow"]
fn a_silent_connection_is_replaced() {
    served(async |running| {
        let (address, outages) = tcp_proxy(running.client).await;
        let builder = Client::builder([address]).request_timeout(Duration::from_millis(500));
        let client = builder.connect().await.expect("connected");
        outages.lock().push_back(Outage::Silence);
        soon(client.revision()).await.expect("read on a new connection");
        outages.lock().push_back(Outage::Silence);
        until(async || tokio::time::timeout(Duration::from_millis(200), client.revision()).await.is_ok())
            .await;
    });
}

#[test]
#[ignore = "slow"]
fn a_commit_that_was_not_sent_or_not_processed_is_retried() {
    served(async |running| {
        let (address, outages) = tcp_proxy(running.client).await;
        let builder = Client::builder([address]).request_timeout(Duration::from_secs(2));
        let client = builder.connect().await.expect("connected");
        let before = client.revision().await.expect("a revision");
        // The last two outages hit new connections, on which the member has sent nothing.
        outages.lock().extend([Outage::GoAway, Outage::Close, Outage::Silence]);
        assert_eq!(soon(commit_key(&client)).await.expect("committed"), before + 1);
        assert!(outages.lock().is_empty());
    });
}

#[test]
fn no_commit_fails_during_clean_restarts() {
    served(async |running| {
        let client = Client::builder([running.client.to_string()]).connect().await.expect("connected");
        let before = client.revision().await.expect("a revision");
        let (commits, is_done) = (Cell::new(0), Cell::new(false));
        let write = async || {
            while !is_done.get() {
                commit_key(&client).await.expect("committed");
                commits.set(commits.get() + 1);
            }
        };
        let restart = async {
            for _ in 0..3 {
                let goal = commits.get() + 8;
                until(async || commits.get() >= goal).await;
                running.restart().await;
            }
            is_done.set(true);
        };
        tokio::join!(restart, write(), write(), write(), write());
        assert_eq!(client.revision().await.expect("a revision"), before + commits.get());
    });
}

#[test]
#[ignore = "slow"]
fn at_the_deadline_only_a_commit_in_flight_is_unknown() {
    served(async |running| {
        let (url, switch) = proxy(running.client).await;
        let client = Client::builder([url]).connect().await.expect("connected");
        *switch.lock() = Some(Fault::Hang);
        for is_reading in [true, false] {
            let timeout = Duration::from_millis(if is_reading { 50 } else { 1000 });
            let run = client.transaction(Isolation::Snapshot).timeout(timeout).run(async |transaction| {
                if is_reading {
                    transaction.get("key").await?;
                }
                transaction.put("key", "value");
                Ok::<_, Error>(())
            });
            match (is_reading, soon(run).await) {
                (true, Err(Error::Refused(status))) | (false, Err(Error::Unknown(status))) => {
                    assert_eq!(status.message(), "the transaction's deadline has passed");
                }
                other => panic!("{other:?}"),
            }
        }
    });
}
