//! Lets a health probe receive its response even if it closes its sending side after the request, as `nc` and
//! `socat` do.
//!
//! hyper drops an HTTP/1 request when it reads EOF. Its option `half_close` prevents that, but would also
//! keep the watches and lock requests of disconnected clients running. So this module hides EOF from hyper
//! only during a short request, until the response is flushed. A request counts as short if it has no body
//! and its path is not under `/v3` or `/debug/pprof`.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker, ready};

use http::{Request, Version};
use tokio::io::{AsyncRead, ReadBuf};

use super::filtered::ReadFilter;

const IDLE: u8 = 0;
const REQUESTED: u8 = 1;
const RESPONDED: u8 = 2;

/// The state of the health probe or other short HTTP/1 request in progress on a connection. Only the
/// connection's task uses it.
#[derive(Clone, Default)]
pub(super) struct Exchange(Arc<AtomicU8>);

impl Exchange {
    /// If `request` is a short HTTP/1 request such as a health probe, starts hiding EOF and returns the
    /// handle on which to call [`Exchange::responded`].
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

/// Hides EOF from the reader during an [`Exchange`].
pub(super) struct HalfClose {
    exchange: Exchange,
    /// Wakes the reader from which EOF was hidden.
    reader: Option<Waker>,
}

impl HalfClose {
    pub(super) fn new(exchange: Exchange) -> Self {
        HalfClose { exchange, reader: None }
    }
}

impl ReadFilter for HalfClose {
    fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(stream.poll_read(context, buffer))?;
        if buffer.filled().len() == before && self.exchange.0.load(Relaxed) != IDLE {
            self.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }

    fn flushed(&mut self) {
        if self.exchange.0.load(Relaxed) == RESPONDED {
            self.exchange.0.store(IDLE, Relaxed);
            if let Some(reader) = self.reader.take() {
                reader.wake();
            }
        }
    }
}
