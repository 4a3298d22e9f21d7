//! Coalesces the socket writes of one *turn* (one poll of the connection's task).
//!
//! HTTP/2 splits responses into frames of 16 KiB, and hyper writes and flushes each separately: 64 system
//! calls for a list of a megabyte, and twenty for the events of ten watches. Each costs far more than copying
//! the bytes. So writes are buffered below hyper, and [`Gathered::turns`], which drives the connection,
//! flushes them at the end of the turn.
//!
//! INVARIANTS
//! * Bytes are sent in order, and none stays buffered after a turn unless the socket is full.
//! * A connection with nothing to send holds no buffer: the connections of a shard share one.

use std::error::Error;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum number of buffered bytes: as much as the kernel passes to a network card at once.
const GATHERED_BYTES_MAX: usize = 64 * 1024;
/// Unused bytes at the start of the buffer. rustls copies data to just after the start of a page. On some AMD
/// processors, glibc's `memcpy` is 25 times slower if the source's offset in its page is up to 31 bytes lower
/// than the destination's.
const PADDING_BYTES: usize = 256;

/// Holds the write buffer that a shard's connections share, while no connection is using it.
pub(super) type Spare = Arc<Mutex<Vec<u8>>>;

/// A stream below hyper that coalesces writes. Clones refer to the same stream.
pub(super) struct Gathered<S>(Arc<Mutex<Inner<S>>>);

impl<S> Clone for Gathered<S> {
    fn clone(&self) -> Self {
        Gathered(Arc::clone(&self.0))
    }
}

struct Inner<S> {
    stream: S,
    /// Whether the connection's task is being polled. Flushes are deferred until that poll ends.
    in_turn: bool,
    waiting: Vec<u8>,
    /// Number of bytes at the start of `waiting` that are padding or have been sent.
    sent: usize,
    spare: Spare,
}

impl<S: AsyncWrite + Unpin> Inner<S> {
    /// Sends the buffered bytes.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.waiting.len() {
            let left = &self.waiting[self.sent..];
            match ready!(Pin::new(&mut self.stream).poll_write(context, left))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent += sent,
            }
        }
        self.release();
        Pin::new(&mut self.stream).poll_flush(context)
    }

    /// Sends the buffered bytes and `parts` in one write, if the socket has room. Returns the number of bytes
    /// of `parts` that were sent.
    fn poll_send_with(
        &mut self,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        while self.sent < self.waiting.len() {
            let all = [&[io::IoSlice::new(&self.waiting[self.sent..])], parts].concat();
            match ready!(Pin::new(&mut self.stream).poll_write_vectored(context, &all))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent += sent,
            }
        }
        let of_parts = self.sent - self.waiting.len();
        self.release();
        if of_parts > 0 {
            Poll::Ready(Ok(of_parts))
        } else {
            Pin::new(&mut self.stream).poll_write_vectored(context, parts)
        }
    }

    /// Returns the buffer to the shard, after all of it was sent.
    fn release(&mut self) {
        if !self.waiting.is_empty() {
            self.sent = 0;
            *self.spare.lock() = std::mem::take(&mut self.waiting);
        }
    }

    /// If the write buffer is more than twice the size of its unsent bytes, copies those out and returns the
    /// buffer to the shard.
    fn shrink(&mut self) {
        let left = &self.waiting[self.sent..];
        if self.waiting.capacity() > 2 * left.len() {
            let left = left.to_vec();
            *self.spare.lock() = std::mem::replace(&mut self.waiting, left);
            self.sent = 0;
        }
    }
}

impl<S: AsyncWrite + Unpin> Gathered<S> {
    pub(super) fn new(stream: S, spare: Spare) -> Self {
        let inner = Inner { stream, in_turn: false, waiting: Vec::new(), sent: 0, spare };
        Gathered(Arc::new(Mutex::new(inner)))
    }

