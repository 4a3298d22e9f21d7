//! Implements the client side of a peer connection, which sends requests and receives their responses.
//!
//! One task owns the connection: it dials, performs the handshake, and reconnects with backoff. Requests are
//! rejected while it is disconnected, except during the handshake.
//!
//! SLOW NETWORKS. Requests wait for a connection attempt no longer than the inactivity timeout (the allowed
//! silence). After that timeout new attempts start, in case packets were lost in a partition that has since
//! ended. One overdue attempt at a time continues in parallel until its own deadline, in case the network is
//! only slow. The handshake's round-trip time extends the connection's inactivity timeout.
//!
//! An idle connection does not notice that its peer has lost power, and would lose the next request. So the
//! control connection, which carries the small, urgent messages, sends a keepalive PROBE while it is idle.
//! When it closes, the other connections to that peer close too. A connection that is older than the control
//! connection may lead to an earlier process of the peer, so it also sends one probe.
//!
//! CANCELLATION. A request whose caller no longer waits is not sent. If it is a forwarded write that has been
//! sent, the leader is notified, and drops it unless it is already proposed.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use engine::log::GroupId;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::failures::Failures;
use super::frame::{Frame, Incoming, ONE_WAY, Outgoing, invalid};
use super::hello::{Us, election_timeout_of};
use super::port::{ALIVE, CANCEL, CONNECT_TIMEOUT, HELLO};
use super::traffic::Counts;
use super::{Lane, kinds};
use crate::types::{Connection, Dialer, HOME, WRITES, codec};

/// Maximum bytes of requests that wait to be written.
pub(super) const QUEUED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum number of requests taken from the queue at a time.
const TAKEN_MAX: usize = 256;
/// The initial and the maximum backoff before redialling.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));
/// Consecutive slow responses after which a connection logs a warning.
const SLOW_RESPONSES: u32 = 5;
/// Maximum extension of the inactivity timeout on a link with long round trips: etcd's read timeout on peer
/// connections.
const EXTRA_SILENCE_MAX: Duration = Duration::from_secs(5);

/// Why a request got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request never left this member.
    #[error("not connected")]
    Unsent,
    /// The request may have arrived.
    #[error("connection closed before the response")]
    Unanswered,
}

/// A pending response. Waiting for it is cancel safe.
pub type Answer = oneshot::Receiver<Result<Bytes, CallError>>;

/// A request that is yet to be written.
pub(super) struct Call {
    kind: u8,
    body: Vec<Bytes>,
    bytes: usize,
    /// The channel for the response; `None` for a one-way request.
    answer: Option<oneshot::Sender<Result<Bytes, CallError>>>,
}

impl Call {
    pub(super) fn new(kind: u8, body: Vec<Bytes>) -> (Call, Answer) {
        let (answer, answered) = oneshot::channel();
        (Call { answer: Some(answer), ..Call::one_way(kind, body) }, answered)
    }

    fn one_way(kind: u8, body: Vec<Bytes>) -> Call {
        Call { kind, bytes: body.iter().map(Bytes::len).sum(), body, answer: None }
    }

    fn refuse(self) {
        if let Some(answer) = self.answer {
            // The caller may be gone.
            let _ = answer.send(Err(CallError::Unsent));
        }
    }
}

/// A handle for sending requests to one member on one lane. Cheap to clone; the connection closes when the
/// last clone is dropped.
#[derive(Debug, Clone)]
pub struct Link {
    calls: mpsc::UnboundedSender<Call>,
    /// Bytes of requests that wait to be written.
    queued: Arc<AtomicUsize>,
    connected: Connected,
    refused: Refusal,
    election_timeout: PeerTimeout,
}

/// The election timeout that the peer sent in its last handshake, if any. It outlasts the connection.
type PeerTimeout = Arc<Mutex<Option<Duration>>>;

/// The time at which the last connection attempt was refused; `None` if it was not refused.
type Refusal = Arc<Mutex<Option<Instant>>>;

/// When the current connection was established; `None` if there is none.
pub(super) type Connected = watch::Receiver<Option<Instant>>;

