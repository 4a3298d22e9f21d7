//! A client of all endpoints that balances and retries as etcd's clientv3 does.
//!
//! Requests go round-robin to the endpoints that are ready, and wait while there is none. As in grpc-go, an
//! endpoint is ready from the server's SETTINGS frame until its GOAWAY or the end of the connection. Neither
//! errors nor gRPC health take it out of rotation.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use super::{Client, Token};
use crate::op::{Refusal, Request};

/// clientv3's limit of attempts, and its pause after each quorum of them.
const ATTEMPTS_MAX: usize = 100;
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// grpc-go's first pause after a failed connection, and its growth.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
const RECONNECT_FACTOR: f64 = 1.6;

/// HTTP/2's frame header, and the types of two frames.
const HEADER_BYTES: usize = 9;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

/// Spreads requests over the endpoints.
pub(crate) struct Balancer {
    /// The endpoints that are ready.
    ready: watch::Sender<BTreeMap<usize, Channel>>,
    picks: AtomicUsize,
    token: Token,
    /// One task for each endpoint.
    connections: JoinSet<()>,
    handles: Vec<(usize, AbortHandle)>,
}

impl Balancer {
    /// Keeps a connection to each of `endpoints`.
    pub(crate) fn new<S, F>(
        endpoints: &[usize],
        token: Token,
        dial: impl Fn(usize) -> F + Clone + Send + 'static,
    ) -> Balancer
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
        F: Future<Output = io::Result<S>> + Send,
    {
        let ready = watch::Sender::new(BTreeMap::new());
        let (mut connections, mut handles) = (JoinSet::new(), Vec::new());
        for &endpoint in endpoints {
            let (ready, dial) = (ready.clone(), dial.clone());
            let handle = connections.spawn(async move {
                let mut pause = RECONNECT_PAUSE;
                loop {
                    if let Ok(stream) = dial(endpoint).await
                        && let Some((channel, mut state)) = handshake(stream).await
                    {
                        ready.send_modify(|ready| drop(ready.insert(endpoint, channel)));
                        // An error here means that the connection has ended.
                        let _ = state.wait_for(|state| *state == State::Draining).await;
                        ready.send_modify(|ready| drop(ready.remove(&endpoint)));
                        pause = RECONNECT_PAUSE;
                    } else {
                        sleep(pause).await;
                        pause = pause.mul_f64(RECONNECT_FACTOR);
                    }
                }
            });
            handles.push((endpoint, handle));
        }
        Balancer { ready, picks: AtomicUsize::new(0), token, connections, handles }
    }

    /// Waits until every endpoint is ready.
    pub(crate) async fn connected(&self) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.ready.subscribe().wait_for(|ready| ready.len() == self.connections.len()).await;
    }

    pub(crate) fn ready_count(&self) -> usize {
        self.ready.borrow().len()
    }

    /// Drops the endpoints that `keep` rejects.
    pub(crate) fn retain(&self, keep: impl Fn(usize) -> bool) {
        for (endpoint, handle) in self.handles.iter().filter(|(endpoint, _)| !keep(*endpoint)) {
            handle.abort();
            self.ready.send_modify(|ready| drop(ready.remove(endpoint)));
        }
    }

    /// The next endpoint that is ready, and a client of it.
    pub(crate) async fn pick(&self) -> (usize, Client) {
        let mut ready = self.ready.subscribe();
        let ready = ready.wait_for(|ready| !ready.is_empty()).await.expect("the sender is in `self`");
        let turn = self.picks.fetch_add(1, Ordering::Relaxed) % ready.len();
        let (endpoint, channel) = ready.iter().nth(turn).expect("below the length");
        (*endpoint, Client::with_token(channel.clone(), self.token.clone()))
    }

    /// Sends a request with `attempt`. Only a repeatable one is retried, and only after `Unavailable`.
    pub(crate) async fn call<T, F>(
        &self,
        is_repeatable: bool,
        attempt: impl Fn(usize, Client) -> F,
    ) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let mut attempts = 0;
        loop {
            let (endpoint, client) = self.pick().await;
            attempts += 1;
            match attempt(endpoint, client).await {
                Err(error)
                    if is_repeatable && error.code == Code::Unavailable as i32 && attempts < ATTEMPTS_MAX => {
                }
                outcome => return outcome,
            }
            if attempts.is_multiple_of(self.connections.len() / 2 + 1) {
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Whether clientv3 retries `request` once it has been sent.
pub(crate) fn is_repeatable(request: &Request) -> bool {
    !matches!(request, Request::Put(_) | Request::Delete(_) | Request::Txn(_) | Request::Compact { .. })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Connecting,
    Ready,
    Draining,
}

/// A channel over `stream` alone, once the server has sent its settings.
async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
) -> Option<(Channel, watch::Receiver<State>)> {
    let (reader, writer) = tokio::io::split(stream);
    let (state, mut seen) = watch::channel(State::Connecting);
    let reader = FrameReader { reader, header: Vec::new(), payload_left: 0, state };
    let mut stream = Some(TokioIo::new(tokio::io::join(reader, writer)));
    let connector = tower::service_fn(move |_: http::Uri| {
        std::future::ready(stream.take().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)))
    });
    let channel = Endpoint::from_static("http://member").connect_with_connector(connector).await.ok()?;
    seen.changed().await.ok()?;
    Some((channel, seen))
}

/// Follows the server's frames, since tonic does not report a connection's state.
struct FrameReader<R> {
    reader: R,
    /// What has arrived of the next frame's header.
    header: Vec<u8>,
    payload_left: usize,
    state: watch::Sender<State>,
}

impl<R> FrameReader<R> {
    fn scan(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            if self.payload_left > 0 {
                self.payload_left -= 1;
                continue;
            }
            self.header.push(byte);
            if let Ok([high, middle, low, kind, ..]) = <[u8; HEADER_BYTES]>::try_from(&self.header[..]) {
                self.header.clear();
                self.payload_left = u32::from_be_bytes([0, high, middle, low]) as usize;
                let state = match (kind, *self.state.borrow()) {
                    (SETTINGS, State::Connecting) => State::Ready,
                    (GOAWAY, _) => State::Draining,
                    _ => continue,
                };
                self.state.send_replace(state);
            }
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for FrameReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(context, buffer))?;
        self.scan(&buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}
