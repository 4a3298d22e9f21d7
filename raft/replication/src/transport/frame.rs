//! Defines the framing of requests and responses on a peer connection.
//!
//! LAYOUT (little-endian)
//! ```text
//! | len u32 | crc u32 | id u64 | kind u8 | body |
//! ```
//! `len` is the length of the body, `crc` the CRC-32 of id, kind and body. A response has the id of its
//! request. A request with the id [`ONE_WAY`] gets none.

use std::collections::VecDeque;
use std::io::{self, IoSlice};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// The id of a request that gets no response.
pub(super) const ONE_WAY: u64 = 0;
const HEADER_BYTES: usize = 17;
/// Maximum body length. A longer one is a protocol error.
pub(super) const BODY_BYTES_MAX: usize = 1 << 30;
/// Maximum length of a handshake request or response.
const HELLO_BYTES_MAX: usize = 16 * 1024;
/// Chunks up to this size are copied into one buffer, which is cheaper than writing them separately.
const COPIED_BYTES_MAX: usize = 2048;
/// Minimum size of a read buffer.
const READ_BYTES: usize = 64 * 1024;
/// Maximum size of a read buffer that several frames share. Each of them keeps all of it in memory.
const SHARED_BYTES_MAX: usize = 256 * 1024;
/// Number of frames like the last one for which a new read buffer has room.
const SHARING_FRAMES: usize = 4;
/// Maximum buffer space that is reserved for a frame whose bytes have not arrived yet. Beyond it the buffer
/// doubles, which copies it.
const RESERVED_BYTES_MAX: usize = 8 << 20;

/// A request or a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) id: u64,
    pub(super) kind: u8,
    pub(super) body: Bytes,
}

impl Frame {
    /// The frame's size on the wire, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        (HEADER_BYTES + self.body.len()) as u64
    }
}

/// A buffer of frames to write. Large chunks of their bodies are not copied.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    pieces: VecDeque<Bytes>,
    open: BytesMut,
    /// Bytes in `pieces`.
    ready: usize,
}

impl Outgoing {
    /// Adds a frame whose body is the concatenation of `pieces`.
    pub(super) fn push(&mut self, id: u64, kind: u8, pieces: &[Bytes]) {
        let len: usize = pieces.iter().map(Bytes::len).sum();
        let mut crc = crc32fast::Hasher::new();
        crc.update(&id.to_le_bytes());
        crc.update(&[kind]);
        pieces.iter().for_each(|piece| crc.update(piece));
        self.open.put_u32_le(u32::try_from(len).expect("a body has at most 1 GiB"));
        self.open.put_u32_le(crc.finalize());
        self.open.put_u64_le(id);
        self.open.put_u8(kind);
        for piece in pieces {
            if piece.len() <= COPIED_BYTES_MAX {
                self.open.extend_from_slice(piece);
            } else {
                self.seal();
                self.add(piece.clone());
            }
        }
    }

    /// Makes all buffered frames ready to be written.
    pub(super) fn seal(&mut self) {
        if !self.open.is_empty() {
            let open = self.open.split().freeze();
            self.add(open);
        }
    }

    fn add(&mut self, piece: Bytes) {
        self.ready += piece.len();
        self.pieces.push_back(piece);
    }
}

impl Buf for Outgoing {
    fn remaining(&self) -> usize {
        self.ready
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&[], |piece| &piece[..])
    }

    fn advance(&mut self, mut written: usize) {
        self.ready -= written;
        while written > 0 {
            let front = self.pieces.front_mut().expect("no more is written than there is");
            let of_front = written.min(front.len());
            front.advance(of_front);
            written -= of_front;
            if front.is_empty() {
                self.pieces.pop_front();
            }
        }
    }

    fn chunks_vectored<'a>(&'a self, out: &mut [IoSlice<'a>]) -> usize {
        let filled = out.iter_mut().zip(&self.pieces);
        filled.map(|(slot, piece)| *slot = IoSlice::new(piece)).count()
    }
}

