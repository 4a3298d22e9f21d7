//! The protobuf codec. It counts traffic as etcd does: message bytes, without framing and headers.
//!
//! A message that fails to decode gets the same status code and message prefix as in etcd.

use std::marker::PhantomData;

use bytes::Buf;
use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::Grpc;

use super::traffic::wire_bytes;
use crate::protocol::error::Refusal;

/// Initial size of a call's receive buffer, and of its send buffer. tonic's default of 8 KiB each is slow to
/// allocate, and with a thousand concurrent calls it thrashes the CPU caches.
const FIRST_BYTES: usize = 256;

/// A stream's encoded messages are batched until they reach this many bytes.
const TOGETHER_BYTES: usize = 32 * 1024;

/// tonic's server for one call, with gzip, for requests of at most `largest` bytes.
pub fn grpc<C: Codec>(codec: C, largest: usize) -> Grpc<C> {
    Grpc::new(codec)
        .max_decoding_message_size(largest)
        .accept_compressed(CompressionEncoding::Gzip)
        .send_compressed(CompressionEncoding::Gzip)
}

pub fn buffers() -> BufferSettings {
    BufferSettings::new(FIRST_BYTES, TOGETHER_BYTES)
}

/// The codec of every service of the API. `T` is sent, `U` received.
#[derive(Debug)]
pub struct CountingCodec<T, U> {
    types: PhantomData<fn() -> (T, U)>,
}

impl<T, U> Default for CountingCodec<T, U> {
    fn default() -> Self {
        CountingCodec { types: PhantomData }
    }
}

impl<T, U> Codec for CountingCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = CountingEncoder<T>;
    type Decoder = CountingDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        CountingEncoder { message: PhantomData }
    }

    fn decoder(&mut self) -> Self::Decoder {
        CountingDecoder { message: PhantomData }
    }
}

/// Writes a message, and counts its bytes.
pub fn encode(message: &impl Message, buffer: &mut EncodeBuf<'_>) {
    let len = message.encoded_len();
    buffer.reserve(len);
    message.encode_raw(buffer);
    wire_bytes().sent.inc_by(len as u64);
}

/// Encodes protobuf messages, and counts their bytes.
#[derive(Debug)]
pub struct CountingEncoder<T> {
    message: PhantomData<fn(T)>,
}

impl<T: Message> Encoder for CountingEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        encode(&message, buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffers()
    }
}

/// Reads a message, and counts its bytes.
///
/// # Errors
/// [`Refusal::Undecodable`].
pub fn decode<M: Message + Default>(message: impl Buf) -> Result<M, Status> {
    wire_bytes().received.inc_by(message.remaining() as u64);
    M::decode(message).map_err(|error| Refusal::Undecodable(error.to_string()).into())
}

/// Decodes protobuf messages, and counts their bytes.
#[derive(Debug)]
pub struct CountingDecoder<U> {
    message: PhantomData<fn() -> U>,
}

impl<U: Message + Default> Decoder for CountingDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        decode(buffer).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffers()
    }
}
