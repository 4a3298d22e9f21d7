//! The joining side of `--auto-join`: a starting member reports its status, queries its peers until it can
//! found or join a cluster, and after joining promotes itself from learner to voter.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::response::{IntoResponse as _, Response};
use futures_util::future::join_all;
use http::{Method, StatusCode};
use raft::request::{Member, MemberChange};
use raft::{Division, Origin, Store};
use tokio::time::sleep;

use super::AutoJoin;
use super::decision::{Decision, decide};
use super::protocol::{self, Admitted, JoinRequest, Status};
use crate::config::ids;
use crate::serve::startup::polling::{RETRY_PAUSE, WaitLog, json};
use crate::tls::Tls;

/// The state of an `--auto-join` member from its start until its store is open.
pub(in crate::serve) struct Candidate {
    settings: AutoJoin,
    tls: Option<Arc<Tls>>,
    /// The ID that this member takes if it has no data.
    id: u64,
    /// Whether the member reports itself to its peers as having no data. Once false, it never becomes true
    /// again.
    is_empty: AtomicBool,
}

impl Candidate {
    /// Creates a candidate with a new member ID. `seed` must differ from one start to the next.
    pub(in crate::serve) fn new(
        settings: &AutoJoin,
        tls: Option<Arc<Tls>>,
        has_data: bool,
        seed: u64,
    ) -> Candidate {
        Candidate {
            id: ids::member_id(&settings.myself().peer_urls, &format!("auto-join {seed}")),
            settings: settings.clone(),
            tls,
            is_empty: AtomicBool::new(!has_data),
        }
    }

    /// Responds to a peer's request before the store is open: with this member's status on the status route,
    /// and with 503 otherwise.
    pub(in crate::serve) fn respond(&self, method: &Method, path: &str) -> Response {
        if method != Method::GET || path != protocol::PATH {
            return (StatusCode::SERVICE_UNAVAILABLE, "the member has no store yet\n").into_response();
        }
        json(&if self.is_empty.load(Ordering::SeqCst) {
            let name = self.settings.myself().name.clone();
            Status::Empty { name, id: self.id, fingerprint: self.settings.fingerprint() }
        } else {
            Status::Member
        })
    }

    /// For a member without data: waits until it may found a cluster or has been admitted to one, and returns
    /// its identity.
    pub(in crate::serve) async fn found_or_join(&self) -> Origin {
        let mut log = WaitLog::default();
        let origin = loop {
            let Some(members) = self.find_cluster(false, &mut log).await else { break self.found() };
            match self.join(&members).await {
                Ok(origin) => break origin,
                Err(reason) => log.waiting("waiting to be admitted to the cluster", reason),
            }
            sleep(RETRY_PAUSE).await;
        };
        self.is_empty.store(false, Ordering::SeqCst);
        origin
    }

    /// Waits until the peers' states are known, and returns whether this member is the only one with data.
    /// Called on the member that `--auto-join-recover` names.
    pub(in crate::serve) async fn is_sole_survivor(&self) -> bool {
        let Some(members) = self.find_cluster(true, &mut WaitLog::default()).await else {
            return true;
        };
        tracing::warn!(
            member = members[0].name,
            "--auto-join-recover is ignored because another member has data"
        );
        false
    }

    /// Returns the peers that belong to a cluster, at least one; or `None` once this member may found one.
    async fn find_cluster(&self, has_data: bool, log: &mut WaitLog) -> Option<Vec<&Member>> {
        let peers: Vec<&Member> = self.settings.peers().collect();
        let mut previous = None;
        loop {
            let responses =
                join_all(peers.iter().map(|peer| protocol::status(&peer.peer_urls, self.tls.as_ref()))).await;
            match decide(&self.settings, has_data, previous.take().as_deref(), &responses) {
                Decision::Exists(members) => return Some(members.into_iter().map(|n| peers[n]).collect()),
                Decision::Found => return None,
                Decision::Confirm(ids) => previous = Some(ids),
                Decision::Wait(reason) => {
                    log.waiting("waiting for peers before bootstrapping or joining a cluster", reason)
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn found(&self) -> Origin {
        tracing::info!("no listed member has data; bootstrapping a new cluster");
        let myself = Member { id: self.id, ..self.settings.myself().clone() };
        // The cluster id is new too, so that neither an old volume nor a backup directory mistakes this
        // cluster for an earlier one.
        let origin = Origin::alone(ids::cluster_id(&[self.id]), myself);
        let division = &self.settings.listed.division;
        // With several sets the flags have boundaries even for one group.
        if division.groups > 1 { Origin { division: division.clone(), ..origin } } else { origin }
    }

    async fn join(&self, peers: &[&Member]) -> Result<Origin, String> {
        let Member { name, peer_urls, .. } = self.settings.myself().clone();
        let request = JoinRequest {
            id: self.id,
            name,
            peer_urls,
            token: self.settings.token.clone(),
            set: self.settings.listed_set(),
        };
        let mut reasons = Vec::new();
        for peer in peers {
            match protocol::join(&peer.peer_urls, self.tls.as_ref(), &request).await {
                Ok(Admitted { cluster_id, members, has_formed })
                    if members.iter().any(|member| member.id == self.id) =>
                {
                    tracing::info!(via = peer.name, member_id = %format_args!("{:x}", self.id), "admitted to the cluster");
                    self.settings.joins_formed.store(has_formed, Ordering::SeqCst);
                    // The raft groups come with the copy of the store.
                    let division = Division::default();
                    return Ok(Origin { cluster_id, member_id: self.id, founds: false, members, division });
                }
                Ok(_) => reasons.push(format!("the response of {} does not list this member", peer.name)),
                Err(reason) => reasons.push(reason),
            }
        }
        Err(reasons.join("; "))
    }
}

/// Requests this member's promotion for as long as it is a learner. The leader grants it once the member has
/// caught up. A standby requests nothing.
pub(in crate::serve) async fn promote_self(store: Store) {
    let id = store.member_id();
    let is_learner = || store.members().iter().any(|member| member.id == id && member.is_learner);
    // Only a member that has published its name counts as started, which the rules for later changes require.
    if !is_learner() || store.is_standby() || store.joined().await.is_err() {
        return;
    }
    let mut log = WaitLog::default();
    while is_learner() {
        match store.member_change(MemberChange::Promote(id)).await {
            Ok(_) => return tracing::info!("promoted from learner to voter"),
            Err(raft::Error::Stopped) => return,
            Err(error) => log.waiting("waiting to be promoted from learner", error.to_string()),
        }
        sleep(RETRY_PAUSE).await;
    }
}
