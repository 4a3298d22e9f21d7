//! Implements the server side of a peer connection: it reads requests, and sends each response as soon as it
//! is ready.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use engine::log::GroupId;
use futures_util::future::BoxFuture;
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

use super::frame::{Frame, Incoming, ONE_WAY, Outgoing, invalid};
use super::hello::{Refused, Us, Verdict, group_of, with_election_timeout};
use super::link::write;
use crate::types::{Boxed, Connection, boxed, codec};

/// Timeout for the connection and its handshake, in addition to the inactivity timeout. A resolver retries a
/// lost query after 5 s.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The frame kind of the handshake request and its response.
pub(super) const HELLO: u8 = 0;
/// Kind of a keepalive frame, sent while requests are arriving or in progress. It has no ID.
pub(super) const ALIVE: u8 = u8::MAX;
/// Kind of a one-way frame with the IDs of requests whose callers no longer wait. Each one that is still in
/// progress is dropped, and gets an empty response.
pub(super) const CANCEL: u8 = 254;
/// Maximum number of requests in progress on a connection.
pub(super) const UNDER_WAY_MAX: usize = 8192;
/// No further request is read while those in progress have this many bytes.
pub(super) const UNDER_WAY_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum number of responses that wait to be written.
const WRITTEN_LATER_MAX: usize = 256;

/// An incoming peer connection that has completed the handshake.
pub struct Admitted {
    connection: Box<dyn Connection>,
    /// The peer's member ID.
    pub from: u64,
    /// The raft group that the peer named in its hello.
    pub group: GroupId,
}

/// Performs the handshake on an incoming connection. `silence` is this member's election timeout, which is
/// also the peer's inactivity timeout.
///
/// # Errors
/// The reason why the peer was rejected, or the connection's I/O error.
pub fn admit(connection: Box<dyn Connection>, us: &Us, silence: Duration) -> Boxed<'_, io::Result<Admitted>> {
    boxed(async move {
        admit_by(connection, |hello| with_election_timeout(us.judge(hello), silence), silence).await
    })
}

/// Performs the handshake like [`admit`], but accepts only transfer connections. For a member that is
/// rebuilding its store.
///
/// # Errors
/// As [`admit`].
pub fn admit_transfer(
    connection: Box<dyn Connection>,
    us: &Us,
    silence: Duration,
) -> Boxed<'_, io::Result<Admitted>> {
    boxed(async move { admit_by(connection, |hello| us.judge_transfer(hello), silence).await })
}

async fn admit_by(
    mut connection: Box<dyn Connection>,
    judge: impl FnOnce(&[u8]) -> Verdict,
    silence: Duration,
) -> io::Result<Admitted> {
    let (from, group) =
        tokio::time::timeout(CONNECT_TIMEOUT + silence, greet(&mut connection, judge, silence)).await??;
    Ok(Admitted { connection, from, group })
}

