//! Proves that a write never left the client, so that it is safe to repeat.
//!
//! A failed request's error rarely says whether it was sent, and a request that has timed out may still be
//! queued. So its message passes a gate. The first of two events decides for good: the connection takes the
//! message, or the caller withdraws it.
//!
//! The gate also holds the message until the member has sent its first bytes on the connection. The kernel
//! accepts connections for a process that is frozen or exiting, and a message sent there would have an
//! unknown outcome.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::Frame;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::Service;

/// Whether the message of one attempt was handed to the connection; unset while that is undecided.
#[derive(Debug, Clone, Default)]
pub(crate) struct Delivery(Arc<OnceLock<bool>>);

impl Delivery {
    /// Prevents the message from ever being sent. Returns `false` if it was already handed to the connection.
    pub(crate) fn withdraw(&self) -> bool {
        !*self.0.get_or_init(|| false)
    }

    /// Marks the message as handed to the connection. Returns `false` if it was already withdrawn, and so
    /// must not be sent.
    fn take(&self) -> bool {
        *self.0.get_or_init(|| true)
    }
}

/// A channel for one attempt.
pub(crate) struct Gated {
    pub(crate) channel: Channel,
    /// Decides whether a write's message may still be sent. `None` for a read, which is sent unconditionally.
    pub(crate) delivery: Option<Delivery>,
    /// Whether the connection is established. `None` for the user's own channel, whose connection cannot be
    /// observed.
    pub(crate) is_established: Option<watch::Receiver<bool>>,
}

impl Service<http::Request<Body>> for Gated {
    type Response = http::Response<Body>;
    type Error = tonic::transport::Error;
    type Future = <Channel as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let Some(delivery) = self.delivery.clone() else { return self.channel.call(request) };
        let is_established = self.is_established.clone();
        let gate = Box::pin(async move {
            if let Some(mut is_established) = is_established {
                // It fails only if the connection is gone, and then so does the request.
                let _ = is_established.wait_for(|is_established| *is_established).await;
            }
            delivery.take()
        });
        self.channel.call(request.map(|body| Body::new(GatedBody { body, gate: Some(gate) })))
    }
}

struct GatedBody {
    body: Body,
    /// Resolves to whether `body` may be sent.
    gate: Option<Pin<Box<dyn Future<Output = bool> + Send>>>,
}

impl http_body::Body for GatedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(gate) = &mut self.gate {
            let is_open = ready!(gate.as_mut().poll(context));
            self.gate = None;
            if !is_open {
                self.body = Body::empty();
                return Poll::Ready(Some(Err(Status::cancelled("the request was withdrawn"))));
            }
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
