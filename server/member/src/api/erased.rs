//! Serves unary gRPC calls through tonic with the message types erased, so that tonic's framing and
//! compression are compiled once for all methods.
//!
//! This costs one allocation per response. The KV service avoids that cost with the fast path in `unary`.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use futures_util::future::BoxFuture;
use prost::Message;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Request, Response, Status};
use tower::service_fn;

use super::Context;
use super::unary::{Answered, Received};
use crate::protocol::codec;

/// A type-erased response message: a closure that encodes the message.
type AnyMessage = Box<dyn FnOnce(&mut EncodeBuf<'_>) + Send>;

type Handler = fn(Arc<Context>, Request<Bytes>) -> BoxFuture<'static, Result<Response<AnyMessage>, Status>>;

/// Receives a request of at most `largest` bytes, and sends the response of `handler`.
pub(super) fn serve<B: Received>(
    context: Arc<Context>,
    request: http::Request<B>,
    largest: usize,
    handler: Handler,
) -> BoxFuture<'static, Answered> {
    let service = service_fn(move |request| handler(Arc::clone(&context), request));
    Box::pin(async move { Ok(codec::grpc(ErasedCodec, largest).unary(service, request).await) })
}

/// Decodes the request that a handler was given.
///
/// # Errors
/// As [`codec::decode`].
pub(super) fn decode<M: Message + Default>(request: Request<Bytes>) -> Result<Request<M>, Status> {
    let (metadata, extensions, message) = request.into_parts();
    Ok(Request::from_parts(metadata, extensions, codec::decode(message)?))
}

/// Erases the type of a handler's response.
pub(super) fn response<M: Message + 'static>(
    result: Result<Response<M>, Status>,
) -> Result<Response<AnyMessage>, Status> {
    let (metadata, message, extensions) = result?.into_parts();
    let message: AnyMessage = Box::new(move |buffer| codec::encode(&message, buffer));
    Ok(Response::from_parts(metadata, message, extensions))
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
