//! Polls the other members' statuses during the vote on which etcd log to import. A request to a slow peer
//! stays in flight from one poll to the next, and that peer's previous response is used meanwhile. Votes
//! never change, so an outdated status is safe.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::has_same_flags;
use raft::request::Member;
use sorted::{DynSort as _, VecMap};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::protocol::{Ballot, ROUTE, Status, Switched};
use crate::serve::startup::polling::WaitLog;
use crate::settings::Settings;

/// How long a polling round waits for responses to its status requests.
const ROUND_TIMEOUT: Duration = Duration::from_secs(1);

/// The peers to poll: the members in any member's etcd log, since a lagging log may lack some.
#[derive(Default)]
pub(super) struct Peers {
    by_id: VecMap<u64, Peer>,
    /// The status requests in flight, at most one per peer.
    requests: JoinSet<(u64, Result<Status, String>)>,
}

#[derive(Default)]
struct Peer {
    urls: Vec<String>,
    has_request: bool,
    last_response: Option<Result<Status, String>>,
    log: WaitLog,
}

impl Peers {
    pub(super) fn learn(&mut self, members: &[Member]) {
        for member in members {
            let urls = &mut self.by_id.entry(member.id).or_default().urls;
            urls.extend_from_slice(&member.peer_urls);
            urls.dyn_sort();
            urls.dedup();
        }
    }

    /// The statuses of the other members of this cluster. Logs each request that has failed.
    pub(super) async fn poll(&mut self, own: &Ballot, settings: &Settings) -> (Vec<Ballot>, Vec<Switched>) {
        self.by_id.remove(&own.member_id);
        self.round(settings).await;
        let (mut voting, mut switched) = (Vec::new(), Vec::new());
        for (id, Peer { urls, last_response, log, .. }) in &mut self.by_id {
            let Some(response) = last_response.clone() else { continue };
            match response {
                Ok(Status::Voting(peer)) if peer.cluster_id == own.cluster_id => voting.push(peer),
                Ok(Status::Switched(peer)) if has_same_flags(peer.cluster_id, own.cluster_id) => {
                    switched.push(peer)
                }
                other => {
                    let reason = other.err().unwrap_or_else(|| {
                        format!(
                            "{} belongs to another cluster, or has other --raft-groups or --raft-boundaries",
                            urls.join(",")
                        )
                    });
                    log.waiting(
                        "peer takes no part in the switch from etcd",
                        format!("member {id:x}: {reason}"),
                    );
                }
            }
        }
        voting.iter().for_each(|peer| self.learn(&peer.members));
        (voting, switched)
    }

    async fn round(&mut self, settings: &Settings) {
        let mut awaited = BTreeSet::new();
        for (&id, peer) in self.by_id.iter_mut().filter(|(_, peer)| !peer.has_request) {
            let (urls, tls) = (peer.urls.clone(), settings.listen.peer_tls.clone());
            self.requests.spawn(async move { (id, ROUTE.get(&urls, tls.as_ref()).await) });
            peer.has_request = true;
            awaited.insert(id);
        }
        let deadline = Instant::now() + ROUND_TIMEOUT;
        loop {
            let ended = if awaited.is_empty() {
                self.requests.try_join_next()
            } else {
                timeout_at(deadline, self.requests.join_next()).await.ok().flatten()
            };
            let Some(ended) = ended else { return };
            let (id, response) = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
            let peer = self.by_id.get_mut(&id).expect("no peer is removed");
            (peer.has_request, peer.last_response) = (false, Some(response));
            awaited.remove(&id);
        }
    }
}
