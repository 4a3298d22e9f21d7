//! Drains the unread part of a request body once the response is ready.
//!
//! Over HTTP/1 that keeps the connection usable for the next request. If the rest is long, or the client is
//! waiting for `100 Continue`, the response has `Connection: close` instead. Go's server does the same, and
//! etcd's gateway reads the whole body.
//!
//! Over HTTP/2 the response is held back while the body keeps arriving, up to a size limit, and for at most a
//! second if the body has no declared length. Without that wait, curl would stop its upload on seeing an
//! error status, which makes the request malformed and resets the stream. `linger` handles data that arrives
//! after the response.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request, Response, Version, header};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;

use super::linger::{DISCARDED_BYTES_MAX, Lingering};

/// How long a response is delayed for each further frame of an HTTP/2 request body. If the body has no
/// declared length, this limits the total delay instead.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Drains the body of `request`, and returns `response`, which does not depend on it.
pub(crate) async fn respond(
    mut response: Response<Body>,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let (request, unread) = Unread::of(request);
    drop(request);
    unread.finish(&mut response).await;
    Ok(response)
}

/// A request body that is shared between the handler and the code that drains it.
pub(super) struct Shared(Arc<Mutex<BodyState>>);

struct BodyState {
    body: Lingering,
    /// False while a client that sent `Expect` still waits for `100 Continue`.
    is_asked: bool,
}

/// A handle for draining the part of a request body that the handler did not read.
pub(super) struct Unread {
    body: Option<Shared>,
    is_http2: bool,
}

impl Unread {
    /// Splits a request into the request for the handler, and the handle that drains its body.
    pub(super) fn of(request: Request<Incoming>) -> (Request<Shared>, Unread) {
        let is_http2 = request.version() == Version::HTTP_2;
        let may_be_left = !request.body().is_end_stream();
        let is_asked = !request.headers().contains_key(header::EXPECT);
        let request =
            Lingering::wrap(request).map(|body| Shared(Arc::new(Mutex::new(BodyState { body, is_asked }))));
        let unread = may_be_left.then(|| Shared(Arc::clone(&request.body().0)));
        (request, Unread { body: unread, is_http2 })
    }

    /// Drains the rest of the body, or else marks an HTTP/1 `response` with `Connection: close`.
    pub(super) async fn finish(self, response: &mut Response<Body>) {
        let Some(mut body) = self.body else { return };
        // If the handler still holds the body, it reads it while the response is sent.
        if Arc::strong_count(&body.0) > 1 || body.is_end_stream() {
            return;
        }
        let is_asked = body.0.lock().is_asked;
        // Without a length it may be a stream that never ends.
        let deadline = body.size_hint().exact().is_none().then(|| Instant::now() + PAUSE_MAX);
        let mut left = DISCARDED_BYTES_MAX;
        while is_asked && body.size_hint().lower() < left {
            let frame = if self.is_http2 {
                timeout_at(deadline.unwrap_or_else(|| Instant::now() + PAUSE_MAX), body.frame())
                    .await
                    .unwrap_or(None)
            } else {
                body.frame().await
            };
            match frame {
                Some(Ok(frame)) => {
                    let len = frame.data_ref().map_or(0, Bytes::len) as u64;
                    left = left.saturating_sub(len);
                }
                Some(Err(_)) => break,
                None => return,
            }
        }
        if !self.is_http2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

impl http_body::Body for Shared {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let mut state = self.0.lock();
        state.is_asked = true;
        Pin::new(&mut state.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.lock().body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().body.size_hint()
    }
}
