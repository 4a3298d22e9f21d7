//! One connection: HTTP/1.1 or HTTP/2, whichever the client begins with; inside TLS where the listener says so.

use std::convert::Infallible;
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;

use super::executor::Executor;
use super::gather::{Gathered, Spare};
use super::listener::Security;
use super::pings::Guarded;
use super::settings::ListenSettings;
use super::slow::Remote;
use super::socket::Socket;
use crate::flag::Flag;
use crate::tls::Session;

/// Bytes that a client may send on one stream before it is told that they were read.
const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// The same for all streams of a connection.
const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// Bytes of a request's headers, with HTTP/2's 32 for each field.
const HEADER_LIST_BYTES: u32 = 512 * 1024;
/// Streams that a client may have begun and reset before any of them was looked at: more than one read has, see
/// [`Guarded`].
const UNSEEN_RESETS_MAX: usize = 8192;
/// Time that an HTTP/1 client has for its headers, as in etcd.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// The first byte of a TLS handshake, which no HTTP begins with.
const HANDSHAKE: u8 = 0x16;
/// A wait that never ends, for a timer that must have an end.
const FOR_EVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// How the connections of a shard are served.
#[derive(Clone)]
pub(super) struct Connections {
    builder: auto::Builder<Executor>,
    ping_min_time: Duration,
    spare: Spare,
}

impl Connections {
    pub(super) fn new(listen: &ListenSettings, executor: Executor) -> Self {
        let mut builder = auto::Builder::new(executor);
        builder.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
        builder
            .http2()
            .timer(TokioTimer::new())
            // No answer of gRPC has one.
            .auto_date_header(false)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_concurrent_streams(listen.max_concurrent_streams)
            .max_header_list_size(HEADER_LIST_BYTES)
            .max_pending_accept_reset_streams(UNSEEN_RESETS_MAX)
            .keep_alive_interval(listen.keepalive_interval)
            .keep_alive_timeout(listen.keepalive_timeout.unwrap_or(FOR_EVER));
        Connections { builder, ping_min_time: listen.keepalive_min_time, spare: Spare::default() }
    }

    /// Serves a connection until either side ends it, or `stopping` is raised and what was under way is answered. `front`
    /// makes what its requests meet, from what TLS tells of the other end.
    pub(super) async fn serve<F>(
        self,
        socket: Socket,
        security: Security,
        remote: Remote,
        front: impl FnOnce(Option<Session>) -> F,
        mut stopping: Flag,
    ) where
        F: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible> + Send + 'static,
        F::Future: Send + 'static,
    {
        // A socket that this runtime cannot take is closed; the client tries again.
        let Ok(stream) = socket.into_stream() else { return };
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
            None => self.serve_stream(stream, front(None), stopping).await,
            Some(tls) => {
                let accepted = tokio::select! {
                    accepted = tls.accept(stream, remote, remote.ip()) => accepted,
                    () = stopping.raised() => return,
                };
                if let Some((stream, session)) = accepted {
                    self.serve_stream(stream, front(Some(session)), stopping).await;
                }
            }
        }
    }

    /// The same for a stream that is in this runtime already.
    pub(super) async fn serve_stream<S, F>(self, stream: S, front: F, mut stopping: Flag)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        F: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible> + Send + 'static,
        F::Future: Send + 'static,
    {
        let written = Gathered::new(stream, self.spare);
        let stream = TokioIo::new(Guarded::new(written.clone(), self.ping_min_time));
        let mut connection = std::pin::pin!(self.builder.serve_connection_with_upgrades(stream, front));
        let ended = tokio::select! {
            ended = written.turns(connection.as_mut()) => ended,
            () = stopping.raised() => {
                connection.as_mut().graceful_shutdown();
                written.turns(connection).await
            }
        };
        if let Err(error) = ended {
            // Clients come and go without a word; only the curious want to know.
            tracing::debug!(%error, "connection ended");
        }
    }
}
