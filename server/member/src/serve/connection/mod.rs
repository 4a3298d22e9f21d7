//! Serves one accepted connection: performs the TLS handshake if the listener requires it, and then speaks
//! HTTP/1.1 or HTTP/2, whichever the client starts.
//!
//! READING ORDER
//! 1. `listener`: accepts connections; `socket`: wraps an accepted socket.
//! 2. This file: serves one connection.
//! 3. `gather`: coalesces writes in a `buffer`; `pump`: moves the encryption of bulk data to another thread;
//!    `pings`: enforces the keepalive policy; `probe`: delays the acknowledgement of the pings with which
//!    grpc-go measures bandwidth.
//! 4. `intake` and `streams`: limit a connection's share of its thread.
//! 5. `authority`: replaces an invalid `:authority` header; `half_close`: keeps a request running after its
//!    client has closed the sending side; `shed`: closes gRPC connections while this member lags, so that
//!    clients fail over. All three intercept the socket's reads with the wrapper in `filtered`.

mod authority;
mod buffer;
mod filtered;
#[cfg(test)]
mod fuzz;
mod gather;
mod half_close;
mod intake;
pub(super) mod listener;
mod pings;
#[cfg(test)]
mod placement_tests;
mod probe;
mod pump;
mod shed;
pub(super) mod socket;
mod streams;

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;

use super::request::slow::Remote;
use crate::descriptors::Accepted;
use crate::peers;
use crate::runtime::executor::Executor;
use crate::settings::ListenSettings;
use crate::tls::{Revocable, Session};
use crate::util::flag::Flag;
use authority::Repaired;
use buffer::Spare;
use filtered::ReadFilter as _;
use gather::Gathered;
use intake::Intake;
use listener::Security;
use pings::Guarded;
use pump::TlsThread;
use streams::{Priorities, Streams};

/// The HTTP/2 flow control window of one stream.
const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// The HTTP/2 flow control window of a connection.
const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// Maximum size of a request's header list, including HTTP/2's overhead of 32 bytes per field.
const HEADER_LIST_BYTES: u32 = 512 * 1024;
/// Maximum number of streams that a client may reset before the server has accepted them. It exceeds the
/// frames that one poll of the connection reads; see [`Intake`].
const UNSEEN_RESETS_MAX: usize = 8192;
/// Time for the TLS handshake and then HTTP/2's preface or the headers of the first HTTP/1 request.
const GREETING_TIMEOUT: Duration = Duration::from_secs(15);
/// Time that an HTTP/1 client has for the headers of a further request, as in etcd.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// The first byte of a TLS handshake. No HTTP request starts with it.
const HANDSHAKE: u8 = 0x16;
/// Stands for an infinite timeout where a timer needs a finite one.
const FOR_EVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The settings and shared state for serving a shard's connections.
#[derive(Clone)]
pub(super) struct Connections {
    executor: Executor,
    /// Takes over the encryption and the sockets of bulk connections; see [`pump`].
    tls_thread: Option<TlsThread>,
    max_concurrent_streams: u32,
    keepalive_interval: Option<Duration>,
    keepalive_timeout: Duration,
    ping_min_time: Duration,
    spare: Spare,
    priorities: Priorities,
    /// Raised while these connections must close so that their clients fail over; see [`shed`].
    shedding: Option<Flag>,
}

impl Connections {
    pub(super) fn new(listen: &ListenSettings, executor: Executor) -> Self {
        Connections {
            executor,
            tls_thread: None,
            max_concurrent_streams: listen.max_concurrent_streams,
            keepalive_interval: listen.keepalive_interval,
            keepalive_timeout: listen.keepalive_timeout.unwrap_or(FOR_EVER),
            ping_min_time: listen.keepalive_min_time,
            spare: Spare::default(),
            priorities: Priorities::new(|| raft::Urgency::None, drop),
            shedding: None,
        }
    }

