//! The requests of `--auto-join`, as JSON over HTTP/1.1 on the peer port, behind its TLS.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /keelson/join` | [`Status`] |
//! | `POST /keelson/join` with a [`JoinRequest`] | [`Admitted`], or an error status with the reason as text |
//! | `POST /keelson/join-set` with a `JoinRequest` that has a [`ListedSet`] | The same |
//!
//! Members without the flag respond with 404. Unknown fields are ignored; an unknown state
//! is an error.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use raft::request::Member;
use serde::{Deserialize, Serialize};

use crate::serve::startup::polling::{Route, STATUS_TIMEOUT};
use crate::tls::Tls;

pub(super) const PATH: &str = "/keelson/join";
const ROUTE: Route = Route { path: PATH, if_missing: "it runs without --auto-join, or is an etcd" };
pub(super) const SET_PATH: &str = "/keelson/join-set";
const SET_ROUTE: Route = Route { path: SET_PATH, ..ROUTE };
/// Most peer URLs of one member.
pub(super) const URLS_MAX: usize = 64;
/// Timeout for admitting a member. After it, the joining member retries.
pub(super) const ADMISSION_TIMEOUT: Duration = Duration::from_secs(15);

/// Whether a member belongs to a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub(super) enum Status {
    /// The member has no data. A process that has once reported otherwise never reports this again.
    Empty {
        name: String,
        /// The member ID that this process has generated.
        id: u64,
        /// The fingerprint of its cluster flags.
        fingerprint: u64,
    },
    /// The member has an identity in a cluster, with or without a quorum.
    Member,
}

/// A request to join the cluster, replacing any member with the same peer URLs. Idempotent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct JoinRequest {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) peer_urls: Vec<String>,
    /// `--initial-cluster-token`.
    pub(super) token: String,
    /// The member's replica set; `None` unless the flags list several sets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) set: Option<ListedSet>,
}

/// The replica set that a member is listed in. Members are given by their peer URLs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ListedSet {
    /// The peer URLs of each member of the set, including the requester, in the order listed.
    pub(super) members: Vec<Vec<String>>,
    /// The members of the set that is listed before it; none for the first set.
    pub(super) previous: Vec<Vec<String>>,
    /// The fingerprint of the requester's cluster flags, as in [`Status::Empty`].
    pub(super) fingerprint: u64,
}

/// The response to a join request: the cluster, including the new member.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Admitted {
    pub(super) cluster_id: u64,
    pub(super) members: Vec<Member>,
    /// Whether the responding member has stopped waiting for its listed members.
    #[serde(default)]
    pub(super) has_formed: bool,
}

/// The status of the member at `urls`, from the first URL that responds.
pub(super) async fn status(urls: &[String], tls: Option<&Arc<Tls>>) -> Result<Status, String> {
    ROUTE.get(urls, tls).await
}

/// Sends `request` to the member at `urls`, trying one URL after the other.
pub(super) async fn join(
    urls: &[String],
    tls: Option<&Arc<Tls>>,
    request: &JoinRequest,
) -> Result<Admitted, String> {
    let body = serde_json::to_vec(request).expect("plain data");
    let route = if request.set.is_some() { SET_ROUTE } else { ROUTE };
    let mut reasons = Vec::new();
    for url in urls {
        match route.call(url, tls, Method::POST, body.clone(), ADMISSION_TIMEOUT + STATUS_TIMEOUT).await {
            Ok(admitted) => return Ok(admitted),
            Err(reason) => reasons.push(reason),
        }
    }
    Err(reasons.join("; "))
}
