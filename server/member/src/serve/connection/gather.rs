//! Coalesces the socket writes of one *turn* (one poll of the connection's task).
//!
//! HTTP/2 splits responses into frames of 16 KiB, and hyper writes and flushes each separately: 64 system
//! calls for a list of a megabyte, and twenty for the events of ten watches. Each costs far more than copying
//! the bytes. So writes are buffered below hyper, and [`Gathered::turns`], which drives the connection,
//! flushes them at the end of the turn.
//!
//! A connection that overflows the buffer within a turn carries bulk data. If it was given a TLS thread, its
//! stream moves there after that turn, for good; see `pump`.
//!
//! INVARIANT: bytes are sent in order, and none stays buffered after a turn unless the socket is full.

use std::error::Error;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::buffer::{Spare, WRITE_BYTES_MAX, WriteBuffer};
use super::pump::{Pump, TlsThread};

/// A stream below hyper that coalesces writes. Clones refer to the same stream.
pub(super) struct Gathered<S>(Arc<Mutex<Inner<S>>>);

impl<S> Clone for Gathered<S> {
    fn clone(&self) -> Self {
        Gathered(Arc::clone(&self.0))
    }
}

struct Inner<S> {
    /// `None` only while it is being replaced.
    route: Option<Route<S>>,
    /// Whether the connection's task is being polled. Flushes are deferred until that poll ends.
    in_turn: bool,
    /// Whether a turn has overflowed the buffer.
    is_bulk: bool,
    /// The thread that takes over the stream once `is_bulk`.
    tls_thread: Option<TlsThread>,
    spare: Spare,
}

/// The way to the socket.
enum Route<S> {
    Direct(S, WriteBuffer),
    Pumped(Pump),
}

impl<S> Inner<S> {
    fn route(&mut self) -> &mut Route<S> {
        self.route.as_mut().expect("it is replaced at once")
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Inner<S> {
    /// Passes the stream to the TLS thread, if that is due. Returns whether it did.
    fn hand_over(&mut self) -> bool {
        let Some(thread) = self.tls_thread.take_if(|_| self.is_bulk) else { return false };
        self.route = self.route.take().map(|route| match route {
            Route::Direct(stream, buffer) => {
                Route::Pumped(Pump::start(stream, buffer, Arc::clone(&self.spare), &thread))
            }
            pumped @ Route::Pumped(_) => pumped,
        });
        true
    }

    /// Starts to send the buffered bytes. If the socket is full, it wakes the task once it is writable.
    fn end_turn(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.in_turn = false;
        match self.route() {
            Route::Pumped(pump) => pump.start_flush(),
            Route::Direct(stream, buffer) => match buffer.poll_send(stream, context) {
                Poll::Ready(sent) => sent,
                Poll::Pending => {
                    buffer.shrink();
                    Ok(())
                }
            },
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Gathered<S> {
    pub(super) fn new(stream: S, spare: Spare, tls_thread: Option<TlsThread>) -> Self {
        let route = Some(Route::Direct(stream, WriteBuffer::new(Arc::clone(&spare))));
        Gathered(Arc::new(Mutex::new(Inner { route, in_turn: false, is_bulk: false, tls_thread, spare })))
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
            if let Err(error) = inner.end_turn(context) {
                return Poll::Ready(turn_error(turn, error));
            }
            if turn.is_pending() && inner.hand_over() {
                // The socket no longer wakes this task, which must register with the pump instead.
                context.waker().wake_by_ref();
            }
            turn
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
        match self.0.lock().route() {
            Route::Direct(stream, _) => Pin::new(stream).poll_read(context, buffer),
            Route::Pumped(pump) => Pin::new(pump).poll_read(context, buffer),
        }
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
        let (stream, buffer) = match inner.route() {
            Route::Direct(stream, buffer) => (stream, buffer),
            Route::Pumped(pump) => return Pin::new(pump).poll_write_vectored(context, parts),
        };
        let len: usize = parts.iter().map(|part| part.len()).sum();
        if buffer.filled() + 2 * len > WRITE_BYTES_MAX {
            // No second write of this size would fit, so copying it would save no system call.
            let sent = buffer.poll_send_with(stream, context, parts);
            inner.is_bulk = true;
            return sent;
        }
        parts.iter().for_each(|part| buffer.push(part));
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        match (inner.in_turn, inner.route()) {
            (true, _) => Poll::Ready(Ok(())),
            (false, Route::Direct(stream, buffer)) => buffer.poll_send(stream, context),
            (false, Route::Pumped(pump)) => Pin::new(pump).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.0.lock().route() {
            Route::Direct(stream, buffer) => {
                ready!(buffer.poll_send(stream, context))?;
                Pin::new(stream).poll_shutdown(context)
            }
            Route::Pumped(pump) => Pin::new(pump).poll_shutdown(context),
        }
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

    impl AsyncRead for Counting {
        fn poll_read(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Pin::new(&mut self.stream).poll_read(context, buffer)
        }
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
                Gathered::new(Counting { writes: Arc::clone(&writes), stream }, Arc::clone(&spare), None);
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
            let is_released =
                matches!(gathered.0.lock().route(), Route::Direct(_, buffer) if buffer.capacity() == 0);
            assert!(is_released && spare.lock().capacity() > 0, "{why}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_bulk_connection_moves_to_the_tls_thread_and_it_loses_nothing() {
        for (room, parts, is_pumped, why) in [
            (1 << 20, 2, false, "small responses"),
            (1 << 20, 40, true, "the socket takes all of the turn"),
            (1000, 40, true, "bytes are buffered at the move"),
        ] {
            let (stream, mut client) = tokio::io::duplex(room);
            let gathered = Gathered::new(
                stream,
                Spare::default(),
                Some(TlsThread::new(|task| drop(tokio::spawn(task)))),
            );
            let mut stream = gathered.clone();
            let connection = std::pin::pin!(async move {
                loop {
                    let first = stream.read_u8().await?;
                    for number in first..first + parts {
                        stream.write_all(&[number; 10_000]).await?;
                    }
                }
            });
            let requests = async {
                for first in [0, 100] {
                    client.write_u8(first).await.expect(why);
                    let mut response = vec![0; usize::from(parts) * 10_000];
                    client.read_exact(&mut response).await.expect(why);
                    assert!(
                        response.into_iter().eq((first..first + parts).flat_map(|n| [n; 10_000])),
                        "{why}"
                    );
                }
            };
            tokio::select! {
                ended = gathered.turns(connection) => panic!("{why}: {ended:?}"),
                done = tokio::time::timeout(std::time::Duration::from_secs(1), requests) => done.expect(why),
            }
            assert_eq!(matches!(gathered.0.lock().route(), Route::Pumped(_)), is_pumped, "{why}");
        }
    }
}