    /// Connects the scheduling of these connections to the admission control of `store`.
    pub(super) fn of_store(self, store: raft::Store) -> Self {
        let notified = store.clone();
        let priorities =
            Priorities::new(move || store.take_urgency(), move |age| notified.note_heartbeat_backlog(age));
        Connections { priorities, ..self }
    }

    /// Lets `tls_thread` take over the encryption and the sockets of bulk connections.
    pub(super) fn with_tls_thread(self, tls_thread: Option<Executor>) -> Self {
        let tls_thread = tls_thread.map(|executor| TlsThread::new(move |task| executor.spawn(task)));
        Connections { tls_thread, ..self }
    }

    /// A copy whose connections are shed while `shedding` is raised.
    pub(super) fn shed_by(&self, shedding: Option<Flag>) -> Self {
        Connections { shedding, ..self.clone() }
    }

    /// Builds hyper's settings for one connection, and spawns the task that runs its streams.
    fn builder(&self, intake: &Intake) -> auto::Builder<Streams> {
        let mut builder =
            auto::Builder::new(Streams::spawn(&self.executor, self.priorities.clone(), intake.clone()));
        builder.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
        builder
            .http2()
            .timer(TokioTimer::new())
            // gRPC responses have no `Date` header.
            .auto_date_header(false)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_concurrent_streams(self.max_concurrent_streams)
            .max_header_list_size(HEADER_LIST_BYTES)
            .max_pending_accept_reset_streams(UNSEEN_RESETS_MAX)
            .keep_alive_interval(self.keepalive_interval)
            .keep_alive_timeout(self.keepalive_timeout);
        builder
    }

    /// Serves a connection until either side closes it, or `stopping` is raised and the requests in flight
    /// have finished. `front` builds the request handler from the TLS session, if there is one.
    pub(super) async fn serve<F>(
        self,
        mut stream: Accepted,
        security: Security,
        remote: Remote,
        front: impl FnOnce(Option<Session>) -> F,
        mut stopping: Flag,
    ) where
        F: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible> + Send + 'static,
        F::Future: Send + 'static,
    {
        let (slot, intake) = (stream.slot(), Intake::default());
        let front = |session| {
            let front = front(session);
            service_fn(move |mut request: Request<Incoming>| {
                slot.requested();
                if request.uri().path() == peers::PATH {
                    request.extensions_mut().insert(slot.clone());
                }
                front.call(request)
            })
        };
        let mut served = pin!(async {
            let tls = match security {
                Security::Clear => None,
                Security::Tls(tls) => Some(tls),
                Security::Either(tls) => {
                    let first = tokio::select! {
                        first = stream.first_byte() => first,
                        () = stopping.raised() => return,
                    };
                    first.is_ok_and(|first| first == HANDSHAKE).then_some(tls)
                }
            };
            match tls {
                None => self.with_tls_thread(None).serve_http(stream, front(None), &intake, stopping).await,
                Some(tls) => {
                    let accepted = tokio::select! {
                        accepted = tls.accept(tls.buffered(stream), remote, remote.ip()) => accepted,
                        () = stopping.raised() => return,
                    };
                    if let Some((stream, session)) = accepted {
                        let stream = Revocable::new(&tls, stream, |it| it.get_ref().1.peer_certificates());
                        self.serve_http(stream, front(Some(session)), &intake, stopping).await;
                    }
                }
            }
        });
        if tokio::time::timeout(GREETING_TIMEOUT, served.as_mut()).await.is_err() {
            if intake.has_greeted() {
                served.await;
            } else {
                tracing::debug!(%remote, "closing a connection that sent no request or HTTP/2 preface");
            }
        }
    }

    /// Like `serve`, for a stream outside the descriptor budget, and without a timeout for its first request.
    pub(super) async fn serve_stream<S, F>(self, stream: S, front: F, stopping: Flag)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        F: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible> + Send + 'static,
        F::Future: Send + 'static,
    {
        self.serve_http(stream, front, &Intake::default(), stopping).await;
    }

