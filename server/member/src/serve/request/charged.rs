//! Charges a gRPC request to the memory budget as soon as its length is known, before it is buffered or
//! decompressed.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame};
use raft::MemoryCharge;
use smallvec::SmallVec;
use tower::BoxError;

use super::tap::Source;
use crate::protocol::error::status;

/// Length of a gRPC message prefix: the compression flag and the message length.
const PREFIX_BYTES: usize = 5;
/// The estimated memory of a request's stream, headers and futures.
const OVERHEAD_BYTES: usize = 8 * 1024;

/// The request body of a call that sends a single message. Reading it fails if the message exceeds the memory
/// budget.
pub(super) struct Charged {
    body: Source,
    /// The request's charge against the memory budget. Shared with the response's future, since the message
    /// outlives the body.
    charge: Arc<MemoryCharge>,
    meter: Meter,
}

/// Reads a gRPC message's wire length and uncompressed length from the frames of a body.
#[derive(Default)]
struct Meter {
    /// Maximum message size. The decoder rejects a longer message, with an error that tells the client not to
    /// retry.
    bytes_max: usize,
    prefix: SmallVec<[u8; PREFIX_BYTES]>,
    /// Bytes of a compressed message that are still to come.
    compressed_left: usize,
    /// The last four bytes received of a compressed message. gzip ends with the original length, which the
    /// decoder verifies.
    trailer: u32,
}

impl Charged {
    pub(super) fn wrap(body: Source, charge: Arc<MemoryCharge>, bytes_max: usize) -> Source {
        let meter = Meter { bytes_max, ..Meter::default() };
        Source::Boxed(tonic::body::Body::new(Charged { body, charge, meter }))
    }
}

impl Meter {
    /// Consumes the next `data`, and returns the additional memory that the message needs.
    fn measure(&mut self, data: &[u8]) -> usize {
        let (head, rest) = data.split_at((PREFIX_BYTES - self.prefix.len()).min(data.len()));
        self.prefix.extend_from_slice(head);
        let mut bytes = 0;
        if let Some(&[compressed, a, b, c, d]) = self.prefix.first_chunk().filter(|_| !head.is_empty())
            && let len = u32::from_be_bytes([a, b, c, d]) as usize
            && len <= self.bytes_max
        {
            (bytes, self.compressed_left) = (OVERHEAD_BYTES + len, if compressed == 0 { 0 } else { len });
        }
        let compressed = &rest[..rest.len().min(self.compressed_left)];
        for byte in &compressed[compressed.len().saturating_sub(4)..] {
            self.trailer = self.trailer >> 8 | u32::from(*byte) << 24;
        }
        self.compressed_left -= compressed.len();
        if self.compressed_left == 0 && !compressed.is_empty() {
            bytes += (self.trailer as usize).min(self.bytes_max);
        }
        bytes
    }
}

impl Body for Charged {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(self.body.poll_frame(context)?);
        if let Some(bytes @ 1..) =
            frame.as_ref().and_then(Frame::data_ref).map(|data| self.meter.measure(data))
        {
            self.charge.add(bytes).map_err(|error| status(&error))?;
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[test]
fn a_message_is_charged_its_real_size_however_it_is_framed() {
    use std::io::Read as _;
    let mut gzip = Vec::new();
    flate2::read::GzEncoder::new(&[7; 4000][..], flate2::Compression::fast()).read_to_end(&mut gzip).unwrap();
    for (compressed, message, want, why) in [
        (0, vec![7; 2000], OVERHEAD_BYTES + 2000, "plain"),
        (1, gzip.clone(), OVERHEAD_BYTES + gzip.len() + 4000, "in both forms"),
        (0, vec![7; 5001], 0, "left to the decoder"),
    ] {
        let sent = [&[compressed][..], &(message.len() as u32).to_be_bytes(), &message, b"more"].concat();
        for size in [1, 3, 10_000] {
            let mut meter = Meter { bytes_max: 5000, ..Meter::default() };
            let bytes: usize = sent.chunks(size).map(|data| meter.measure(data)).sum();
            assert_eq!(bytes, want, "{why}, in frames of {size}");
        }
    }
}
