//! `keelson-client` with endpoints that are down, reset streams or do not respond.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use client::{Client, Error, Isolation};
use http_body_util::BodyExt as _;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::ServiceExt as _;

use crate::common::program::port;
use crate::common::{Connection, served, until};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Executes the request, then resets its stream.
    Reset,
    /// Executes the request, and never responds.
    Hang,
    /// Rejects the request.
    NoLeader,
}

/// Starts a proxy for `server`. Returns its URL, and the fault that it applies to every request.
async fn proxy(server: SocketAddr) -> (String, Arc<Mutex<Option<Fault>>>) {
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

/// Has no comparison, so a repeated commit would take a second revision.
async fn put(client: &Client) -> Result<i64, Error> {
    let mut transaction = client.begin(Isolation::Snapshot);
    transaction.put("key", "value");
    transaction.commit().await
}

#[test]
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
            let (read, written) = tokio::join!(transaction.get("key"), put(&writer));
            read.expect("read at the last endpoint");
            match (fault, written) {
                (Fault::NoLeader, Ok(_)) | (Fault::Reset | Fault::Hang, Err(Error::Unknown(_))) => {}
                other => panic!("{other:?}"),
            }
            until(async || reader.revision().await.expect("a revision") > before).await;
            assert_eq!(put(&writer).await.expect("it has left the proxy"), before + 2, "{fault:?}");
        }
    });
}

#[test]
fn a_stored_commit_is_not_reported_as_refused() {
    served(async |running| {
        let (url, switch) = proxy(running.client).await;
        let client = Client::new(Channel::from_shared(url).expect("a URL").connect_lazy());
        *switch.lock() = Some(Fault::Reset);
        let result = put(&client).await;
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
                put(&client).await.expect("committed");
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
        let Err(Error::Refused(status)) = put(&client).await else { panic!("not refused") };
        let text = status.message();
        assert!(
            text.contains("no leader") && text.contains(&format!("{down}: Connection refused")),
            "{text}"
        );
    });
}
