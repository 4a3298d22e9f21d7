//! How openraft's messages reach other members: over `transport`.
//!
//! Append requests are pipelined, up to [`IN_FLIGHT`]. The next one is taken from openraft only when there is room,
//! which bounds the memory that a slow follower holds on this member. Responses are returned in request order. When a
//! connection closes, all pending requests of its session fail.
//!
//! COMMIT NOTICES are requests without entries. One is held until it is due (see `notices`), and dropped if another request comes first.
//! It gets no response, and a group other than home sends none: its entries are applied by a cut, and the home
//! leader gets a report. openraft matches responses by log id, not by count.
//!
//! HEARTBEATS. openraft sends the next one only after the response to the last. While that is late, the heartbeat is repeated, so that the
//! follower starts no election, unless this member has paused its heartbeats or no longer leads (see `leading`).
//!
//! TIMEOUTS. openraft waits for a response for ever, so heartbeats and votes have a timeout here. The raft clock learns from
//! late responses, so that timeout is as long as at the clock's slowest speed.
//!
//! ABANDONED MEMBERS. openraft purges no entry that a running stream has yet to deliver. So a stream ends if it
//! delays a purge by more than one request. The next one starts after the purged entries, or reports them to the follower as gone.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use engine::log::GroupId;
use futures_util::{Stream, StreamExt as _};
use openraft::base::{BoxFuture, BoxStream};
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendError, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{EmptyNode, Vote};
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::clock::{Clock, SLOWDOWN_MAX};
use super::formats::Format;
use super::leading::Leading;
use super::notices::{Awaited, NoticeTimer};
use super::reversions::{Reversions, Sent};
use super::types::TypeConfig;
use super::wire;
use crate::transport::{Answer, CallError, Lane, Link, Links};
use crate::types::HOME;

/// Maximum number and bytes of append requests that await a response. The number exceeds the depth of an evaluator's
/// pipeline, including a commit notice for each batch.
const IN_FLIGHT: (usize, usize) = (256, 8 * 1024 * 1024);
/// Interval of the checks whether a stream delays a purge.
const PURGE_CHECK_EVERY: Duration = Duration::from_millis(250);

/// Makes connections to peers, for one group.
#[derive(Clone)]
pub(super) struct Network {
    pub(super) links: Arc<Links>,
    pub(super) group: GroupId,
    pub(super) reversions: Arc<Reversions>,
    pub(super) awaited: Arc<Awaited>,
    pub(super) clock: Arc<Clock>,
    pub(super) leading: Arc<Leading>,
    /// Raft index up to which openraft has been requested to purge the log.
    pub(super) purge_index: Arc<AtomicU64>,
}

/// Whether a member's acknowledgement of a heartbeat can be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Acceptance {
    Trusted,
    /// The member may have forgotten a higher vote (see `reversions`).
    Quarantined,
}

impl Network {
    /// Sends a heartbeat. `None` if `target` does not respond, or has a higher vote.
    pub(super) async fn send_heartbeat(
        &self,
        target: u64,
        heartbeat: AppendEntriesRequest<TypeConfig>,
    ) -> Option<Acceptance> {
        let sent = self.reversions.sending(target, &heartbeat);
        let body = wire::encode_append(self.group, heartbeat).expect("it has no entries to encode");
        let response = self.links.to(target, Lane::Control).call(wire::APPEND, body).await.ok()?;
        match wire::decode_append_response(&response).ok()?.0 {
            Err(StreamAppendError::HigherVote(_)) => None,
            result if self.reversions.admits(target, sent, &result) => Some(Acceptance::Trusted),
            _ => Some(Acceptance::Quarantined),
        }
    }

    fn peer(&self, target: u64, appends: Link) -> Peer {
        Peer {
            group: self.group,
            target,
            reversions: Arc::clone(&self.reversions),
            awaited: Arc::clone(&self.awaited),
            clock: Arc::clone(&self.clock),
            leading: Arc::clone(&self.leading),
            purge_index: Arc::clone(&self.purge_index),
            is_for_heartbeats: false,
            appends,
            control: self.links.to(target, Lane::Control),
        }
    }
}