/// Reads frames from a connection.
#[derive(Debug)]
pub(super) struct Incoming<R> {
    source: R,
    buffer: BytesMut,
    /// The size of the last frame, by which the next one's is estimated.
    last_bytes: usize,
    body_bytes_max: usize,
}

impl<R: AsyncRead + Unpin> Incoming<R> {
    pub(super) fn new(source: R) -> Self {
        Incoming { source, buffer: BytesMut::new(), last_bytes: 0, body_bytes_max: BODY_BYTES_MAX }
    }

    /// A reader with the handshake's size limit, for a peer that is not identified yet.
    pub(super) fn of_stranger(source: R) -> Self {
        Incoming { body_bytes_max: HELLO_BYTES_MAX, ..Incoming::new(source) }
    }

    /// Bytes that have arrived after the last frame.
    pub(super) fn buffered_bytes(&self) -> u64 {
        self.buffer.len() as u64
    }

    /// Whether no bytes have arrived after the last frame.
    pub(super) fn is_drained(&self) -> bool {
        self.buffer.is_empty()
    }

    /// The next frame. Cancel safe.
    ///
    /// # Errors
    /// As [`Incoming::more`].
    pub(super) async fn next(&mut self) -> io::Result<Frame> {
        loop {
            if let Some(frame) = self.more().await? {
                return Ok(frame);
            }
        }
    }

    /// Reads from the connection at most once. Returns the next frame, or `None` if it is still incomplete.
    /// Cancel safe.
    ///
    /// # Errors
    /// The connection's errors; [`io::ErrorKind::UnexpectedEof`] at its end; [`io::ErrorKind::InvalidData`]
    /// for an invalid frame.
    pub(super) async fn more(&mut self) -> io::Result<Option<Frame>> {
        let missing = match self.take()? {
            Ok(frame) => return Ok(Some(frame)),
            Err(missing) => missing,
        };
        self.reserve(missing);
        match self.source.read_buf(&mut self.buffer).await {
            Ok(1..) => Ok(self.take()?.ok()),
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
            // Frames have a length, so the lack of TLS's `close_notify` hides no truncation.
            _ => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "closed by the peer")),
        }
    }

    fn take(&mut self) -> io::Result<Result<Frame, usize>> {
        Ok(take(&mut self.buffer, self.body_bytes_max)?
            .inspect(|frame| self.last_bytes = HEADER_BYTES + frame.body.len()))
    }

    /// Makes room for the `missing` bytes of a frame or of its header. Frames lie one after the other in a buffer
    /// while they fit: the log keeps entries in memory, and with each its whole buffer.
    fn reserve(&mut self, missing: usize) {
        let has_header = self.buffer.len() >= HEADER_BYTES;
        // Reusing the start of the buffer, which is in the CPU's cache, needs no copy now.
        if !has_header && self.buffer.try_reclaim(READ_BYTES) {
            return;
        }
        let expected =
            if has_header { missing } else { self.last_bytes.clamp(COPIED_BYTES_MAX, SHARED_BYTES_MAX / 2) };
        if self.buffer.capacity() - self.buffer.len() < expected {
            let shared = (SHARING_FRAMES * self.last_bytes).clamp(READ_BYTES, SHARED_BYTES_MAX);
            self.buffer.reserve(missing.clamp(shared, RESERVED_BYTES_MAX.max(self.buffer.len())));
        }
    }
}