    async fn serve_http<S, F>(self, stream: S, front: F, intake: &Intake, mut stopping: Flag)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        F: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible> + Send + 'static,
        F::Future: Send + 'static,
    {
        let Some((stream, shed)) = shed::Shed::admit(stream, self.shedding.clone()).await else { return };
        let builder = self.builder(intake);
        let written = Gathered::new(stream, self.spare, self.tls_thread);
        let guarded = Guarded::new(written.clone(), self.ping_min_time, intake.clone());
        let exchange = half_close::Exchange::default();
        let stream = Repaired::new(intake.clone()).wrap(guarded);
        let stream = TokioIo::new(half_close::HalfClose::new(exchange.clone()).wrap(stream));
        let queue = intake.clone();
        let closing = shed.clone().until_closing(&mut stopping);
        let service = service_fn(move |request: Request<Incoming>| {
            shed.observe(request.uri().path());
            let probe = exchange.begin(&request);
            let (queued, response) = (queue.queue(), front.call(request));
            async move {
                queued.start().await;
                let response = response.await;
                if let Some(probe) = probe {
                    probe.responded();
                }
                response
            }
        });
        let mut connection = pin!(builder.serve_connection_with_upgrades(stream, service));
        let mut stop = pin!(closing.fuse());
        let turns = pin!(poll_fn(|context| {
            if stop.as_mut().poll(context).is_ready() {
                connection.as_mut().graceful_shutdown();
            }
            intake.begin_turn();
            connection.as_mut().poll(context)
        }));
        let ended = written.turns(turns).await;
        if let Err(error) = ended {
            // Clients often disconnect abruptly, so this is logged only at debug level.
            tracing::debug!(%error, "connection ended");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::AsyncWriteExt as _;
    use tokio::time::{Instant, timeout};

    use super::streams::{SLICE, URGENT_SLICES};
    use super::*;
    use crate::descriptors::{Budget, Class};
    use crate::runtime::stream::Stream;
    use crate::util::flag::FlagPole;

    /// The most requests that a connection accepted and started between two turns of another task, and the
    /// most that waited to start.
    #[derive(Debug, Default)]
    struct Peaks {
        accepted: usize,
        started: usize,
        queued: usize,
    }

    fn connections() -> Connections {
        Connections {
            executor: Executor::default(),
            tls_thread: None,
            max_concurrent_streams: u32::MAX,
            keepalive_interval: None,
            keepalive_timeout: FOR_EVER,
            ping_min_time: Duration::ZERO,
            spare: Spare::default(),
            priorities: Priorities::new(|| raft::Urgency::None, drop),
            shedding: None,
        }
    }

    /// Sends 50,000 requests at once, each of which keeps the thread for `work`, and observes until `count`
    /// have started.
    async fn flood(work: Duration, count: usize, is_urgent: bool) -> Peaks {
        let (mut client, server) = tokio::io::duplex(16 << 20);
        let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
        for n in 0..50_000u32 {
            // HEADERS that end the stream: GET, http, /.
            sent.extend([&[0, 0, 3, 1, 5][..], &(2 * n + 1).to_be_bytes(), &[0x82, 0x86, 0x84]].concat());
        }
        client.write_all(&sent).await.expect("there is room");
        let counts = Arc::new([AtomicUsize::new(0), AtomicUsize::new(0)]);
        let counted = Arc::clone(&counts);
        let front = service_fn(move |_| {
            let counted = Arc::clone(&counted);
            counted[0].fetch_add(1, Ordering::Relaxed);
            async move {
                counted[1].fetch_add(1, Ordering::Relaxed);
                let until = Instant::now() + work;
                while Instant::now() < until {}
                Ok(Response::new(Body::empty()))
            }
        });
        let stopping = FlagPole::default();
        let urgency = if is_urgent { raft::Urgency::Heartbeat } else { raft::Urgency::None };
        tokio::spawn(
            Connections { priorities: Priorities::new(move || urgency, drop), ..connections() }.serve_stream(
                server,
                front,
                stopping.flag(),
            ),
        );
        let observer = tokio::spawn(async move {
            let (mut peaks, mut before) = (Peaks::default(), [0, 0]);
            while before[1] < count {
                tokio::task::yield_now().await;
                let [accepted, started] = counts.each_ref().map(|count| count.load(Ordering::Relaxed));
                peaks.accepted = peaks.accepted.max(accepted - before[0]);
                peaks.started = peaks.started.max(started - before[1]);
                peaks.queued = peaks.queued.max(accepted - started);
                before = [accepted, started];
            }
            peaks
        });
        timeout(Duration::from_secs(120), observer).await.expect("requests are served").expect("no panic")
    }

    #[tokio::test]
    async fn a_flood_of_requests_is_read_no_faster_than_it_is_served() {
        let peaks = flood(Duration::ZERO, 50_000, false).await;
        // One read may have more than a thousand of these requests.
        assert!(peaks.accepted < 5000 && peaks.queued < 5000, "{peaks:?}");
    }

    #[tokio::test]
    async fn busy_streams_of_a_connection_share_one_time_slice() {
        let peaks = flood(SLICE, 100, false).await;
        assert!(peaks.started <= 2, "{peaks:?}");
    }

    #[tokio::test]
    async fn a_connection_with_urgent_work_gets_several_slices() {
        let peaks = flood(SLICE, 100, true).await;
        assert!((URGENT_SLICES..=2 * URGENT_SLICES).contains(&peaks.started), "{peaks:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn only_connections_without_a_greeting_time_out() {
        let (budget, stopping) = (Budget::start(), FlagPole::default());
        for (sent, stays) in [
            ("", false),
            ("PRI * HTTP/2.0\r\n", false),
            ("GET / HTTP/1.1\r\nhost:", false),
            ("GET / HTTP/1.1\r\nhost: a\r\n\r\n", true),
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0", true),
        ] {
            let (mut client, server) = tokio::net::UnixStream::pair().expect("a pair");
            client.write_all(sent.as_bytes()).await.expect("there is room");
            let server = budget.admit(Stream::unix(server), Class::Client, None).await;
            let front = |_| service_fn(|_| async { Ok(Response::new(Body::empty())) });
            let served = connections().serve(server, Security::Clear, Remote::Unix, front, stopping.flag());
            assert_eq!(timeout(10 * GREETING_TIMEOUT, served).await.is_err(), stays, "{sent:?}");
        }
    }

    #[test]
    fn mutated_http2_frames_pass_unchanged() {
        crate::mutate::run(2000, &fuzz::seeds(), fuzz::check);
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_of_input_cancels_a_gateway_request_but_no_probe() {
        use tokio::io::AsyncReadExt as _;
        const BYTES: usize = 1 << 20;
        for (line, is_served) in [
            ("GET /metrics HTTP/1.0", true),
            ("GET /health HTTP/1.1", true),
            ("POST /v3/watch HTTP/1.1", false),
        ] {
            let ((mut client, server), stopping) = (tokio::io::duplex(4096), FlagPole::default());
            client.write_all(format!("{line}\r\nhost: a\r\n\r\n").as_bytes()).await.unwrap();
            client.shutdown().await.unwrap();
            let front = service_fn(|_| async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                Ok(Response::new(Body::new("x".repeat(BYTES))))
            });
            tokio::spawn(connections().serve_stream(server, front, stopping.flag()));
            let mut response = Vec::new();
            timeout(Duration::from_secs(5), client.read_to_end(&mut response)).await.expect(line).unwrap();
            assert_eq!(response.len() > BYTES, is_served, "{line}: {} bytes", response.len());
        }
    }
}