/// openraft's connection to one peer.
pub(super) struct Peer {
    group: GroupId,
    target: u64,
    reversions: Arc<Reversions>,
    awaited: Arc<Awaited>,
    clock: Arc<Clock>,
    leading: Arc<Leading>,
    purge_index: Arc<AtomicU64>,
    is_for_heartbeats: bool,
    /// The link for append requests. It also carries heartbeats if openraft created this `Peer` to send them.
    appends: Link,
    control: Link,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> Peer {
        self.peer(target, self.links.for_group(target, Lane::Data, self.group))
    }

    async fn new_heartbeat_client(&mut self, target: u64, _: &EmptyNode) -> Peer {
        Peer { is_for_heartbeats: true, ..self.peer(target, self.links.to(target, Lane::Control)) }
    }
}

impl Peer {
    /// Sends a request other than an append, and waits up to `limit` for its response.
    async fn call<T: Format>(
        &self,
        kind: u8,
        request: &impl Format,
        limit: Duration,
    ) -> Result<T, RPCError<TypeConfig>> {
        let group = Bytes::copy_from_slice(&self.group.to_le_bytes());
        let answer = tokio::time::timeout(limit, self.control.call(kind, vec![group, wire::encode(request)]));
        let answer = answer.await.unwrap_or(Err(CallError::Unanswered)).map_err(unanswered)?;
        wire::decode(&answer).map_err(|error| NetworkError::new(&error).into())
    }
}

fn timeout_of(option: &RPCOption) -> Duration {
    option.hard_ttl() * SLOWDOWN_MAX
}

fn unanswered(error: CallError) -> RPCError<TypeConfig> {
    match error {
        // openraft pauses before it tries again.
        CallError::Unsent => Unreachable::new(&error).into(),
        CallError::Unanswered => NetworkError::new(&error).into(),
    }
}