/// Takes a frame from the front of `buffer`, or returns the number of missing bytes.
fn take(buffer: &mut BytesMut, body_bytes_max: usize) -> io::Result<Result<Frame, usize>> {
    let Some(mut header) = buffer.get(..HEADER_BYTES) else { return Ok(Err(HEADER_BYTES - buffer.len())) };
    let len = header.get_u32_le() as usize;
    if len > body_bytes_max {
        return Err(invalid("frame is too large"));
    }
    if buffer.len() < HEADER_BYTES + len {
        return Ok(Err(HEADER_BYTES + len - buffer.len()));
    }
    let crc = header.get_u32_le();
    let (id, kind) = (header.get_u64_le(), header.get_u8());
    if crc32fast::hash(&buffer[8..HEADER_BYTES + len]) != crc {
        return Err(invalid("frame checksum mismatch"));
    }
    buffer.advance(HEADER_BYTES);
    // Small bodies are copied, so that they do not keep the whole buffer alive.
    let body = if len <= COPIED_BYTES_MAX {
        let body = Bytes::copy_from_slice(&buffer[..len]);
        buffer.advance(len);
        body
    } else {
        buffer.split_to(len).freeze()
    };
    Ok(Ok(Frame { id, kind, body }))
}

pub(super) fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    fn written(frames: &[Frame]) -> Vec<u8> {
        let mut outgoing = Outgoing::default();
        for frame in frames {
            let (first, second) =
                (frame.body.slice(..frame.body.len() / 2), frame.body.slice(frame.body.len() / 2..));
            outgoing.push(frame.id, frame.kind, &[first, second]);
        }
        outgoing.seal();
        let mut bytes = Vec::new();
        while outgoing.has_remaining() {
            let step = outgoing.chunk().len().div_ceil(2);
            bytes.extend_from_slice(&outgoing.chunk()[..step]);
            outgoing.advance(step);
        }
        bytes
    }

    #[tokio::test]
    async fn frames_come_out_as_they_went_in_however_they_are_cut() {
        let frame = |id: u64, len: usize| Frame {
            id,
            kind: 3,
            body: Bytes::from(vec![u8::try_from(id).unwrap(); len]),
        };
        let frames = [frame(1, 0), frame(2, 10), frame(3, 5_000), frame(4, 300_000), frame(5, 1)];
        let bytes = written(&frames);
        for step in [1_000, 70_001, usize::MAX] {
            let (mut near, far) = tokio::io::duplex(64 * 1024);
            let bytes = bytes.clone();
            tokio::spawn(async move {
                for part in bytes.chunks(step.min(bytes.len())) {
                    near.write_all(part).await.expect("somebody reads");
                }
            });
            let mut incoming = Incoming::new(far);
            for frame in &frames {
                assert_eq!(&incoming.next().await.expect("a frame"), frame);
            }
            let end = incoming.next().await.expect_err("the end");
            assert_eq!(end.kind(), io::ErrorKind::UnexpectedEof);
        }
    }

    #[tokio::test]
    async fn frames_that_arrive_one_by_one_share_their_buffers() {
        for (len, buffers_max) in [(3_000, 6), (40_000, 28)] {
            let (mut near, far) = tokio::io::duplex(1 << 20);
            let (mut incoming, mut bodies) = (Incoming::new(far), Vec::new());
            for id in 0..100 {
                near.write_all(&written(&[Frame { id, kind: 3, body: vec![7; len].into() }])).await.unwrap();
                bodies.push(incoming.next().await.unwrap().body);
            }
            let is_adjacent =
                |a: &Bytes, b: &Bytes| a.as_ptr().addr() + len + HEADER_BYTES == b.as_ptr().addr();
            let buffers = bodies.chunk_by(is_adjacent).count();
            assert!(buffers <= buffers_max, "{buffers} buffers for frames of {len} bytes");
        }
    }

    #[test]
    fn a_damaged_frame_is_refused() {
        let whole = written(&[Frame { id: 7, kind: 1, body: Bytes::from_static(b"body") }]);
        for bit in 0..whole.len() * 8 {
            let mut damaged = BytesMut::from(&whole[..]);
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(!matches!(take(&mut damaged, BODY_BYTES_MAX), Ok(Ok(_))), "bit {bit} flipped");
        }
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn any_bytes_are_refused_or_read_without_panic(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            let _ = take(&mut BytesMut::from(&bytes[..]), BODY_BYTES_MAX);
        }
    }
}
