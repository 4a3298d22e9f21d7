//! gRPC's wire framing (length prefix, compression, trailers), for responses that are sent in chunks.

use std::io::Write as _;

use bytes::{BufMut as _, Bytes, BytesMut};
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderValue, Response, header};
use http_body::Frame;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::{Code, Status};

use crate::protocol::error::Refusal;
use crate::protocol::traffic::wire_bytes;

/// Length of a gRPC message prefix: the compression flag and the message length.
pub(super) const PREFIX_BYTES: usize = 5;
/// Maximum size in bytes of a message to compress. Longer messages are sent uncompressed.
const COMPRESSED_BYTES_MAX: usize = 256 * 1024;
/// The longest message that etcd's gRPC sends, bytes.
pub(super) const MESSAGE_BYTES_MAX: u64 = i32::MAX as u64;

/// Allocates a buffer that holds the gRPC prefix for a message of `len` bytes, with capacity for `room` bytes
/// of that message.
///
/// # Errors
/// [`Refusal::AnswerTooLarge`].
pub(super) fn prefixed(len: u64, room: usize) -> Result<BytesMut, Refusal> {
    if len > MESSAGE_BYTES_MAX {
        return Err(Refusal::AnswerTooLarge { len, limit: MESSAGE_BYTES_MAX });
    }
    wire_bytes().sent.inc_by(len);
    let mut message = BytesMut::with_capacity(PREFIX_BYTES + room);
    message.put_u8(0);
    message.put_u32(u32::try_from(len).expect("it is below the limit"));
    Ok(message)
}

/// Compresses a prefixed message, if compression is requested and the message is not too long.
pub(super) fn packed(message: Bytes, compression: Option<CompressionEncoding>) -> Bytes {
    if compression.is_none() || message.len() > COMPRESSED_BYTES_MAX {
        return message;
    }
    let mut packed = GzEncoder::new(vec![0; PREFIX_BYTES], flate2::Compression::fast());
    packed.write_all(&message[PREFIX_BYTES..]).expect("memory takes it");
    let mut packed = packed.finish().expect("memory takes it");
    let len = u32::try_from(packed.len() - PREFIX_BYTES).expect("it was short");
    packed[0] = 1;
    packed[1..PREFIX_BYTES].copy_from_slice(&len.to_be_bytes());
    packed.into()
}

/// The response to a call whose messages are in `body`.
pub(super) fn response(body: Body, compression: Option<CompressionEncoding>) -> Response<Body> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, const { HeaderValue::from_static("application/grpc") });
    if compression.is_some() {
        headers.insert("grpc-encoding", HeaderValue::from_static("gzip"));
    }
    response
}

/// The trailers that end a response body with `status`.
pub(super) fn trailers(status: &Status) -> Result<Frame<Bytes>, Status> {
    let mut trailers = HeaderMap::new();
    if status.code() == Code::Ok {
        trailers.insert(Status::GRPC_STATUS, const { HeaderValue::from_static("0") });
    } else {
        status.add_header(&mut trailers)?;
    }
    Ok(Frame::trailers(trailers))
}