/// A replication stream: the append requests in flight, and the source of further ones.
struct Session<S> {
    group: GroupId,
    target: u64,
    reversions: Arc<Reversions>,
    clock: Arc<Clock>,
    link: Link,
    /// The source of requests; `None` once it has ended.
    input: Option<S>,
    /// The last append request, if it has no entries and is held back instead of awaiting a response. If the input ends right after it, the
    /// request is a probe and needs a response.
    held: Option<AppendEntriesRequest<TypeConfig>>,
    /// Whether `held` is yet to be sent as a commit notice.
    is_notice_pending: bool,
    notices: NoticeTimer,
    /// The requests in flight, each with its size and, if it has entries, its send time.
    sent: VecDeque<(usize, Option<Instant>, Sent, Answer)>,
    sent_bytes: usize,
    purge_index: Arc<AtomicU64>,
    /// `None` if the stream carries heartbeats.
    purge_checks: Option<Interval>,
}

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> Session<S> {
    /// The next response; `None` at the end of the stream.
    async fn next(&mut self) -> Option<Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>> {
        loop {
            let has_room = self.sent.len() < IN_FLIGHT.0 && self.sent_bytes < IN_FLIGHT.1;
            let sent = tokio::select! {
                biased;
                Some(_) = tick(&mut self.purge_checks), if !self.sent.is_empty() => {
                    if self.sent[0].2.last < self.purge_index.load(Ordering::Relaxed) {
                        let error = io::Error::other("the member is too far behind");
                        return Some(Err(Unreachable::new(&error).into()));
                    }
                    Ok(())
                }
                answer = front(&mut self.sent), if !self.sent.is_empty() => {
                    let (bytes, sent_at, sent, _) = self.sent.pop_front().expect("it was waited for");
                    self.sent_bytes -= bytes;
                    let response = answer.map_err(unanswered).and_then(|answer| self.response(sent, &answer));
                    if let (Some(sent_at), Ok(Ok(_))) = (sent_at, &response) {
                        self.clock.peers.lock().note_append(self.target, sent_at, Instant::now());
                    }
                    return Some(response);
                }
                request = input(&mut self.input), if has_room && self.input.is_some() => {
                    self.take_request(request)
                }
                () = self.notices.until_due(), if has_room && self.is_notice_pending => self.send_notice(),
                else => return None,
            };
            if let Err(error) = sent {
                return Some(Err(NetworkError::new(&error).into()));
            }
        }
    }

    /// Sends the input's single heartbeat, and resends it at intervals until a response arrives or the timeout passes.
    async fn heartbeat(
        mut self,
        leading: &Leading,
        option: RPCOption,
    ) -> Option<Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>> {
        let (heartbeat, sent_at) = (self.input.take()?.next().await?, Instant::now());
        while sent_at.elapsed() < timeout_of(&option) {
            if self.sent.is_empty() || leading.may_repeat(heartbeat.vote.leader_id.term, self.target) {
                self.send(heartbeat.clone()).expect("it has no entries to encode");
            }
            if let Ok(response) = tokio::time::timeout(option.hard_ttl(), self.next()).await {
                return response
                    .map(|result| result.inspect(|_| self.clock.note_peer(self.target, sent_at, true)));
            }
        }
        Some(Err(unanswered(CallError::Unanswered)))
    }

    /// Sends `request` if it has entries, and otherwise keeps it in `held`. `None` marks the end of the input, and sends the held request.
    fn take_request(&mut self, request: Option<AppendEntriesRequest<TypeConfig>>) -> io::Result<()> {
        let held = self.held.take();
        self.is_notice_pending = false;
        match request {
            None => {
                self.input = None;
                held.map_or(Ok(()), |request| self.send(request))
            }
            Some(request) if request.entries.is_empty() => {
                self.is_notice_pending = self.group == HOME;
                self.held = Some(request);
                Ok(())
            }
            Some(request) => self.send(request),
        }
    }

    fn send(&mut self, request: AppendEntriesRequest<TypeConfig>) -> io::Result<()> {
        self.notices.sending(&request);
        let sent = self.reversions.sending(self.target, &request);
        let sent_at = (!request.entries.is_empty()).then(Instant::now);
        let pieces = wire::encode_append(self.group, request)?;
        let bytes = pieces.iter().map(Bytes::len).sum();
        self.sent.push_back((bytes, sent_at, sent, self.link.send(wire::APPEND, pieces)));
        self.sent_bytes += bytes;
        Ok(())
    }

    fn send_notice(&mut self) -> io::Result<()> {
        self.is_notice_pending = false;
        let notice = self.held.take().expect("a notice is pending");
        self.notices.sending(&notice);
        // If it is lost or rejected, the next heartbeat makes up for it.
        self.link.send_one_way(wire::APPEND, wire::encode_append(self.group, notice.clone())?);
        self.held = Some(notice);
        Ok(())
    }

    /// Converts a response for openraft, which retries an unreachable member after a pause, and other failures at once.
    fn response(
        &mut self,
        sent: Sent,
        bytes: &[u8],
    ) -> Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let unreachable = |reason| Err(Unreachable::new(&io::Error::other(reason)).into());
        if bytes.is_empty() {
            return unreachable("the member does not replicate this group now");
        }
        let (response, is_idle) =
            wire::decode_append_response(bytes).map_err(|error| NetworkError::new(&error))?;
        self.notices.is_follower_idle = is_idle;
        if !self.reversions.admits(self.target, sent, &response) {
            return unreachable("the member has lost entries");
        }
        Ok(response)
    }
}

/// Converts a response to openraft's type. Its hint at where the logs diverge stays empty, since the wire format has none.
fn without_hint<E>(
    response: Result<StreamAppendResult<TypeConfig>, E>,
) -> Result<AppendResult<TypeConfig>, E> {
    response.map(|result| result.map_err(Into::into))
}

