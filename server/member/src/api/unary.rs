//! Implements a fast path for unary calls, which bypasses tonic's streams.
//!
//! Nearly every request arrives in one frame, and is decoded in place. A fragmented or compressed one falls
//! back to tonic. The response is one frame, followed by the trailers. tonic wraps both in streams, which
//! took a tenth of the cost of a small put.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as Waking, Poll};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use http::{Extensions, Request, Response};
use http_body::{Body as HttpBody, Frame};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use prost::Message;
use raft::Store;
use raft::policy::Client;
use tonic::body::Body;
use tonic::codec::{Codec as _, CompressionEncoding};
use tonic::metadata::MetadataMap;
use tonic::{Code, Status, Streaming};
use tower::BoxError;

use super::Context;
use super::accounted::Accounted;
use super::call::{self, Call};
use super::framing::{self, PREFIX_BYTES};
use crate::metrics::grpc::Method;
use crate::protocol::codec;
use crate::protocol::codec::CountingCodec;
use crate::protocol::error::Refusal;

/// The body of a request.
pub(crate) trait Received: HttpBody<Data = Bytes, Error = BoxError> + Unpin + Send + 'static {}

impl<B: HttpBody<Data = Bytes, Error = BoxError> + Unpin + Send + 'static> Received for B {}

/// The result of an HTTP handler. It is never `Err`, since a gRPC error is sent as a response too.
pub(super) type Answered = Result<Response<Body>, Infallible>;

/// A request with a single response.
pub(super) trait Unary: Accounted + Message + Default + 'static {
    /// The request's gRPC method.
    const METHOD: Method;

    /// Runs the request on `store`, the caller's handle. Returns the response as [`encoded`] encodes it.
    fn answer(
        self,
        context: &Arc<Context>,
        store: &Store,
    ) -> impl Future<Output = Result<Bytes, Status>> + Send;
}

/// Receives a request of up to `largest` bytes, and responds to it.
pub(super) async fn answer<M: Unary, B: Received>(
    context: Arc<Context>,
    request: Request<B>,
    largest: usize,
    client: Client,
) -> Answered {
    Ok(match AdmittedRequest::<M>::receive(&context, M::METHOD, request, largest, Until::End).await {
        Ok(AdmittedRequest { request, extensions, mut reply }) => {
            let mut store = context.store_for(&extensions, client);
            reply.call.account(&mut store, &request);
            reply.with(request.answer(&context, &store).await)
        }
        Err(status) => status.into_http(),
    })
}

/// How much of a request's stream to wait for before running it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Until {
    /// Wait only for the request message, which is enough for a read.
    Message,
    /// Also wait for the end of the stream, so that a write does not start if the client disconnects after
    /// the message.
    End,
}

/// A request that was admitted.
pub(super) struct AdmittedRequest<M> {
    pub(super) request: M,
    pub(super) extensions: Extensions,
    pub(super) reply: Reply,
}

impl<M: Message + Default + 'static> AdmittedRequest<M> {
    /// Receives a request for `method`, of up to `largest` bytes.
    ///
    /// # Errors
    /// [`Refusal::Undecodable`], those of [`Context::begin`], and tonic's errors for a body that is not valid
    /// gRPC.
    pub(super) async fn receive<B: Received>(
        context: &Context,
        method: Method,
        request: Request<B>,
        largest: usize,
        until: Until,
    ) -> Result<Self, Status> {
        let (head, body) = request.into_parts();
        let compression = call::compression(&head.headers)?;
        let request = message(body, compression, largest, until).await?;
        let call = context.begin(method, &MetadataMap::from_headers(head.headers))?;
        Ok(AdmittedRequest { request, extensions: head.extensions, reply: Reply { call, compression } })
    }
}

/// The state needed to respond to a call.
pub(super) struct Reply {
    pub(super) call: Call,
    /// How the request was compressed.
    pub(super) compression: Option<CompressionEncoding>,
}

impl Reply {
    /// Ends the call with a response from [`encoded`], or with an error status.
    fn with(self, answer: Result<Bytes, Status>) -> Response<Body> {
        match answer {
            Ok(message) => {
                self.call.sent(&message);
                self.call.end(Code::Ok);
                let message = framing::packed(message, self.compression);
                framing::response(Body::new(Whole::Message(message)), self.compression)
            }
            Err(status) => {
                self.call.fail(&status);
                status.into_http()
            }
        }
    }
}

