//! Tells the members of this member's history from those of a history that was abandoned after a lost quorum.
//!
//! A forced cluster keeps its cluster ID. The survivor removes the members that it knows, but the old cluster
//! may have gained others while the survivor was down. So in a forced cluster, a peer that is not in the
//! member list must present the same fork digest. A recovered cluster has a new ID, which is enough.
//! Its members end each rejection with their [`Descent`], so that the peer can tell its operator what happened.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::types::request::Member;

/// Tells a [`Descent`] from whatever else may end a handshake response.
const DESCENT_MAGIC: u32 = 0x4b52_4543;

/// This member's history, for the handshake.
#[derive(Clone)]
pub struct Ancestry {
    /// Identifies the forced clusters in this history; 0 if there is none.
    pub fork_digest: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Whether the member list decides if a peer is admitted.
    pub is_listed: Arc<dyn Fn(u64) -> bool + Send + Sync>,
    /// The clusters from which this member was recovered. Their members are notified of their removal, so
    /// that they stop serving the old history.
    pub former_clusters: BTreeSet<u64>,
}

impl Ancestry {
    /// Whether `member`, which presents `fork_digest`, may belong to an abandoned history.
    pub(super) fn excludes(&self, member: u64, fork_digest: u64) -> bool {
        let own = (self.fork_digest)();
        own != 0 && own != fork_digest && !(self.is_listed)(member)
    }

    /// What a member of the cluster `cluster_id` reports; `None` if that was never recovered.
    pub(super) fn descent(&self, cluster_id: u64) -> Option<Descent> {
        let former_clusters = Some(self.former_clusters.clone()).filter(|it| !it.is_empty())?;
        Some(Descent { magic: DESCENT_MAGIC, cluster_id, former_clusters })
    }
}

/// A recovered cluster's ID, and those of the clusters that it has replaced.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Descent {
    magic: u32,
    pub(super) cluster_id: u64,
    pub(super) former_clusters: BTreeSet<u64>,
}

impl Descent {
    pub(super) fn decode(bytes: &[u8]) -> Option<Descent> {
        postcard::from_bytes(bytes).ok().filter(|it: &Descent| it.magic == DESCENT_MAGIC)
    }
}

/// A peer's report that this member was removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Removal {
    pub peer: u64,
    /// Whether the peer says that it was recovered from this member's cluster.
    pub is_recovery: bool,
}

impl Removal {
    /// The peer, as `members` describe it.
    pub fn peer_among(self, members: Vec<Member>) -> Member {
        let listed = members.into_iter().find(|member| member.id == self.peer);
        listed.unwrap_or_else(|| Member { id: self.peer, ..Member::default() })
    }

    /// Logs why this member stops.
    pub fn log(self, members: Vec<Member>) {
        let Member { id, name, peer_urls, .. } = self.peer_among(members);
        let (peer, peer_urls) = (format!("{id:x}"), peer_urls.join(","));
        if self.is_recovery {
            tracing::error!(
                peer,
                name,
                peer_urls,
                "stopping because a peer was recovered as a new cluster, which replaces this one. If that is intended, keep this member \
                 stopped. If it was a mistake, stop that peer, run `keelson recover --undo` on it, and start this member again on its \
                 data directory"
            );
        } else {
            tracing::warn!(peer, name, peer_urls, "a peer reports that this member was removed");
        }
    }
}

impl Default for Ancestry {
    /// A history that was never forced or recovered.
    fn default() -> Self {
        Ancestry {
            fork_digest: Arc::new(|| 0),
            is_listed: Arc::new(|_| false),
            former_clusters: BTreeSet::new(),
        }
    }
}