async fn front(sent: &mut VecDeque<(usize, Option<Instant>, Sent, Answer)>) -> Result<Bytes, CallError> {
    let (.., answer) = sent.front_mut().expect("something was sent");
    answer.await.unwrap_or(Err(CallError::Unanswered))
}

async fn tick(interval: &mut Option<Interval>) -> Option<Instant> {
    Some(interval.as_mut()?.tick().await)
}

async fn input<S: Stream + Unpin>(input: &mut Option<S>) -> Option<S::Item> {
    input.as_mut()?.next().await
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let one = futures_util::stream::iter([request]);
        let mut answers = self.stream_append(one, option).await?;
        answers.next().await.expect("one request has one answer")
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let purge_checks = (!self.is_for_heartbeats).then(|| {
            let mut checks = tokio::time::interval_at(Instant::now() + PURGE_CHECK_EVERY, PURGE_CHECK_EVERY);
            checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            checks
        });
        let session = Session {
            group: self.group,
            target: self.target,
            reversions: Arc::clone(&self.reversions),
            clock: Arc::clone(&self.clock),
            link: self.appends.clone(),
            input: Some(input),
            held: None,
            is_notice_pending: false,
            notices: NoticeTimer::new(&self.awaited, self.target),
            sent: VecDeque::new(),
            sent_bytes: 0,
            purge_index: Arc::clone(&self.purge_index),
            purge_checks,
        };
        if self.is_for_heartbeats && self.leading.is_learner_paused(self.target) {
            return Box::pin(async { Err(unanswered(CallError::Unsent)) });
        }
        if self.is_for_heartbeats {
            let response = session.heartbeat(&self.leading, option);
            return Box::pin(async move {
                Ok(futures_util::stream::iter(response.await.map(without_hint)).boxed())
            });
        }
        let answers = futures_util::stream::unfold(Some(session), async |session| {
            let mut session = session?;
            let answer = session.next().await?;
            // After an error or a rejection, the later requests in flight are useless.
            let goes_on = matches!(answer, Ok(Ok(_)));
            Some((without_hint(answer), goes_on.then_some(session)))
        });
        Box::pin(async move { Ok(Box::pin(answers) as BoxStream<'s, _>) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let sent_at = Instant::now();
        let response: VoteResponse<TypeConfig> = self.call(wire::VOTE, &request, timeout_of(&option)).await?;
        let could_grant = response.last_log_id <= request.last_log_id && !response.vote.committed;
        self.clock.note_peer(self.target, sent_at, could_grant);
        // openraft itself delays a candidate whose log is shorter.
        let is_rival = response.vote == Vote::new(request.vote.leader_id.term, self.target)
            && response.last_log_id == request.last_log_id;
        if is_rival && self.target < request.vote.leader_id.voted_for {
            self.clock.yield_to_rival();
        }
        Ok(response)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        // openraft's leader campaigns as soon as its transfer is late, and could take the term from a slow
        // target. `abort_failed_transfers` waits longer.
        if self.leading.leads() {
            return Err(unanswered(CallError::Unsent));
        }
        if let Some(delay) = self.clock.campaign_delay() {
            tokio::time::sleep(delay).await;
        }
        let sent_at = Instant::now();
        // A pre-vote needs no sync, so a prompt one says nothing of the vote.
        self.call(wire::PRE_VOTE, &request, timeout_of(&option))
            .await
            .inspect(|_| self.clock.note_peer(self.target, sent_at, false))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(wire::TRANSFER_LEADER, &request, timeout_of(&option)).await
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, ()>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let has: Option<VoteOf<TypeConfig>> =
            self.call(wire::GONE, &snapshot.meta.last_log_id, timeout_of(&option)).await?;
        // The follower fetches the snapshot itself, from any member. Until it has, openraft retries with pauses.
        let busy = || io::Error::other("member is installing a snapshot");
        has.map(SnapshotResponse::new).ok_or_else(|| StreamingError::Unreachable(Unreachable::new(&busy())))
    }
}
