//! Sends the requests of one shard's watchers to their sources, on that shard's connections.

use std::sync::{Arc, Weak};

use super::scans::{Scanner, Scans};
use super::source::Requester;
use super::wire::{End, WatchRequest, WatchResponse};
use crate::admission::Lanes;
use crate::remote::Remote;
use crate::transport::kinds;
use crate::types::sets::SetId;
use crate::types::{Error, Result, codec};
use crate::watch::sources::Sources;

/// A shard's access to the changes of all replica sets.
pub(in crate::watch) struct Gateway {
    pub(in crate::watch) sources: Arc<Sources>,
    /// The client for other replica sets. Weak, since the hubs outlive the store, and its connections must
    /// not.
    remote: Weak<Remote>,
    lanes: Arc<Lanes>,
    /// History scans for lagging cohorts.
    pub(super) scans: Scans,
}

impl Gateway {
    /// Creates a gateway and its scanner, which must be passed to [`Gateway::scan`].
    pub(in crate::watch) fn new(
        sources: Arc<Sources>,
        remote: &Arc<Remote>,
        lanes: Arc<Lanes>,
    ) -> (Self, Scanner) {
        let (scans, scanner) = Scans::new();
        (Gateway { sources, remote: Arc::downgrade(remote), lanes, scans }, scanner)
    }

    /// Runs the scans of lagging cohorts for ever.
    pub(in crate::watch) async fn scan(&self, scanner: Scanner) {
        scanner.run(|set, request| self.ask(set, request)).await;
    }

    /// Sends a request to a set, which may be this member's.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::SetUnavailable`], [`Error::Stopped`]; [`Error::Storage`] from this
    /// member's own log.
    pub(super) async fn ask(&self, set: SetId, request: WatchRequest) -> Result<WatchResponse> {
        let sources = &self.sources;
        let response = if set == sources.applied.own_set() {
            sources.tail.until(request.revision).await;
            let requester = Requester { member: sources.config.member.id, lanes: &self.lanes };
            sources.respond(requester, request, sources.poll_deadline()).await?
        } else if sources.applied.placement().sets.ids().any(|known| known == set) {
            let remote = self.remote.upgrade().ok_or(Error::Stopped)?;
            remote.call_decoding(set, kinds::WATCH, codec::encode(&request), WatchResponse::decode).await?.1
        } else {
            // A set is removed only after a compaction has passed its history.
            return Err(Error::Compacted);
        };
        sources.note_compaction(response.compacted);
        if matches!(response.end, End::Compacted) { Err(Error::Compacted) } else { Ok(response) }
    }
}
