//! Provides the transport with each peer's addresses and store ID, and with whether it may connect.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sorted::VecMap;
use tokio::runtime::Handle;

use crate::consensus::Memberships;
use crate::local::identity::Identity;
use crate::local::{Lineage, Met, StoreConfig, Versions};
use crate::replica::{AppliedState, Lifecycle};
use crate::transport::{Ancestry, Known, Links, Refused, Us};
use crate::types::Spawners;

/// The transport's source of peer addresses and identities.
pub(crate) struct Peers {
    member: u64,
    applied: Arc<AppliedState>,
    memberships: Arc<Memberships>,
    versions: Arc<Versions>,
    /// The store id with which each member was first seen.
    met: Arc<Met>,
    /// The file `LINEAGE`, as of this start.
    lineage: Lineage,
    /// The URLs that members announced when they connected. The log may not have them yet.
    announced_urls: Mutex<VecMap<u64, Vec<String>>>,
}

impl Peers {
    pub(crate) fn new(
        member: u64,
        applied: Arc<AppliedState>,
        memberships: Arc<Memberships>,
        versions: Arc<Versions>,
        met: Arc<Met>,
        lineage: Lineage,
    ) -> Self {
        Peers { member, applied, memberships, versions, met, lineage, announced_urls: Mutex::default() }
    }

    /// Creates the links to the other members. Call it on the home shard; each connection runs there, or on
    /// its group's shard. The store fails if a peer rejects this member as removed or wiped.
    pub(crate) fn links(
        self: &Arc<Self>,
        config: &StoreConfig,
        lifecycle: Arc<Lifecycle>,
        spawners: Spawners,
    ) -> Links {
        let Identity { store_id, origin, .. } = &config.identity;
        let [known, met, ours, announced, theirs, forked, listed, removed] =
            std::array::from_fn(|_| Arc::clone(self));
        let mut former_clusters = self.lineage.former_clusters.clone();
        former_clusters.extend(self.applied.predecessors().iter().map(|it| it.cluster_id));
        Links {
            us: Us {
                cluster_id: origin.cluster_id,
                member_id: origin.member_id,
                store_id: *store_id,
                traffic: Arc::default(),
                versions: Arc::clone(&self.versions),
                ancestry: Ancestry {
                    fork_digest: Arc::new(move || {
                        forked.applied.fork_digest().max(forked.lineage.fork_digest)
                    }),
                    is_listed: Arc::new(move |id| listed.is_member(id) || listed.applied.is_removed(id)),
                    former_clusters,
                },
                known: Arc::new(move |id, store| known.identify(id, store)),
                met: Arc::new(move |id| met.applied.store_of(id).or_else(|| met.met.known(id))),
                urls: Arc::new(move || ours.urls(ours.member)),
                reached_at: Arc::new(move |id, urls| _ = announced.announced_urls.lock().insert(id, urls)),
                shut_out: Arc::new(move |reason| {
                    if let (Refused::RemovedBy(removal), None) = (reason, lifecycle.failure()) {
                        removal.log(removed.applied.members());
                    }
                    lifecycle.fail(reason.fatal_error());
                }),
            },
            dialer: config.dialer.clone(),
            urls: Arc::new(move |id| theirs.urls(id)),
            silence: Duration::from_millis(config.election_ms),
            seed: config.seed,
            runtime: Handle::current(),
            spawners,
            made: Mutex::default(),
        }
    }

    /// Waits until a member has been removed, or is too old for the cluster version. May never return.
    pub(super) async fn until_excluded(&self, id: u64) {
        let is_excluded = |(): &()| self.has_left(id) || self.versions.conflict(self.member, id).is_some();
        // The sender lives as long as `self`.
        let _ = self.applied.subscribe_members().wait_for(is_excluded).await;
    }

    /// A member's peer URLs, even if it was removed: those in the log first, then those that it announced.
    /// Empty for a peer of the old cluster, whose response could stop this member as removed.
    fn urls(&self, id: u64) -> Vec<String> {
        if self.is_in_old_cluster(id) {
            return Vec::new();
        }
        let mut urls = match self.applied.members().into_iter().find(|member| member.id == id) {
            Some(member) => member.peer_urls,
            None => self.applied.removed_members().remove(&id).unwrap_or_default(),
        };
        let mut announced = self.announced_urls.lock().get(&id).cloned().unwrap_or_default();
        announced.retain(|url| !urls.contains(url));
        urls.extend(announced);
        urls
    }

    /// Identifies a member that connects with the store ID `store`.
    fn identify(&self, id: u64, store: u64) -> Known {
        if self.has_left(id) {
            return Known::Removed;
        }
        if self.is_in_old_cluster(id) {
            return Known::Unsure("this member has left the cluster with --force-new-cluster".to_owned());
        }
        if !self.is_member(id) {
            // It may have joined while this member was down, and may lead by now.
            return Known::Member(store);
        }
        match self.applied.store_of(id).map_or_else(|| self.met.store_of(id, store), Ok) {
            Ok(known) => Known::Member(known),
            Err(error) => Known::Unsure(error.to_string()),
        }
    }

    /// Whether a peer belongs to the cluster that this member left by forcing a new one. The two logs have
    /// forked, so the peer's raft messages must not arrive, even before its removal is applied. After a
    /// forced start, all peers count until a member is added, since the fork may not be in the log yet.
    fn is_in_old_cluster(&self, id: u64) -> bool {
        let old = self.applied.members_before_force.get();
        let is_left_now =
            old.is_some_and(|old| old.contains(&id) || self.applied.member_ids().is_subset(old));
        id != self.member && (is_left_now || self.lineage.abandoned.contains(&id))
    }

    fn is_member(&self, id: u64) -> bool {
        self.applied.members().iter().any(|member| member.id == id) || self.is_in_raft(id)
    }

    /// Whether a member was removed, and is no longer in the raft configuration.
    fn has_left(&self, id: u64) -> bool {
        self.applied.is_removed(id) && !self.is_in_raft(id)
    }

    fn is_in_raft(&self, id: u64) -> bool {
        self.memberships.home().members().contains(&id)
    }
}
