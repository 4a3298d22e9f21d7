//! Charges a gRPC request to the memory budget as soon as its length is known, before it is buffered.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame};
use smallvec::SmallVec;
use tower::BoxError;

use super::tap::Source;
use crate::protocol::memory::Charge;

/// Precedes a message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;
/// An estimate for a request's stream, headers and futures.
const OVERHEAD_BYTES: usize = 8 * 1024;
/// The highest compression ratio of gzip.
const GZIP_RATIO_MAX: usize = 1032;

/// The body of a call with one request. It fails if that does not fit the budget.
pub(super) struct Charged {
    body: Source,
    /// Shared with the response's future, since the message outlives the body.
    charge: Arc<Charge>,
    message_bytes_max: usize,
    prefix: SmallVec<[u8; PREFIX_BYTES]>,
}

impl Charged {
    pub(super) fn wrap(body: Source, charge: Arc<Charge>, message_bytes_max: usize) -> Source {
        Source::Boxed(tonic::body::Body::new(Charged {
            body,
            charge,
            message_bytes_max,
            prefix: SmallVec::new(),
        }))
    }

    /// The memory that the message needs, if `data` completes its prefix.
    fn announced_bytes(&mut self, data: &[u8]) -> Option<usize> {
        let missing = PREFIX_BYTES - self.prefix.len();
        self.prefix.extend_from_slice(&data[..missing.min(data.len())]);
        let [compressed, len @ ..] = *self.prefix.first_chunk::<PREFIX_BYTES>().filter(|_| missing > 0)?;
        // The decoder rejects a longer one, with an error that tells the client not to retry.
        let len = Some(u32::from_be_bytes(len) as usize).filter(|len| *len <= self.message_bytes_max)?;
        let ratio = if compressed == 0 { 1 } else { GZIP_RATIO_MAX };
        Some(len.saturating_mul(ratio).min(self.message_bytes_max))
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
        if let Some(bytes) = frame.as_ref().and_then(|frame| self.announced_bytes(frame.data_ref()?)) {
            self.charge.add(OVERHEAD_BYTES + bytes)?;
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt as _, StreamBody};

    use super::super::tap::Noted;
    use super::*;
    use crate::protocol::memory::RequestMemory;

    #[tokio::test]
    async fn the_announced_length_is_charged_once_however_it_is_framed() {
        for (compressed, len, passes, why) in [
            (0, 2000u32, true, "it just fits"),
            (0, 2001, false, "it does not"),
            (1, 2, false, "it may expand"),
            (0, 5001, true, "left to the decoder"),
        ] {
            let sent = [&[compressed][..], &len.to_be_bytes(), b"message"].concat();
            for size in [1, 3, 100] {
                let frame = |data| Ok::<_, BoxError>(Frame::data(Bytes::copy_from_slice(data)));
                let frames: Vec<_> = sent.chunks(size).map(frame).collect();
                let body = tonic::body::Body::new(StreamBody::new(futures_util::stream::iter(frames)));
                let charge = RequestMemory::new(OVERHEAD_BYTES + 2000).account().charge();
                let body = Noted::new(Charged::wrap(Source::Boxed(body), Arc::new(charge), 5000), None, None);
                assert_eq!(body.collect().await.is_ok(), passes, "{why}, in frames of {size}");
            }
        }
    }
}
