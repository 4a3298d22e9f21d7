//! Serves the connections of other members: passes each request, by its kind, to the part that handles it.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use engine::Engine;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::MemberState;
use super::RangeManager;
use super::activity::Activity;
use super::disk_guard::DiskGuard;
use super::leaders::ReachabilityProbe;
use super::members::agreed_voters;
use super::peers::Peers;
use super::router::Router;
use super::version::VersionRaiser;
use crate::admission::{Lanes, Sender};
use crate::consensus::RaftService;
use crate::read::HistorySessions;
use crate::read::SpaceReader;
use crate::remote::Remote;
use crate::replica::Report;
use crate::transfer::ImageSource;
use crate::transport::{Admitted, Links, admit, kinds};
use crate::types::policy::Method;
use crate::types::{Boxed, Connection, Counters, boxed, codec};
use crate::watch::{Requester, Sources};

/// Number of different rejections that are not logged again. Several peers may retry in turn.
const REJECTIONS_MAX: usize = 16;

/// Dispatches peer requests to their handlers.
pub(crate) struct PeerService {
    pub(crate) links: Arc<Links>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) engine: Arc<Engine>,
    /// The backend quota; negative for none.
    pub(crate) quota_bytes: i64,
    pub(crate) raft: RaftService,
    pub(crate) router: Arc<Router>,
    pub(crate) ranges: Arc<RangeManager>,
    pub(crate) space: SpaceReader,
    pub(crate) remote: Arc<Remote>,
    pub(crate) watch_sources: Arc<Sources>,
    pub(crate) probe: ReachabilityProbe,
    pub(crate) disk_guard: Arc<DiskGuard>,
    pub(crate) version: Arc<VersionRaiser>,
    pub(crate) images: Arc<ImageSource>,
    pub(crate) histories: HistorySessions,
    pub(crate) activity: Arc<Activity>,
    pub(crate) counters: Arc<Counters>,
    /// The reasons of the last rejections that were logged, at most [`REJECTIONS_MAX`].
    pub(crate) rejections: Mutex<VecDeque<String>>,
}

