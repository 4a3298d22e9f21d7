//! Responds to a probe that closes its sending side after the request, as `nc` and `socat` do.
//!
//! hyper drops an HTTP/1 request when the input ends. Its option `half_close` would also keep the watches and lock requests of
//! clients that are gone. So the end of input is withheld only for a request that completes by itself, until its response is flushed.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker, ready};

use http::{Request, Version};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const IDLE: u8 = 0;
const REQUESTED: u8 = 1;
const RESPONDED: u8 = 2;

/// The state of a connection's current probe. Only the connection's task uses it.
#[derive(Clone, Default)]
pub(super) struct Exchange(Arc<AtomicU8>);

impl Exchange {
    /// If `request` is a probe, returns the handle on which to call [`Exchange::responded`].
    pub(super) fn begin(&self, request: &Request<impl http_body::Body>) -> Option<Exchange> {
        let is_probe = request.version() < Version::HTTP_2
            && request.body().is_end_stream()
            && !["/v3", "/debug/pprof"].iter().any(|long| request.uri().path().starts_with(long));
        is_probe.then(|| {
            self.0.store(REQUESTED, Relaxed);
            self.clone()
        })
    }

    pub(super) fn responded(self) {
        self.0.store(RESPONDED, Relaxed);
    }
}

/// A stream whose input does not end during an [`Exchange`].
pub(super) struct HalfClose<S> {
    stream: S,
    exchange: Exchange,
    /// The reader from which the end was withheld.
    reader: Option<Waker>,
}

impl<S> HalfClose<S> {
    pub(super) fn new(stream: S, exchange: Exchange) -> Self {
        HalfClose { stream, exchange, reader: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HalfClose<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        if buffer.filled().len() == before && self.exchange.0.load(Relaxed) != IDLE {
            self.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HalfClose<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        if self.exchange.0.load(Relaxed) == RESPONDED {
            self.exchange.0.store(IDLE, Relaxed);
            if let Some(reader) = self.reader.take() {
                reader.wake();
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
