//! Reports a RIVAL: a second cluster that was recovered from the same predecessor as this one.
//!
//! Each recovered member is a cluster of one, so nothing else would make two of them meet. Neither stops,
//! since both may have acknowledged writes, and only the operator knows which to keep.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::replica::AppliedState;
use crate::transport::Links;
use crate::types::request::Member;

/// For how long after a recovery the former peers are polled. Their addresses are reused in the end.
const POLLING_MS: u64 = 30 * 24 * 3600 * 1000;
/// The pause between two polls doubles from one election timeout up to this.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Polls the former peers of a member that was recovered.
pub(crate) struct RivalMonitor {
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) links: Arc<Links>,
    /// The wall clock, in Unix milliseconds.
    pub(crate) wall_clock: fn() -> u64,
}

impl RivalMonitor {
    /// The former peers to poll, without the URLs that current members have taken over.
    pub(crate) fn former_peers(&self) -> Vec<Member> {
        let mut recent = self.applied.predecessors();
        recent.retain(|it| {
            it.survivor == self.links.us.member_id
                && (self.wall_clock)().saturating_sub(it.recovered_ms) < POLLING_MS
        });
        let taken: Vec<_> = self.applied.members().into_iter().flat_map(|it| it.peer_urls).collect();
        let mut peers: Vec<_> = recent.into_iter().flat_map(|it| it.peers).collect();
        peers.retain_mut(|peer| {
            peer.peer_urls.retain(|url| !taken.contains(url));
            !peer.peer_urls.is_empty()
        });
        peers
    }

    /// Logs each rival at each poll, until no former peer is left to poll.
    pub(crate) async fn run(self) {
        let mut pause = self.links.silence;
        loop {
            let peers = self.former_peers();
            if peers.is_empty() {
                return;
            }
            join_all(peers.into_iter().map(|peer| self.poll(peer))).await;
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn poll(&self, Member { id, name, peer_urls, .. }: Member) {
        let Some(cluster_id) = self.links.rival_at(peer_urls.clone()).await else { return };
        tracing::error!(
            peer = %format_args!("{id:x}"),
            name,
            peer_urls = peer_urls.join(","),
            peer_cluster_id = %format_args!("{cluster_id:x}"),
            "a former peer was recovered too, so two clusters accept writes and their data diverges. Stop one of them now, restart \
             its clients, and add its members to the other with empty data directories"
        );
    }
}
