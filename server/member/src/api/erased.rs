//! Serves unary gRPC calls through tonic with the message types erased, so that tonic's framing and
//! compression are compiled once for all methods.
//!
//! This costs one allocation per response. The KV service avoids that cost with the fast path in `unary`.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use futures_util::future::BoxFuture;
use prost::Message;
use raft::Store;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};
use tower::service_fn;

use super::Context;
use super::accounted::Accounted;
use super::call::{Call, Endings};
use super::unary::{Answered, Received};
use crate::auth::LoginError;
use crate::metrics::grpc::Method;
use crate::protocol::codec;
use crate::protocol::error::{Refusal, status};
use crate::protocol::limits::Exceeded;

/// A type-erased response message: a closure that encodes the message.
type AnyMessage = Box<dyn FnOnce(&mut EncodeBuf<'_>) + Send>;

type Handler =
    fn(Arc<Context>, Method, Request<Bytes>) -> BoxFuture<'static, Result<Response<AnyMessage>, Status>>;

/// What the handler of a unary method returns.
pub(super) type Outcome<T> = Result<T, Failure>;

/// The status of a failed call. It exists so that `?` converts the store's errors too.
pub(super) struct Failure(Status);

impl From<raft::Error> for Failure {
    fn from(error: raft::Error) -> Failure {
        Failure(status(&error))
    }
}

macro_rules! fails_with {
    ($($error:ty),*) => {$(
        impl From<$error> for Failure {
            fn from(error: $error) -> Failure {
                Failure(error.into())
            }
        }
    )*};
}

fails_with!(Status, Refusal, Exceeded, LoginError);

/// A unary call that was admitted. A handler that needs only the [`Context`] takes that instead.
pub(super) struct UnaryCall {
    context: Arc<Context>,
    call: Call,
    /// The store handle with the caller's permissions, unlike [`Context::store`].
    pub(super) caller: Store,
    pub(super) metadata: MetadataMap,
}

impl std::ops::Deref for UnaryCall {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.context
    }
}

impl UnaryCall {
    /// Decodes a request, and begins its call.
    ///
    /// # Errors
    /// As [`codec::decode`] and [`Context::begin`].
    pub(super) fn begin<M: Message + Default>(
        context: Arc<Context>,
        method: Method,
        request: Request<Bytes>,
    ) -> Result<(UnaryCall, M), Status> {
        let (metadata, extensions, message) = request.into_parts();
        let message = codec::decode(message)?;
        let (call, caller) = (context.begin(method, &metadata)?, context.asked_by(&extensions));
        Ok((UnaryCall { context, call, caller, metadata }, message))
    }

    /// Counts `request` in the load statistics.
    pub(super) fn account(&mut self, request: &impl Accounted) {
        self.call.account(&mut self.caller, request);
    }

    /// Counts the response to a read in the load statistics, and returns it.
    pub(super) fn account_response<M: Message>(&self, response: M) -> M {
        self.call.sent_message(&response);
        response
    }

    /// Counts `request`, which blocks on other clients, in the load statistics at once. Returns the conditions
    /// that end its wait.
    pub(super) fn start_waiting(&mut self, request: &impl Accounted) -> Endings {
        self.call.account(&mut self.caller.clone(), request);
        self.call.start_waiting();
        // Its values would keep buffers of the connection for the whole wait.
        self.metadata = MetadataMap::new();
        self.endings(self.call.needs_leader)
    }

    /// Records the call's status code, and erases the type of its response.
    pub(super) fn end<M: Message + 'static>(
        self,
        outcome: Outcome<M>,
    ) -> Result<Response<AnyMessage>, Status> {
        let erase = |message: M| -> AnyMessage { Box::new(move |buffer| codec::encode(&message, buffer)) };
        self.call.answer(outcome.map(erase).map_err(|Failure(status)| status))
    }
}

/// Receives a request of at most `largest` bytes, and sends the response of `handler`.
pub(super) fn serve<B: Received>(
    context: Arc<Context>,
    method: Method,
    request: http::Request<B>,
    largest: usize,
    handler: Handler,
) -> BoxFuture<'static, Answered> {
    let service = service_fn(move |request| handler(Arc::clone(&context), method, request));
    Box::pin(async move { Ok(codec::grpc(ErasedCodec, largest).unary(service, request).await) })
}

struct ErasedCodec;

impl Codec for ErasedCodec {
    type Encode = AnyMessage;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        ErasedCodec
    }

    fn decoder(&mut self) -> Self {
        ErasedCodec
    }
}

impl Encoder for ErasedCodec {
    type Item = AnyMessage;
    type Error = Status;

    fn encode(&mut self, message: AnyMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message(buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        codec::buffers()
    }
}

impl Decoder for ErasedCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        codec::buffers()
    }
}