impl Admitted {
    /// Serves the connection until it ends. `answer` receives the sender, kind and body of each request, and
    /// is called and first polled in arrival order. Serving stops once `left` completes.
    ///
    /// # Errors
    /// The reason why the connection ended.
    pub fn serve<'a>(
        self,
        us: &'a Us,
        silence: Duration,
        answer: &'a Responder<'a>,
        left: BoxFuture<'a, ()>,
    ) -> Boxed<'a, io::Result<()>> {
        boxed(async move {
            let Admitted { connection, from, .. } = self;
            let counts = us.traffic.with(from);
            let (reader, mut writer) = tokio::io::split(connection);
            let (answers, mut made) = mpsc::channel::<Made>(WRITTEN_LATER_MAX);
            let writing = async {
                let (mut taken, mut outgoing) = (Vec::new(), Outgoing::default());
                while made.recv_many(&mut taken, WRITTEN_LATER_MAX).await > 0 {
                    counts.responses.fetch_add(taken.len() as u64, Ordering::Relaxed);
                    for (id, kind, body) in taken.drain(..) {
                        outgoing.push(id, kind, &body);
                    }
                    counts.sent.fetch_add(write(&mut writer, &mut outgoing).await?, Ordering::Relaxed);
                }
                Ok(())
            };
            let working = async {
                let mut incoming = Incoming::new(reader);
                let (mut under_way, mut under_way_bytes) = (FuturesUnordered::new(), 0);
                let mut aborts = BTreeMap::<u64, AbortHandle>::new();
                // Runs while there are requests; an idle connection costs nothing.
                let mut ticker = tokio::time::interval(silence / 4);
                ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
                loop {
                    // A large request can take long to arrive, and its sender receives nothing else meanwhile.
                    let is_busy = !under_way.is_empty() || !incoming.is_drained();
                    tokio::select! {
                        biased;
                        Some((id, len, body)) = under_way.next() => {
                            under_way_bytes -= len;
                            aborts.remove(&id);
                            if id != ONE_WAY && answers.send((id, 0, body)).await.is_err() {
                                return Ok(());
                            }
                        }
                        frame = incoming.more(),
                            if under_way.len() < UNDER_WAY_MAX && under_way_bytes < UNDER_WAY_BYTES_MAX =>
                        {
                            let frame = frame?;
                            if !is_busy {
                                ticker.reset();
                            }
                            let Some(frame) = frame else { continue };
                            counts.received.fetch_add(frame.bytes(), Ordering::Relaxed);
                            let Frame { id, kind, body } = frame;
                            if kind == CANCEL {
                                let ids: Vec<u64> = codec::decode(&body).ok_or_else(|| invalid("malformed cancellation"))?;
                                ids.iter().filter_map(|id| aborts.get(id)).for_each(AbortHandle::abort);
                                continue;
                            }
                            let (abort, registration) = AbortHandle::new_pair();
                            aborts.insert(id, abort);
                            let len = body.len();
                            under_way_bytes += len;
                            let response = Abortable::new(answer(from, kind, body), registration);
                            under_way.push(response.map(move |response| (id, len, response.unwrap_or_default())));
                        }
                        _ = ticker.tick(), if is_busy => {
                            // If responses are queued, they serve as the keepalive.
                            let _ = answers.try_send((0, ALIVE, Vec::new()));
                        }
                    }
                }
            };
            tokio::select! {
                ended = writing => ended,
                ended = working => ended,
                () = left => Ok(()),
            }
        })
    }
}

/// Admits a connection and serves it.
pub(super) async fn serve<A: Future<Output = Vec<Bytes>> + Send, L: Future<Output = ()> + Send>(
    connection: Box<dyn Connection>,
    us: &Us,
    silence: Duration,
    answer: impl Fn(u64, u8, Bytes) -> A + Sync,
    left: impl FnOnce(u64) -> L,
) -> io::Result<()> {
    let admitted = admit(connection, us, silence).await?;
    let left = left(admitted.from).boxed();
    admitted.serve(us, silence, &|from, kind, body| answer(from, kind, body).boxed(), left).await
}

/// Starts the response to a request, from its sender, kind and body.
type Responder<'a> = dyn Fn(u64, u8, Bytes) -> BoxFuture<'a, Vec<Bytes>> + Sync + 'a;

/// A response: ID, kind and body.
type Made = (u64, u8, Vec<Bytes>);

/// Performs the handshake. Returns the peer's member ID, and the group that it names.
async fn greet(
    connection: &mut Box<dyn Connection>,
    judge: impl FnOnce(&[u8]) -> Verdict,
    silence: Duration,
) -> io::Result<(u64, GroupId)> {
    let mut incoming = Incoming::of_stranger(&mut *connection);
    let Frame { kind: HELLO, body, .. } = incoming.next().await? else {
        return Err(invalid("no handshake request"));
    };
    if !incoming.is_drained() {
        return Err(invalid("peer sent data before the handshake completed"));
    }
    let (judged, welcome) = judge(&body);
    let mut outgoing = Outgoing::default();
    outgoing.push(0, HELLO, &[welcome.into()]);
    write(connection, &mut outgoing).await?;
    if matches!(judged, Err(Refused::Removed | Refused::Version(_))) {
        // The peer must receive the rejection, so wait for it to close the connection.
        let mut rest = [0; 64];
        let hung_up = async { while connection.read(&mut rest).await.is_ok_and(|read| read > 0) {} };
        let _ = tokio::time::timeout(silence / 2, hung_up).await;
    }
    let from = judged.map_err(|reason| io::Error::new(io::ErrorKind::PermissionDenied, reason))?;
    Ok((from, group_of(&body)))
}
