//! Defines `GET /keelson/switch` on the peer port, with which members read each other's [`Status`] while they
//! vote on which etcd log to import. No request changes anything.
//!
//! Unknown fields are ignored; an unknown state is an error.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use raft::Store;
use raft::request::Member;
use serde::{Deserialize, Serialize};

use super::EntryId;
use crate::serve::startup::polling::{Route, json};

pub(super) const ROUTE: Route = Route {
    path: "/keelson/switch",
    if_missing: "it does not vote: it is an etcd, an older release of Keelson, or has imported its own data. If it serves as Keelson, \
                 replace this member; otherwise stop it, remove its keelson-store if it has one, and start this release on it",
};

/// A member's progress in the switch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub(super) enum Status {
    Voting(Ballot),
    Switched(Switched),
}

/// The status of a member that has only etcd's data so far, including its vote on which etcd log to import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ballot {
    /// etcd's cluster ID, combined with the raft groups if there are several.
    pub(super) cluster_id: u64,
    pub(super) member_id: u64,
    /// The last entry of the member's etcd log.
    pub(super) last: EntryId,
    /// The cluster's members according to this member's etcd log.
    pub(super) members: Vec<Member>,
    /// The set of raft voters at the etcd log's commit index, followed by the set after each later membership
    /// change.
    pub(super) voter_sets: Vec<BTreeSet<u64>>,
    /// The ID of the member that this member voted for; its own ID if its log was chosen. The vote is
    /// durable, and never changes.
    pub(super) vote: Option<u64>,
}

/// The status of a member that has completed the switch from etcd, and has a Keelson store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Switched {
    /// The new cluster's ID.
    pub(super) cluster_id: u64,
    /// The end of the etcd log that was imported.
    pub(super) chosen: EntryId,
    /// The current members.
    pub(super) members: Vec<Member>,
}

impl Switched {
    /// Whether the new cluster has had a quorum, without which no member can publish client URLs.
    pub(super) fn has_served(&self) -> bool {
        self.members.iter().any(|member| !member.client_urls.is_empty())
    }
}

/// Serves the peer port until the member has a store. It has no ballot before etcd's files are read, nor if no
/// vote is needed.
#[derive(Clone)]
pub(in crate::serve) struct Responder(pub(super) Arc<OnceLock<Arc<Mutex<Ballot>>>>);

impl Responder {
    pub(in crate::serve) fn respond(&self, method: &Method, path: &str) -> Response {
        match self.0.get().filter(|_| method == Method::GET && path == ROUTE.path) {
            Some(ballot) => json(&Status::Voting(ballot.lock().clone())),
            None => (StatusCode::SERVICE_UNAVAILABLE, "the member has no store yet\n").into_response(),
        }
    }
}

/// Builds the peer route that reports `Status::Switched`, for a member that has completed the switch from
/// etcd.
pub(super) fn router(store: Store, chosen: EntryId) -> Router {
    let status = move || {
        let switched = Switched { cluster_id: store.cluster_id(), chosen, members: store.members() };
        std::future::ready(json(&Status::Switched(switched)))
    };
    Router::new().route(ROUTE.path, get(status))
}