/// Waits until the current connection, or else the next one, has ended.
async fn until_ended(mut connected: Connected) {
    let since = connected.wait_for(Option::is_some).await.map(|since| *since);
    if let Ok(since) = since
        && connected.wait_for(|now| *now != since).await.is_ok()
    {
        return;
    }
    // The link was dropped, which says nothing about the peer.
    std::future::pending().await
}

/// The schedule on which a connection sends liveness probes.
enum Probes {
    /// A probe at each tick, unless a request was sent since the previous tick.
    Idle(Interval),
    /// A single probe, once the control connection is established.
    Once(Connected),
    Never,
}

impl Probes {
    /// Waits until a probe is due. Cancel safe.
    async fn next(&mut self) {
        match self {
            Probes::Idle(ticks) => _ = ticks.tick().await,
            Probes::Once(control) => {
                // If the control link has ended instead, a probe does no harm.
                let _ = control.wait_for(Option::is_some).await;
                *self = Probes::Never;
            }
            Probes::Never => std::future::pending().await,
        }
    }
}

/// The settings of the task that maintains a link's connection.
pub struct Keeper {
    /// This member's identity, for the handshake.
    pub us: Us,
    /// The ID of the peer to dial.
    pub to: u64,
    pub(crate) lane: Lane,
    /// The raft group that the connection is for.
    pub group: GroupId,
    /// The connection state of the control link to the same member; `None` if this is that link.
    pub(super) control: Option<Connected>,
    pub dialer: Dialer,
    /// Looks up a member's current peer URLs.
    pub urls: Arc<dyn Fn(u64) -> Vec<String> + Send + Sync>,
    /// The inactivity timeout of a connection with pending requests; also how long requests wait for a
    /// connection.
    pub silence: Duration,
    /// The random seed for the jitter of the redial backoff.
    pub seed: u64,
}

impl Link {
    /// Creates a link, and the future that maintains its connection.
    pub fn new(keeper: Keeper) -> (Link, impl Future<Output = ()> + Send) {
        let (calls, waiting) = mpsc::unbounded_channel();
        let queued = Arc::new(AtomicUsize::new(0));
        let (connected, is_connected) = watch::channel(None);
        let (refused, election_timeout) = (Refusal::default(), PeerTimeout::default());
        let link = Link {
            calls,
            queued: Arc::clone(&queued),
            connected: is_connected,
            refused: Arc::clone(&refused),
            election_timeout: Arc::clone(&election_timeout),
        };
        (link, keeper.run(Waiting { calls: waiting, queued }, connected, refused, election_timeout))
    }

    /// Sends a request whose body is the concatenation of the chunks in `body`. Requests are sent in the
    /// order of these calls.
    pub fn send(&self, kind: u8, body: Vec<Bytes>) -> Answer {
        let (call, answer) = Call::new(kind, body);
        self.enqueue(call);
        answer
    }

    /// Sends a request like [`Link::send`], but it gets no response, and may be lost unnoticed.
    pub fn send_one_way(&self, kind: u8, body: Vec<Bytes>) {
        self.enqueue(Call::one_way(kind, body));
    }

    pub(super) fn enqueue(&self, call: Call) {
        if self.queued.fetch_add(call.bytes, Ordering::Relaxed) > QUEUED_BYTES_MAX {
            self.queued.fetch_sub(call.bytes, Ordering::Relaxed);
            call.refuse();
        } else if let Err(closed) = self.calls.send(call) {
            closed.0.refuse();
        }
    }

    /// Waits until there is no connection.
    #[cfg(test)]
    pub(crate) async fn until_lost(&mut self) {
        // If the link's task has ended, so has the connection.
        let _ = self.connected.wait_for(Option::is_none).await;
    }

    pub(super) fn connected(&self) -> Connected {
        self.connected.clone()
    }

    /// When the current connection was established, if there is one.
    pub fn connected_since(&self) -> Option<Instant> {
        *self.connected.borrow()
    }

    /// The peer's election timeout as of the last connection; `None` before the first.
    pub fn election_timeout(&self) -> Option<Duration> {
        *self.election_timeout.lock()
    }

    /// Whether the last attempt to connect was refused, at `start` or later: the member is down, not merely
    /// slow.
    pub fn is_refused_since(&self, start: Instant) -> bool {
        self.refused.lock().is_some_and(|at| at >= start)
    }

