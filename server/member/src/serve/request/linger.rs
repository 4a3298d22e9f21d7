//! Keeps an HTTP/2 stream open after an early response, until the client has finished its request.
//!
//! h2 resets a stream whose request body is dropped unread. HTTP/2 allows that, but curl and some proxies
//! then discard the response.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Version};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::runtime::Handle;

/// Maximum bytes of a request body that are read and discarded.
pub(super) const DISCARDED_BYTES_MAX: u64 = 16 << 20;
/// Maximum time spent discarding a request body before its stream is reset.
const LINGER: Duration = Duration::from_secs(10);

/// A request body that, when dropped, reads and discards its remaining data in the background.
#[derive(Debug)]
pub(super) struct Lingering {
    /// The wrapped body; `None` only during the drop.
    body: Option<Incoming>,
    lingers: bool,
}

impl Lingering {
    pub(super) fn wrap(request: Request<Incoming>) -> Request<Lingering> {
        let lingers = request.version() == Version::HTTP_2;
        request.map(|body| Lingering { body: Some(body), lingers })
    }

    /// Makes a drop reset the stream at once. A gRPC request stream has no end to wait for, and the reset
    /// stops the client, as in etcd.
    pub(super) fn reset_when_dropped(&mut self) {
        self.lingers = false;
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        let Some(mut body) = self.body.take().filter(|body| self.lingers && !body.is_end_stream()) else {
            return;
        };
        let mut discarded = 0;
        let mut discard = move |context: &mut Context<'_>| {
            while discarded < DISCARDED_BYTES_MAX
                && let Some(Ok(frame)) = std::task::ready!(Pin::new(&mut body).poll_frame(context))
            {
                discarded += frame.data_ref().map_or(0, Bytes::len) as u64;
            }
            Poll::Ready(())
        };
        // Usually the rest has already arrived, or the client has reset the stream.
        if discard(&mut Context::from_waker(Waker::noop())).is_pending()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move { tokio::time::timeout(LINGER, std::future::poll_fn(discard)).await });
        }
    }
}

impl Body for Lingering {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.body.as_mut().map_or(Poll::Ready(None), |body| Pin::new(body).poll_frame(context))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}