impl PeerService {
    /// Performs the handshake on an incoming peer connection; `None` if the connection is rejected or closes.
    pub(crate) fn admit(&self, connection: Box<dyn Connection>) -> Boxed<'_, Option<Admitted>> {
        boxed(async move {
            let admitted = admit(connection, &self.links.us, self.links.silence).await;
            let report = |error: &io::Error| {
                if is_rejection(error) {
                    self.reject(error.to_string());
                } else {
                    // The dialling side logs why it cannot connect.
                    tracing::debug!(%error, "peer disconnected during the handshake");
                }
            };
            admitted.inspect_err(report).ok()
        })
    }

    /// Serves a peer connection until it closes. Must be called on `shard`; `lanes` are that shard's
    /// schedulers for long reads.
    pub(crate) fn serve<'a>(&'a self, connection: Admitted, shard: usize, lanes: &'a Lanes) -> Boxed<'a, ()> {
        boxed(async move {
            let respond = async |from, kind, request: Bytes| {
                // An empty response tells the peer that its request had no effect.
                vec![self.handle(from, kind, request, shard, lanes).await.unwrap_or_else(|error| {
                    self.reject(format!("member {from:x}: {error}"));
                    Bytes::new()
                })]
            };
            let respond = |from, kind, request| respond(from, kind, request).boxed();
            let excluded = self.peers.until_excluded(connection.from).boxed();
            if let Err(error) = connection.serve(&self.links.us, self.links.silence, &respond, excluded).await
            {
                self.report_end(&error);
            }
        })
    }

    /// Dispatches one peer request by its `kind`. Each forwarded write allocates and copies this future, so
    /// the larger handlers are boxed.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if the request is malformed.
    async fn handle(
        &self,
        from: u64,
        kind: u8,
        request: Bytes,
        shard: usize,
        lanes: &Lanes,
    ) -> io::Result<Bytes> {
        let router = &self.router;
        Ok(match kind {
            ..kinds::FIRST_KIND => self.raft.handle(kind, request).await?,
            kinds::ASK => {
                self.respond_at(from, router.serve_command(None, decode_request(&request)?, shard).await)
            }
            kinds::ASK_GROUP => {
                let (group, command) = decode_request(&request)?;
                codec::encode(&router.serve_command(Some(group), command, shard).await)
            }
            kinds::REPORT => {
                let report: Report = decode_request(&request)?;
                if !self.raft.other_groups.reports.is_superseded(&report) {
                    self.remote.set_leader(report.group, from);
                }
                self.raft.other_groups.report(&report);
                Bytes::new()
            }
            kinds::ASK_SET => {
                let (group, command) = decode_request(&request)?;
                codec::encode(&router.serve_other_set(group, command, shard).await)
            }
            kinds::CONFIRM => {
                let confirmed = Box::pin(router.serve_confirmation(from, decode_request(&request)?)).await;
                if let Ok((_, index)) = confirmed {
                    self.raft.awaited.raise(from, index);
                }
                codec::encode(&confirmed)
            }
            kinds::QUERY => {
                let serve = |query, is_for_client: bool| {
                    let pacer =
                        move || self.watch_sources.gate.pacer(Method::List, Sender::peer(from), lanes);
                    self.remote.serve(query, self.lags(), is_for_client.then_some(pacer))
                };
                Box::pin(self.for_other_set(&request, serve)).await?
            }
            kinds::WATCH => {
                let serve =
                    |poll, _| self.watch_sources.serve(Requester { member: from, lanes }, poll, self.lags());
                Box::pin(self.for_other_set(&request, serve)).await?
            }
            _ => Box::pin(self.handle_infrequent(from, kind, request)).await?,
        })
    }

    async fn handle_infrequent(&self, from: u64, kind: u8, request: Bytes) -> io::Result<Bytes> {
        Ok(match kind {
            kinds::QUOTA_SHARES => codec::encode(&self.remote.serve_shares(decode_request(&request)?).await),
            kinds::SET_SUMMARY => codec::encode(&self.ranges.serve_summary(decode_request(&request)?).await),
            kinds::TIME_TO_LIVE => {
                let (id, with_keys) = decode_request(&request)?;
                self.respond_at(from, self.router.serve_time_to_live(id, with_keys).await)
            }
            kinds::REACH => self.probe.respond(),
            kinds::LEAD_REQUESTED => {
                self.probe.note_requested(decode_request(&request)?);
                Bytes::new()
            }
            kinds::APPLIED => codec::encode(&self.raft.applied.position_in_all_groups()),
            kinds::LOG_COSTS => codec::encode(&self.images.costs.report(&decode_request(&request)?)),
            kinds::VOTERS => codec::encode(&agreed_voters(
                &self.raft.applied,
                &self.raft.groups,
                decode_request(&request)?,
            )),
            kinds::MEMBER_STATE => {
                MemberState::local(&self.engine, self.quota_bytes).respond(&request, &self.counters)
            }
            kinds::DISK => codec::encode(&self.disk_guard.report_to_peer()),
            kinds::PREPARE_VERSION => codec::encode(&self.version.prepare(decode_request(&request)?).await),
            kinds::OPEN_HISTORY => {
                self.for_other_set(&request, |span, _| self.histories.open(from, span)).await?
            }
            kinds::READ_HISTORY => codec::encode(&self.histories.step(from, decode_request(&request)?).await),
            kinds::USAGE => codec::encode(&self.space.serve_usage(decode_request(&request)?).await),
            kinds::KEY_HISTORY => codec::encode(&self.space.serve_history(decode_request(&request)?).await),
            kinds::ACTIVITY => self.activity.serve(&request).await.ok_or_else(malformed)?,
            kinds::IMAGE => codec::encode(&self.images.give(from, decode_request(&request)?).await),
            _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "unknown request type")),
        })
    }

    /// Serves another set's read at a revision, once this member has applied an entry of the sender's term.
    /// Until then this member may have diverged, and hold different data at that revision. The second
    /// argument of `serve` says whether the read is for a client.
    async fn for_other_set<R: DeserializeOwned, T: Serialize, F: Future<Output = Option<T>>>(
        &self,
        request: &[u8],
        serve: impl FnOnce(R, bool) -> F,
    ) -> io::Result<Bytes> {
        let (request, term, is_for_client): (R, u64, bool) =
            postcard::from_bytes(request).map_err(|_| malformed())?;
        let applied = &self.raft.applied;
        let catching_up = async {
            while let Some((_, index)) = Some(applied.position()).filter(|at| at.0 < term) {
                applied.until_index(index + 1).await;
            }
        };
        let patience = if self.lags() { std::time::Duration::ZERO } else { self.links.silence / 2 };
        let is_current = tokio::time::timeout(patience, catching_up).await.is_ok();
        Ok(codec::encode(&if is_current { serve(request, is_for_client).await } else { None }))
    }

    /// Whether another member of this set would apply an entry much sooner.
    fn lags(&self) -> bool {
        let availability = &self.probe.availability;
        availability.participation().is_withdrawn()
            || availability.is_left_behind.load(Ordering::Relaxed)
            || self.probe.fitness.lock().lags
    }

    /// Encodes a response and the home log index that `member` must apply before using it, and records that
    /// `member` awaits that index.
    fn respond_at(&self, member: u64, response: (impl Serialize, u64)) -> Bytes {
        self.raft.awaited.raise(member, response.1);
        codec::encode(&response)
    }

    fn report_end(&self, error: &io::Error) {
        if is_rejection(error) {
            self.reject(error.to_string());
        } else {
            tracing::info!(%error, "peer connection closed");
        }
    }

    /// Counts a rejection, and logs it unless it repeats a recent one.
    fn reject(&self, reason: String) {
        Counters::add(&self.counters.peer_refusals, 1);
        let mut logged = self.rejections.lock();
        if !logged.contains(&reason) {
            tracing::warn!(reason, "rejected peer connection");
            logged.truncate(REJECTIONS_MAX - 1);
            logged.push_front(reason);
        }
    }
}

fn is_rejection(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::PermissionDenied)
}

fn decode_request<T: DeserializeOwned>(request: &[u8]) -> io::Result<T> {
    codec::decode(request).ok_or_else(malformed)
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "malformed request")
}