/// Encodes a message with its gRPC prefix.
///
/// # Errors
/// [`Refusal::AnswerTooLarge`].
pub(super) fn encoded(message: &impl Message) -> Result<Bytes, Refusal> {
    let len = message.encoded_len();
    let mut bytes = framing::prefixed(len as u64, len)?;
    message.encode_raw(&mut bytes);
    Ok(bytes.freeze())
}

/// Decodes the single message of a request body.
async fn message<M, B>(
    mut body: B,
    compression: Option<CompressionEncoding>,
    largest: usize,
    until: Until,
) -> Result<M, Status>
where
    M: Message + Default + 'static,
    B: Received,
{
    let first = body.frame().await;
    if let Some(Ok(frame)) = &first
        && (until == Until::Message || body.is_end_stream())
        && let Some(message) = frame.data_ref().and_then(|data| whole(data, largest))
    {
        return codec::decode(message);
    }
    let all = stream::iter(first).chain(BodyStream::new(body));
    // Boxed, since this rare path would enlarge the future of every call.
    Box::pin(streamed(StreamBody::new(all), compression, largest, until)).await
}

/// The slow path: decodes the message of a fragmented or compressed body with tonic.
async fn streamed<M: Message + Default + 'static>(
    body: impl Received,
    compression: Option<CompressionEncoding>,
    largest: usize,
    until: Until,
) -> Result<M, Status> {
    let decoder = CountingCodec::<(), M>::default().decoder();
    let mut messages = Streaming::new_request(decoder, body, compression, Some(largest));
    let message = messages.message().await?;
    if until == Until::End {
        messages.trailers().await?;
    }
    message.ok_or_else(|| Status::internal("Missing request message."))
}

/// The message in `frame`, if the frame is exactly one uncompressed message of at most `largest` bytes.
fn whole(frame: &Bytes, largest: usize) -> Option<Bytes> {
    let (prefix, message) = frame.split_first_chunk::<PREFIX_BYTES>()?;
    let [0, len @ ..] = prefix else { return None };
    let is_whole = u32::from_be_bytes(*len) as usize == message.len() && message.len() <= largest;
    is_whole.then(|| frame.slice(PREFIX_BYTES..))
}

/// The body of a successful single-message response. The variant is the next part to send.
pub(super) enum Whole {
    Message(Bytes),
    Status,
    Nothing,
}

impl HttpBody for Whole {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Waking<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let (frame, rest) = match std::mem::replace(&mut *self, Whole::Nothing) {
            Whole::Message(message) => (Some(Ok(Frame::data(message))), Whole::Status),
            Whole::Status => (Some(framing::trailers(&Status::ok(""))), Whole::Nothing),
            Whole::Nothing => (None, Whole::Nothing),
        };
        *self = rest;
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Whole::Nothing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::pb::etcdserverpb::PutRequest;

    /// Decodes a request body that arrives in `frames`.
    async fn received(frames: &[&[u8]], largest: usize) -> Result<PutRequest, Code> {
        let [read, written] = [Until::Message, Until::End].map(|until| came(frames, largest, until));
        let (read, written) = (read.await, written.await);
        assert_eq!(read, written);
        read
    }

    async fn came(frames: &[&[u8]], largest: usize, until: Until) -> Result<PutRequest, Code> {
        let frames: Vec<_> =
            frames.iter().map(|data| Ok::<_, BoxError>(Frame::data(Bytes::copy_from_slice(data)))).collect();
        message(StreamBody::new(stream::iter(frames)), None, largest, until)
            .await
            .map_err(|status| status.code())
    }

    #[tokio::test]
    async fn a_request_is_the_same_however_it_is_cut() {
        let put = PutRequest { key: "k".into(), value: vec![7; 300].into(), ..PutRequest::default() };
        let bytes = encoded(&put).expect("short");
        let len = bytes.len();
        for cut in 0..=len {
            let (begin, end) = bytes.split_at(cut);
            assert_eq!(received(&[begin, end], len).await.as_ref(), Ok(&put), "cut at {cut}");
        }
        assert_eq!(received(&[&bytes], len - PREFIX_BYTES).await, Ok(put), "just as long as it may be");
        assert_eq!(received(&[&bytes], len - PREFIX_BYTES - 1).await, Err(Code::OutOfRange));
        assert_eq!(received(&[], len).await, Err(Code::Internal), "nothing came");
        assert_eq!(received(&[&bytes[..9]], len).await, Err(Code::Internal), "it ends in the middle");
        assert_eq!(received(&[&[0, 0, 0, 0, 1, 0xff]], len).await, Err(Code::Internal), "no protobuf");
        assert_eq!(received(&[&[0; PREFIX_BYTES]], len).await, Ok(PutRequest::default()), "all is default");
    }
}
