//! What is left of a request's body when its answer is there, over HTTP/1, where the next request comes after it.
//!
//! It is read, so that the connection goes on. If it is long, or the client waits to be asked for it, the answer says that the
//! connection closes. Go's server does the same, and etcd's gateway reads whatever comes.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, Version, header};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tonic::body::Body;

/// As much as is read for nothing, bytes.
const BYTES_MAX: u64 = 16 << 20;

/// A request's body, for whoever answers it and for whoever reads the rest.
pub(super) struct Shared(Arc<Mutex<Asked>>);

struct Asked {
    body: Incoming,
    /// Whether the client has been asked for it, if it waits for that.
    is_asked: bool,
}

/// See the module's text.
pub(super) struct Unread(Option<Shared>);

impl Unread {
    /// The request to be answered, and what will be left of it.
    pub(super) fn of(request: Request<Incoming>) -> (Request<Shared>, Unread) {
        let may_be_left = request.version() < Version::HTTP_2 && !request.body().is_end_stream();
        let is_asked = !request.headers().contains_key(header::EXPECT);
        let request = request.map(|body| Shared(Arc::new(Mutex::new(Asked { body, is_asked }))));
        let unread = may_be_left.then(|| Shared(Arc::clone(&request.body().0)));
        (request, Unread(unread))
    }

    /// Reads what `response` left, or lets it say that the connection closes.
    pub(super) async fn finish(self, response: &mut Response<Body>) {
        let Some(mut body) = self.0 else { return };
        // Whoever has it still reads it while the answer goes out.
        if Arc::strong_count(&body.0) > 1 || body.is_end_stream() {
            return;
        }
        let is_asked = body.0.lock().is_asked;
        let mut left = BYTES_MAX;
        while is_asked && body.size_hint().lower() < left {
            match body.frame().await {
                Some(Ok(frame)) => {
                    let len = frame.data_ref().map_or(0, Bytes::len) as u64;
                    left = left.saturating_sub(len);
                }
                Some(Err(_)) => break,
                None => return,
            }
        }
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
}

impl http_body::Body for Shared {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let mut asked = self.0.lock();
        asked.is_asked = true;
        Pin::new(&mut asked.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.lock().body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().body.size_hint()
    }
}