    /// Sends a request and waits for its response.
    pub async fn call(&self, kind: u8, body: Vec<Bytes>) -> Result<Bytes, CallError> {
        // The link's task completes every call that it takes. If the task has ended, the request may or may
        // not have been sent.
        self.send(kind, body).await.unwrap_or(Err(CallError::Unanswered))
    }
}

/// Requests that wait to be written.
struct Waiting {
    calls: mpsc::UnboundedReceiver<Call>,
    queued: Arc<AtomicUsize>,
}

impl Waiting {
    /// Takes the queued requests; none once all senders are dropped. Cancel safe.
    async fn take(&mut self, calls: &mut Vec<Call>) {
        self.calls.recv_many(calls, TAKEN_MAX).await;
        let bytes = calls.iter().map(|call| call.bytes).sum();
        self.queued.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Rejects every request, until all senders are dropped.
    async fn refuse(&mut self, counts: &Counts) {
        let mut calls = Vec::new();
        loop {
            self.take(&mut calls).await;
            if calls.is_empty() {
                return;
            }
            counts.failures.fetch_add(calls.len() as u64, Ordering::Relaxed);
            calls.drain(..).for_each(Call::refuse);
        }
    }
}

/// The pending requests by ID, each with its send time and response channel.
type PendingRequests = Mutex<BTreeMap<u64, (Instant, oneshot::Sender<Result<Bytes, CallError>>)>>;

/// A connection after the handshake, the handshake's round-trip time, and the peer's election timeout.
type Greeted = (Box<dyn Connection>, Duration, Option<Duration>);

/// Holds at most one slow connection attempt, which continues after requests have stopped waiting for it.
#[derive(Default)]
struct SlowAttempt<'a>(Option<BoxFuture<'a, io::Result<Greeted>>>);

impl SlowAttempt<'_> {
    /// Waits for the attempt's result. Cancel safe.
    async fn ended(&mut self) -> io::Result<Greeted> {
        let Some(attempt) = &mut self.0 else { return std::future::pending().await };
        let result = attempt.await;
        self.0 = None;
        result
    }
}

