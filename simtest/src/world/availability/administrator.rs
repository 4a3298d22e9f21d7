//! Sends the `move-leader` and member changes of the availability phase. Any of them may fail; the cluster
//! must serve afterwards.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use super::plan::Action;
use crate::client::{Client, MemberRequest};
use crate::world::member::peer_url;
use crate::world::{Access, Trace};

/// The host of a member that is added and never starts.
pub(super) const ABSENT_HOST: usize = 99;
/// The request timeout, which is etcdctl's default.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// A client of every member.
pub(super) struct Administrator {
    /// Each member's id and client, indexed by rank.
    members: Vec<(u64, Client)>,
    trace: Trace,
}

impl Administrator {
    /// Connects to `members`, which are given as pairs of ID and host.
    pub(super) async fn connect(access: &Access, members: Vec<(u64, usize)>) -> Administrator {
        let mut members = Vec::from_iter(members.into_iter().map(|(id, host)| (id, access.client(host))));
        for (_, client) in &mut members {
            // This request only serves to open the connection.
            let _ = client.members(&MemberRequest::List).await;
        }
        Administrator { members, trace: access.trace.clone() }
    }

    /// Performs an action after a `delay`. Returns whether it is known to have taken effect.
    pub(super) async fn perform(&self, delay: Duration, action: Action) -> bool {
        sleep(delay).await;
        self.trace.event("fault", format_args!("{action:?}"));
        match action {
            Action::MoveLeader { to } => self.move_leader(self.members[to].0).await,
            Action::Remove { member } => {
                self.change(MemberRequest::Remove { id: self.members[member].0 }).await.is_some()
            }
            Action::Add { is_learner } => {
                let url = peer_url(ABSENT_HOST);
                let members = self.change(MemberRequest::Add { peer_url: url.clone(), is_learner }).await;
                let added = members.into_iter().flatten().find(|member| member.peer_urls.contains(&url));
                if let Some(added) = &added {
                    self.move_leader(added.id).await;
                }
                added.is_some()
            }
            // A replacement needs a new machine, so the world's operator performs it.
            Action::Replace { .. } => true,
        }
    }

    /// Only a member that believes it is the leader accepts this request.
    async fn move_leader(&self, to: u64) -> bool {
        self.first_success(|mut client| async move { client.move_leader(to).await.ok() }).await.is_some()
    }

    async fn change(&self, request: MemberRequest) -> Option<Vec<raft::request::Member>> {
        let request = &request;
        self.first_success(|mut client| async move { Some(client.members(request).await.ok()?.members) })
            .await
    }

    /// Sends a request to all members at once, since any may be unavailable.
    async fn first_success<T, F: Future<Output = Option<T>>>(
        &self,
        request: impl Fn(Client) -> F,
    ) -> Option<T> {
        let calls: FuturesUnordered<_> =
            self.members.iter().map(|(_, client)| request(client.clone())).collect();
        timeout(TIMEOUT, calls.filter_map(std::future::ready).next()).await.ok()?
    }
}
