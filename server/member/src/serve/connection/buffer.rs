//! Holds the bytes that a connection has written, and its stream has not accepted yet.
//!
//! INVARIANT: an empty buffer holds no memory: the connections of a shard share one allocation.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::AsyncWrite;

/// The usual limit on buffered bytes: as much as the kernel passes to a network card at once.
pub(super) const WRITE_BYTES_MAX: usize = 64 * 1024;
/// Unused bytes at the start of the buffer. rustls copies data to just after the start of a page. On some AMD
/// processors, glibc's `memcpy` is 25 times slower if the source's offset in its page is up to 31 bytes lower
/// than the destination's.
const PADDING_BYTES: usize = 256;

/// Holds the allocation that a shard's connections share, while no connection is using it.
pub(super) type Spare = Arc<Mutex<Vec<u8>>>;

/// A connection's unsent bytes.
pub(super) struct WriteBuffer {
    bytes: Vec<u8>,
    /// Number of bytes at the start of `bytes` that are padding or have been sent.
    sent: usize,
    spare: Spare,
}

impl WriteBuffer {
    pub(super) fn new(spare: Spare) -> Self {
        WriteBuffer { bytes: Vec::new(), sent: 0, spare }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len() - self.sent
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes that were pushed since the buffer was last empty or shrunk, whether sent or not.
    pub(super) fn filled(&self) -> usize {
        self.bytes.len().saturating_sub(PADDING_BYTES)
    }

    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    pub(super) fn push(&mut self, part: &[u8]) {
        if self.bytes.capacity() == 0 && !part.is_empty() {
            self.bytes = std::mem::take(&mut *self.spare.lock());
            self.bytes.reserve_exact((PADDING_BYTES + WRITE_BYTES_MAX).saturating_sub(self.bytes.len()));
            self.bytes.resize(PADDING_BYTES, 0);
            self.sent = PADDING_BYTES;
        }
        self.bytes.extend_from_slice(part);
    }

    /// Sends the buffered bytes, and flushes `stream`.
    pub(super) fn poll_send(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.is_empty() {
            match ready!(Pin::new(&mut *stream).poll_write(context, &self.bytes[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent += sent,
            }
        }
        self.release();
        Pin::new(stream).poll_flush(context)
    }

    /// Sends the buffered bytes and `parts` in one write, if the socket has room. Returns the number of bytes
    /// of `parts` that were sent.
    pub(super) fn poll_send_with(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        while self.sent < self.bytes.len() {
            let all = [&[IoSlice::new(&self.bytes[self.sent..])], parts].concat();
            match ready!(Pin::new(&mut *stream).poll_write_vectored(context, &all))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent += sent,
            }
        }
        let of_parts = self.sent - self.bytes.len();
        self.release();
        if of_parts > 0 {
            Poll::Ready(Ok(of_parts))
        } else {
            Pin::new(stream).poll_write_vectored(context, parts)
        }
    }

    /// If the allocation is more than twice the size of the unsent bytes, copies those out and returns it to the
    /// shard.
    pub(super) fn shrink(&mut self) {
        if self.bytes.capacity() > 2 * self.len() {
            let left = self.bytes[self.sent..].to_vec();
            *self.spare.lock() = std::mem::replace(&mut self.bytes, left);
            self.sent = 0;
        }
    }

    /// Returns the allocation to the shard, after all bytes were sent.
    fn release(&mut self) {
        if !self.bytes.is_empty() {
            self.sent = 0;
            *self.spare.lock() = std::mem::take(&mut self.bytes);
        }
    }
}