impl Keeper {
    async fn run(
        self,
        mut waiting: Waiting,
        connected: watch::Sender<Option<Instant>>,
        refused: Refusal,
        election_timeout: PeerTimeout,
    ) {
        let mut random = SmallRng::seed_from_u64(self.seed);
        let mut pause = PAUSES.0;
        let (mut slow, mut ended_in_pause) = (SlowAttempt::default(), None);
        let counts = self.us.traffic.with(self.to);
        loop {
            let attempt = match ended_in_pause.take() {
                Some(result) => result,
                None => self.attempt(&mut slow).await,
            };
            let is_refused =
                attempt.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused);
            *refused.lock() = is_refused.then(Instant::now);
            match attempt {
                Ok(connection @ (.., peer_timeout)) => {
                    slow.0 = None;
                    *election_timeout.lock() = peer_timeout;
                    // Bitnami's start script takes this line of etcd's as proof of membership.
                    tracing::info!(
                        peer = %format_args!("{:x}", self.to),
                        "established TCP streaming connection with remote peer"
                    );
                    pause = PAUSES.0;
                    *counts.logged.lock() = Failures::default();
                    let outstanding = PendingRequests::default();
                    connected.send_replace(Some(Instant::now()));
                    let ended = self.converse(connection, &mut waiting, &outstanding, &counts).await;
                    connected.send_replace(None);
                    let outstanding = std::mem::take(&mut *outstanding.lock());
                    counts.failures.fetch_add(outstanding.len() as u64, Ordering::Relaxed);
                    for (_, (_, answer)) in outstanding {
                        let _ = answer.send(Err(CallError::Unanswered));
                    }
                    match ended {
                        Ok(()) => return,
                        Err(error) => counts.logged.lock().lost(self.to, &error),
                    }
                }
                Err(error) => counts.logged.lock().unreachable(self.to, &error),
            }
            let paused = tokio::time::timeout(random.random_range(pause / 2..=pause), slow.ended());
            tokio::select! {
                () = waiting.refuse(&counts) => return,
                result = paused => ended_in_pause = result.ok(),
            }
            pause = (pause * 2).min(PAUSES.1);
        }
    }

    /// Tries to connect, and times out after `silence`. An attempt that times out continues in `slow`, unless
    /// `slow` already holds an earlier attempt.
    async fn attempt<'a>(&'a self, slow: &mut SlowAttempt<'a>) -> io::Result<Greeted> {
        let mut attempt = Box::pin(self.connect());
        let result = tokio::select! {
            biased;
            result = &mut attempt => return result,
            result = slow.ended() => result,
            () = tokio::time::sleep(self.silence) => Err(io::ErrorKind::TimedOut.into()),
        };
        slow.0.get_or_insert(attempt);
        result
    }

    /// Dials and exchanges hellos.
    async fn connect(&self) -> io::Result<Greeted> {
        let connecting = async {
            let mut connection = self.dialer.dial((self.urls)(self.to)).await?;
            let (mut hello, sent_at) = (Outgoing::default(), Instant::now());
            hello.push(0, HELLO, &[self.us.hello_for(self.to, self.group).into()]);
            write(&mut connection, &mut hello).await?;
            let mut incoming = Incoming::of_stranger(&mut connection);
            let Frame { kind: HELLO, body, .. } = incoming.next().await? else {
                return Err(invalid("no handshake response"));
            };
            self.us.welcomed(self.to, &body)?;
            Ok((connection, sent_at.elapsed(), election_timeout_of(&body)))
        };
        tokio::time::timeout(CONNECT_TIMEOUT + self.silence, connecting)
            .await
            .unwrap_or(Err(io::ErrorKind::TimedOut.into()))
    }

    /// Logs a warning, once per connection, if the peer keeps responding slowly. `slow` counts consecutive
    /// responses that took over a fifth of the election timeout.
    fn note_round_trip(&self, took: Duration, slow: &mut u32) {
        if *slow == SLOW_RESPONSES || self.group != HOME {
            return;
        }
        *slow = if took > self.silence / 5 { *slow + 1 } else { 0 };
        if *slow == SLOW_RESPONSES {
            tracing::warn!(
                peer = %format_args!("{:x}", self.to),
                round_trip_ms = took.as_millis(),
                "peer responds slowly; check its disk and network, or set --election-timeout to ten round trips on all members"
            );
        }
    }

    /// Whether the peer is notified of cancelled requests. This applies only to forwarded writes: a lease
    /// renewal, for example, must take effect even if its client gives up.
    fn passes_on_cancellations(&self) -> bool {
        self.lane == Lane::Requests && self.group >= WRITES
    }

    /// The probe schedule for a new connection.
    fn probes(&self) -> Probes {
        match &self.control {
            Some(control) if control.borrow().is_some() => Probes::Never,
            Some(control) => Probes::Once(control.clone()),
            None => {
                let mut ticks = tokio::time::interval_at(Instant::now() + self.silence, self.silence);
                ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
                Probes::Idle(ticks)
            }
        }
    }

    /// Sends requests and delivers responses until the connection ends, or all senders are dropped.
    async fn converse(
        &self,
        (connection, round_trip, _): Greeted,
        waiting: &mut Waiting,
        outstanding: &PendingRequests,
        counts: &Counts,
    ) -> io::Result<()> {
        let (reader, mut writer) = tokio::io::split(connection);
        let (began_to_wait, check_cancelled) = (Notify::new(), Notify::new());
        let control = self.control.clone();
        let control_ended = async {
            match control {
                Some(control) => until_ended(control).await,
                None => std::future::pending().await,
            }
        };
        let writing = async {
            let (mut next_id, mut calls, mut outgoing) = (1, Vec::new(), Outgoing::default());
            let (mut probes, mut is_idle) = (self.probes(), true);
            loop {
                // A call is sent only if its receiver still exists.
                let _probe = tokio::select! {
                    biased;
                    () = check_cancelled.notified() => {
                        let Some(call) = cancellation(outstanding) else { continue };
                        calls.push(call);
                        None
                    }
                    () = waiting.take(&mut calls) => {
                        if calls.is_empty() {
                            return Ok(());
                        }
                        is_idle = false;
                        None
                    }
                    () = probes.next() => {
                        let was_used = !std::mem::replace(&mut is_idle, true) && self.lane == Lane::Control;
                        if was_used || !outstanding.lock().is_empty() {
                            continue;
                        }
                        // Every release serves this kind, and at no cost.
                        let (call, response) = Call::new(kinds::REACH, Vec::new());
                        calls.push(call);
                        Some(response)
                    }
                };
                {
                    let now = Instant::now();
                    let mut outstanding = outstanding.lock();
                    let was_idle = outstanding.is_empty();
                    // Skip requests whose callers have stopped waiting.
                    calls.retain(|call| !call.answer.as_ref().is_some_and(oneshot::Sender::is_closed));
                    counts.requests(self.lane).fetch_add(calls.len() as u64, Ordering::Relaxed);
                    for call in calls.drain(..) {
                        let Some(answer) = call.answer else {
                            outgoing.push(ONE_WAY, call.kind, &call.body);
                            continue;
                        };
                        outgoing.push(next_id, call.kind, &call.body);
                        outstanding.insert(next_id, (now, answer));
                        next_id += 1;
                    }
                    if was_idle && !outstanding.is_empty() {
                        began_to_wait.notify_one();
                    }
                }
                counts.sent.fetch_add(write(&mut writer, &mut outgoing).await?, Ordering::Relaxed);
            }
        };
        let reading = async {
            let mut incoming = Incoming::new(reader);
            // Runs while there are requests; an idle connection costs nothing.
            let mut ticker = tokio::time::interval(self.silence / 4);
            // After this process was paused, read the data that has arrived before timing out.
            ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let (mut silent, mut slow) = (0, 0);
            let extra = (2 * round_trip).min(EXTRA_SILENCE_MAX);
            let silent_max = 4 + extra.as_nanos() / ticker.period().as_nanos();
            let mut control_ended = std::pin::pin!(control_ended);
            loop {
                let (is_waiting, buffered) = (!outstanding.lock().is_empty(), incoming.buffered_bytes());
                tokio::select! {
                    biased;
                    frame = incoming.more() => {
                        // A partial frame also counts as activity.
                        silent = 0;
                        let frame = frame?;
                        let arrived = frame.as_ref().map_or(0, Frame::bytes) + incoming.buffered_bytes() - buffered;
                        counts.received.fetch_add(arrived, Ordering::Relaxed);
                        let Some(frame) = frame else { continue };
                        if frame.kind == ALIVE {
                            continue;
                        }
                        let Some((since, answer)) = outstanding.lock().remove(&frame.id) else {
                            return Err(invalid("response to an unknown request"));
                        };
                        if self.lane == Lane::Control {
                            // On other lanes the time mostly measures the request's work.
                            counts.round_trip(since.elapsed());
                            self.note_round_trip(since.elapsed(), &mut slow);
                        }
                        // The caller may have stopped waiting.
                        let _ = answer.send(Ok(frame.body));
                    }
                    () = began_to_wait.notified() => {
                        ticker.reset();
                        silent = 0;
                    }
                    _ = ticker.tick(), if is_waiting => {
                        if self.passes_on_cancellations() {
                            check_cancelled.notify_one();
                        }
                        silent += 1;
                        if silent >= silent_max {
                            return Err(io::ErrorKind::TimedOut.into());
                        }
                    }
                    // With requests pending, the inactivity timeout above decides instead, since responses
                    // may still arrive.
                    () = &mut control_ended, if !is_waiting => {
                        return Err(io::ErrorKind::ConnectionAborted.into());
                    }
                }
            }
        };
        tokio::select! {
            ended = writing => ended,
            ended = reading => ended,
        }
    }
}

/// The request that cancels the pending requests whose callers no longer wait, if there are any.
fn cancellation(pending: &PendingRequests) -> Option<Call> {
    let ids = Vec::from_iter(pending.lock().iter().filter(|(_, (_, to))| to.is_closed()).map(|(id, _)| *id));
    (!ids.is_empty()).then(|| Call::one_way(CANCEL, vec![codec::encode(&ids)]))
}

/// Writes and flushes all buffered frames. Returns the number of bytes.
pub(super) async fn write(
    writer: &mut (impl AsyncWrite + Unpin),
    outgoing: &mut Outgoing,
) -> io::Result<u64> {
    outgoing.seal();
    let len = outgoing.remaining();
    writer.write_all_buf(outgoing).await?;
    writer.flush().await?;
    Ok(len as u64)
}
