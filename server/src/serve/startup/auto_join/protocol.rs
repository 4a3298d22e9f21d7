//! The requests of `--auto-join`, as JSON over HTTP/1.1 on the peer port, behind its TLS.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /keelson/join` | [`Status`] |
//! | `POST /keelson/join` with a [`JoinRequest`] | [`Admitted`], or an error status with the reason as text |
//!
//! Older members, and those without the flag, respond with 404. Unknown fields are ignored; an unknown state is an error.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select_ok;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use raft::request::Member;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::peers;
use crate::tls::Tls;

pub(super) const PATH: &str = "/keelson/join";
/// Largest body of a request or a response.
pub(super) const BODY_BYTES_MAX: usize = 1024 * 1024;
/// Most peer URLs of one member.
pub(super) const URLS_MAX: usize = 64;
/// Time for a status, including name lookups on both sides and the handshake.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Time in which a member admits another or gives up; the request is then repeated.
pub(super) const ADMISSION_TIMEOUT: Duration = Duration::from_secs(15);

/// Whether a member belongs to a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub(super) enum Status {
    /// It has no data. A process that has once reported otherwise never reports this again.
    Empty {
        name: String,
        /// The member id that this process has drawn.
        id: u64,
        /// Of its cluster flags.
        fingerprint: u64,
    },
    /// It has an identity in a cluster, with or without a quorum.
    Member,
}

/// Requests a place in the cluster, instead of any member with the same peer URLs. Idempotent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct JoinRequest {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) peer_urls: Vec<String>,
    /// `--initial-cluster-token`.
    pub(super) token: String,
}

/// The cluster, with the new member in it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Admitted {
    pub(super) cluster_id: u64,
    pub(super) members: Vec<Member>,
}

/// The status of the member at `urls`, from the first URL that gives one.
pub(super) async fn status(urls: &[String], tls: Option<&Arc<Tls>>) -> Result<Status, String> {
    if urls.is_empty() {
        return Err("it has no peer URL".to_owned());
    }
    let calls = urls.iter().map(|url| Box::pin(call(url, tls, Method::GET, Vec::new(), STATUS_TIMEOUT)));
    select_ok(calls).await.map(|(status, _)| status)
}

/// Sends `request` to the member at `urls`, trying one URL after the other.
pub(super) async fn join(
    urls: &[String],
    tls: Option<&Arc<Tls>>,
    request: &JoinRequest,
) -> Result<Admitted, String> {
    let body = serde_json::to_vec(request).expect("plain data");
    let mut reasons = Vec::new();
    for url in urls {
        match call(url, tls, Method::POST, body.clone(), ADMISSION_TIMEOUT + STATUS_TIMEOUT).await {
            Ok(admitted) => return Ok(admitted),
            Err(reason) => reasons.push(reason),
        }
    }
    Err(reasons.join("; "))
}

async fn call<T: DeserializeOwned>(
    url: &str,
    tls: Option<&Arc<Tls>>,
    method: Method,
    body: Vec<u8>,
    timeout: Duration,
) -> Result<T, String> {
    let request = Request::builder().method(method).uri(PATH).header(header::HOST, "keelson");
    let request = request.body(Full::new(Bytes::from(body))).expect("a valid request");
    let exchange = async {
        let response = peers::ask(peers::connect(url, tls).await?, request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), BODY_BYTES_MAX).collect().await;
        std::io::Result::Ok((status, body.map_err(std::io::Error::other)?.to_bytes()))
    };
    let reason = match tokio::time::timeout(timeout, exchange).await {
        Ok(Ok((StatusCode::OK, body))) => match serde_json::from_slice(&body) {
            Ok(response) => return Ok(response),
            Err(error) => format!("malformed response: {error}"),
        },
        Ok(Ok((StatusCode::NOT_FOUND, _))) => {
            "it runs without --auto-join, or is an older version or an etcd".to_owned()
        }
        Ok(Ok((status, body))) => {
            let text: String = String::from_utf8_lossy(&body).trim().chars().take(1000).collect();
            format!("{text} (HTTP {})", status.as_u16())
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {} s", timeout.as_secs()),
    };
    Err(format!("{url}: {reason}"))
}
