//! Tracks the peers' addresses while a member rebuilds its store, and serves its peer port meanwhile, so that
//! peers can read its intact data.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use sorted::VecMap;
use tokio::runtime::Handle;

use super::old_store::OldStore;
use crate::local::{Identity, Lineage, Versions};
use crate::replica::Lifecycle;
use crate::transport::{Admitted, Ancestry, Known, Links, Refused, Removal, Us, admit_transfer, kinds};
use crate::types::request::Member;
use crate::types::{Boxed, Connection, Dialer, Spawners, boxed, codec};

/// The members of the cluster, as far as this member knows them.
#[derive(Debug, Default)]
pub(super) struct Directory {
    members: VecMap<u64, Member>,
    departed: BTreeSet<u64>,
    /// A peer's report that this member was removed. One of a recovery takes precedence.
    pub(super) removal: Option<Removal>,
}

impl Directory {
    /// Merges in a peer's list of members and URLs. The list may be outdated, so only `departed` members are
    /// dropped. Returns whether anything was added.
    pub(super) fn learn(
        &mut self,
        members: impl IntoIterator<Item = Member>,
        departed: impl IntoIterator<Item = u64>,
    ) -> bool {
        self.departed.extend(departed);
        self.members.retain(|id, _| !self.departed.contains(id));
        let mut is_new = false;
        for member in members.into_iter().filter(|member| !self.departed.contains(&member.id)) {
            let without_urls = || Member { peer_urls: Vec::new(), ..member.clone() };
            let known = self.members.entry(member.id).or_insert_with(without_urls);
            let new: Vec<_> =
                member.peer_urls.into_iter().filter(|url| !known.peer_urls.contains(url)).collect();
            is_new |= !new.is_empty();
            known.peer_urls.splice(..0, new);
        }
        is_new
    }

    /// Adds the URLs in `listed` to the known peers of member `me`, matched by ID or else by name. A peer's
    /// address may have changed.
    pub(super) fn learn_urls(&mut self, me: u64, listed: &[Member]) {
        for peer in self.members().into_iter().filter(|peer| peer.id != me) {
            let by_name = listed.iter().find(|listed| listed.name == peer.name);
            let listed = listed.iter().find(|listed| listed.id == peer.id).or(by_name);
            self.learn(listed.map(|listed| Member { peer_urls: listed.peer_urls.clone(), ..peer }), []);
        }
    }

    pub(super) fn members(&self) -> Vec<Member> {
        self.members.values().cloned().collect()
    }

    /// A member's URLs, rotated by one on each call, since an outdated URL may now lead to a different
    /// member.
    fn urls(&mut self, id: u64) -> Vec<String> {
        let Some(member) = self.members.get_mut(&id) else { return Vec::new() };
        let urls = member.peer_urls.clone();
        member.peer_urls.rotate_left(urls.len().min(1));
        urls
    }
}

/// Serves the peers of a member that rebuilds its store. To raft that member is down. Cheap to clone.
#[derive(Clone)]
pub struct RebuildPort {
    pub(super) links: Arc<Links>,
    pub(super) directory: Arc<Mutex<Directory>>,
    pub(super) old: Arc<Mutex<Arc<OldStore>>>,
    /// The port's lifecycle. It stops when the rebuild ends, and fails if a peer reports that this member was
    /// removed or has lost its data.
    pub(super) lifecycle: Arc<Lifecycle>,
}

impl RebuildPort {
    pub(super) fn new(
        (identity, lineage): (&Identity, Lineage),
        (mut directory, old): (Directory, OldStore),
        (dialer, versions): (Dialer, Versions),
        election_ms: u64,
    ) -> RebuildPort {
        directory.learn([], lineage.abandoned);
        let fork_digest = old.fork_digest.max(lineage.fork_digest);
        let (directory, lifecycle) = (Arc::new(Mutex::new(directory)), Arc::<Lifecycle>::default());
        let [ours, announced, theirs, listed, removed] = std::array::from_fn(|_| Arc::clone(&directory));
        let (member_id, ending) = (identity.origin.member_id, Arc::clone(&lifecycle));
        let us = Us {
            cluster_id: identity.origin.cluster_id,
            member_id,
            store_id: identity.store_id,
            traffic: Arc::default(),
            versions: Arc::new(versions),
            ancestry: Ancestry {
                fork_digest: Arc::new(move || fork_digest),
                is_listed: Arc::new(move |id| listed.lock().members.contains_key(&id)),
                former_clusters: lineage.former_clusters,
            },
            // The survey compares store IDs.
            known: Arc::new(|_, store| Known::Member(store)),
            met: Arc::new(|_| None),
            urls: Arc::new(move || ours.lock().urls(member_id)),
            reached_at: Arc::new(move |id, peer_urls| {
                announced.lock().learn([Member { id, peer_urls, ..Member::default() }], []);
            }),
            shut_out: Arc::new(move |reason| {
                if let Refused::RemovedBy(removal) = reason {
                    let mut directory = removed.lock();
                    if directory.removal.is_none_or(|known| !known.is_recovery && removal.is_recovery) {
                        removal.log(directory.members());
                        directory.removal = Some(*removal);
                    }
                }
                ending.fail(reason.fatal_error());
            }),
        };
        let links = Links {
            us,
            dialer,
            urls: Arc::new(move |id| theirs.lock().urls(id)),
            silence: Duration::from_millis(election_ms),
            seed: identity.store_id,
            runtime: Handle::current(),
            spawners: Spawners::default(),
            made: Mutex::default(),
        };
        RebuildPort { links: Arc::new(links), directory, old: Arc::new(Mutex::new(Arc::new(old))), lifecycle }
    }

    /// Serves a peer's transfer connection until it closes or the rebuild ends. Calls `admitted` after the
    /// handshake, like [`crate::Store::serve_peer`].
    pub async fn serve_peer(&self, connection: impl Connection, admitted: impl FnOnce()) {
        let connected = async {
            let connection = admit_transfer(Box::new(connection), &self.links.us, self.links.silence).await?;
            admitted();
            self.serve(connection).await
        };
        if let Some(Err(error)) = self.lifecycle.run(connected).await {
            tracing::debug!(%error, "peer connection closed");
        }
    }

    /// Responds to the requests of an admitted peer.
    fn serve(&self, connection: Admitted) -> Boxed<'_, std::io::Result<()>> {
        boxed(async move {
            let (us, silence) = (&self.links.us, self.links.silence);
            let serving = tokio::sync::Mutex::new(());
            let respond = async |kind: u8, request: Bytes| {
                let Some(want) = codec::decode(&request).filter(|_| kind == kinds::IMAGE) else {
                    return Vec::new();
                };
                // Requests block this thread, so the responses to earlier ones are written first.
                let _serving = serving.lock().await;
                tokio::task::yield_now().await;
                vec![codec::encode(&self.old().give(want).await)]
            };
            let respond = |_, kind, request| respond(kind, request).boxed();
            connection.serve(us, silence, &respond, std::future::pending().boxed()).await
        })
    }

    /// The other members, as far as they are known.
    pub(super) fn peers(&self) -> Vec<u64> {
        self.directory.lock().members.keys().copied().filter(|id| *id != self.links.us.member_id).collect()
    }

    /// Ends all connections.
    pub(super) fn close(&self) {
        self.lifecycle.stop();
        self.links.close();
    }

    pub(super) fn old(&self) -> Arc<OldStore> {
        Arc::clone(&self.old.lock())
    }
}