    /// Drives `connection`, which writes to this stream, to completion, and flushes after each poll.
    pub(super) async fn turns<F>(
        &self,
        mut connection: Pin<&mut F>,
    ) -> Result<(), Box<dyn Error + Send + Sync>>
    where
        F: Future<Output = Result<(), Box<dyn Error + Send + Sync>>>,
    {
        poll_fn(|context| {
            self.0.lock().in_turn = true;
            let turn = connection.as_mut().poll(context);
            let mut inner = self.0.lock();
            inner.in_turn = false;
            match inner.poll_send(context) {
                Poll::Ready(Ok(())) => turn,
                Poll::Ready(Err(error)) => Poll::Ready(turn_error(turn, error)),
                // The socket is full, and wakes the task once it is writable.
                Poll::Pending => {
                    inner.shrink();
                    turn
                }
            }
        })
        .await
    }
}

/// The result of a connection whose flush failed. If it had already ended, its own result takes precedence.
fn turn_error(
    turn: Poll<Result<(), Box<dyn Error + Send + Sync>>>,
    error: io::Error,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    match turn {
        Poll::Ready(ended) => ended,
        Poll::Pending => Err(error.into()),
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Gathered<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gathered<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let inner = &mut *self.0.lock();
        let len: usize = parts.iter().map(|part| part.len()).sum();
        if inner.waiting.len().saturating_sub(PADDING_BYTES) + 2 * len > GATHERED_BYTES_MAX {
            // No second write of this size would fit, so copying it would save no system call.
            return inner.poll_send_with(context, parts);
        }
        if inner.waiting.capacity() == 0 {
            inner.waiting = std::mem::take(&mut *inner.spare.lock());
            inner.waiting.resize(PADDING_BYTES, 0);
            inner.sent = PADDING_BYTES;
        }
        parts.iter().for_each(|part| inner.waiting.extend_from_slice(part));
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        if inner.in_turn { Poll::Ready(Ok(())) } else { inner.poll_send(context) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        ready!(inner.poll_send(context))?;
        Pin::new(&mut inner.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// A stream that counts its writes, and accepts a limited number of bytes in each.
    struct Counting {
        writes: Arc<Mutex<Vec<usize>>>,
        stream: tokio::io::DuplexStream,
    }

    impl AsyncWrite for Counting {
        fn poll_write(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let sent = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
            self.writes.lock().push(sent);
            Poll::Ready(Ok(sent))
        }

        fn poll_write_vectored(
            self: Pin<&mut Self>,
            context: &mut Context<'_>,
            parts: &[io::IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            self.poll_write(context, &parts.iter().flat_map(|part| part.to_vec()).collect::<Vec<u8>>())
        }

        fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.stream).poll_flush(context)
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.stream).poll_shutdown(context)
        }
    }

    #[tokio::test]
    async fn what_is_written_in_a_turn_leaves_at_its_end_in_order() {
        for (room, parts, want, why) in [
            (1 << 20, vec![9, 16_384, 9, 16_384, 9], vec![32_795], "one write for a turn"),
            (1 << 20, vec![20_000; 4], vec![60_000, 20_000], "never more than may wait"),
            (1 << 20, vec![7, 70_000, 7], vec![70_007, 7], "a large write takes along what waits"),
            (20_000, vec![30_000, 25_000], vec![20_000, 20_000, 15_000], "the socket fills within either"),
            (10_000, vec![9, 16_384], vec![10_000, 6_393], "a full socket gets the rest when it can"),
        ] {
            let (stream, mut other) = tokio::io::duplex(room);
            let writes = Arc::default();
            let spare = Spare::default();
            let gathered =
                Gathered::new(Counting { writes: Arc::clone(&writes), stream }, Arc::clone(&spare));
            let total: usize = parts.iter().sum();
            let mut writer = gathered.clone();
            let connection = async move {
                for (place, len) in parts.into_iter().enumerate() {
                    writer.write_all(&vec![u8::try_from(place)?; len]).await?;
                    writer.flush().await?;
                }
                // The turn ends here, and the connection does not.
                std::future::pending::<Result<(), Box<dyn Error + Send + Sync>>>().await
            };
            let mut connection = std::pin::pin!(connection);
            let mut got = vec![0; total];
            tokio::select! {
                ended = gathered.turns(connection.as_mut()) => panic!("{why}: {ended:?}"),
                read = other.read_exact(&mut got) => drop(read.expect(why)),
            }
            assert_eq!(*writes.lock(), want, "{why}");
            assert!(got.is_sorted(), "{why}");
            assert!(gathered.0.lock().waiting.capacity() == 0 && spare.lock().capacity() > 0, "{why}");
        }
    }
}
