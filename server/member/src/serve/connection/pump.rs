//! Moves a connection's encryption and socket calls to another thread.
//!
//! An API server gets the events of all pods on one connection. TLS and the kernel then take two fifths of the
//! time of that connection's shard, which bounds the writes of the whole cluster. So a task on a TLS thread
//! takes over the stream, and exchanges plaintext with the shard through one buffer in each direction.
//!
//! INVARIANTS
//! * Bytes pass unchanged and in order. EOF or an error follows the bytes that were read before it.
//! * The task takes the next write buffer only after the stream has flushed the last one. Unless it holds one
//!   of its shard's few permits for large buffers, a client that does not read therefore ties up one buffer and
//!   the stream's own, as it does without the task.
//! * An idle connection holds no buffer.
//! * Once the [`Pump`] is dropped, the task sends what the socket accepts at once, and closes the stream.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::buffer::{Spare, WRITE_BYTES_MAX, WriteBuffer};

/// The number of received bytes at which the task stops reading, until the shard has taken them.
const RECEIVED_BYTES_MAX: usize = 64 * 1024;
/// Bytes per read: the plaintext of one TLS record.
const READ_BYTES: usize = 16 * 1024;

/// The size of a write buffer with a permit. A connection reads up to 256 KiB of requests in a turn, and their
/// events fall behind if a turn can write much less.
const LARGE_BYTES_MAX: usize = 4 * WRITE_BYTES_MAX;
/// The number of a shard's connections that may have large buffers at a time.
const LARGE_PERMITS: usize = 8;

/// A task for a TLS thread.
type Spawned = Pin<Box<dyn Future<Output = ()> + Send>>;

/// One shard's access to a TLS thread. Cheap to clone.
#[derive(Clone)]
pub(super) struct TlsThread {
    spawn: Arc<dyn Fn(Spawned) + Send + Sync>,
    large: Arc<Semaphore>,
}

impl TlsThread {
    /// `spawn` starts a task on the thread.
    pub(super) fn new(spawn: impl Fn(Spawned) + Send + Sync + 'static) -> Self {
        TlsThread { spawn: Arc::new(spawn), large: Arc::new(Semaphore::new(LARGE_PERMITS)) }
    }
}

/// The shard's end of a stream that a task on another thread owns. Writes wait in a buffer until it is full or
/// flushed.
pub(super) struct Pump {
    shared: Arc<Mutex<Shared>>,
    /// Received bytes that were taken from the task, and not read yet.
    unread: Bytes,
    large: Arc<Semaphore>,
}

struct Shared {
    received: Vec<u8>,
    /// Whether the stream has no more bytes to read.
    is_eof: bool,
    /// The error that ended the reads, until the reader gets it. Writes go on: TLS reports an error if the
    /// client only closes its sending side.
    read_error: Option<io::Error>,
    unsent: WriteBuffer,
    /// The permit for large buffers, from when a buffer is full until all bytes are sent.
    large: Option<OwnedSemaphorePermit>,
    /// Whether the task holds a buffer that the stream has not flushed yet.
    is_sending: bool,
    shutdown: Shutdown,
    /// Why the task has ended, if it has.
    failure: Option<io::Error>,
    is_dropped: bool,
    /// Set while the task waits for a change of this state.
    task: Option<Waker>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shutdown {
    NotRequested,
    Requested,
    Done,
}

impl Pump {
    /// Passes `stream` to a new task on `thread`, which first sends `unsent`.
    pub(super) fn start<S>(stream: S, unsent: WriteBuffer, spare: Spare, thread: &TlsThread) -> Pump
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let shared = Arc::new(Mutex::new(Shared {
            received: Vec::new(),
            is_eof: false,
            read_error: None,
            unsent,
            large: None,
            // The stream may have buffered bytes of its own.
            is_sending: true,
            shutdown: Shutdown::NotRequested,
            failure: None,
            is_dropped: false,
            task: None,
            reader: None,
            writer: None,
        }));
        let mut task = Task { stream, sending: WriteBuffer::new(spare), shared: Arc::clone(&shared) };
        (thread.spawn)(Box::pin(poll_fn(move |context| task.poll(context))));
        Pump { shared, unread: Bytes::new(), large: Arc::clone(&thread.large) }
    }

    /// Has the task send the buffered bytes, and does not wait for it.
    ///
    /// # Errors
    /// If the stream has failed.
    pub(super) fn start_flush(&self) -> io::Result<()> {
        self.change(|shared| (shared.check(), !shared.unsent.is_empty()))
    }

    /// Applies `change`, which also returns whether to wake the task. A wake-up is a system call, so it follows
    /// the lock's release.
    fn change<T>(&self, change: impl FnOnce(&mut Shared) -> (T, bool)) -> T {
        let mut shared = self.shared.lock();
        let (result, has_work) = change(&mut shared);
        let task = shared.task.take_if(|_| has_work);
        drop(shared);
        task.into_iter().for_each(Waker::wake);
        result
    }
}

impl Shared {
    fn check(&self) -> io::Result<()> {
        self.failure.as_ref().map_or(Ok(()), |error| Err(io::Error::new(error.kind(), error.to_string())))
    }

    /// Ready if `is_done`, or the stream has failed. Otherwise registers the writer, and wakes the task.
    fn wait_for_task(&mut self, is_done: bool, context: &Context<'_>) -> (Poll<io::Result<()>>, bool) {
        if is_done || self.failure.is_some() {
            return (Poll::Ready(self.check()), false);
        }
        self.writer = Some(context.waker().clone());
        (Poll::Pending, true)
    }
}

impl AsyncRead for Pump {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            let received = self.change(|shared| {
                let received = std::mem::take(&mut shared.received);
                let has_stopped = received.len() >= RECEIVED_BYTES_MAX;
                if !received.is_empty() || shared.is_eof {
                    let error = shared.read_error.take_if(|_| received.is_empty());
                    return (Poll::Ready(error.map_or(Ok(received), Err)), has_stopped);
                }
                shared.reader = Some(context.waker().clone());
                (shared.check().map_or_else(|error| Poll::Ready(Err(error)), |()| Poll::Pending), false)
            });
            self.unread = ready!(received)?.into();
        }
        let len = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..len]);
        self.unread.advance(len);
        if self.unread.is_empty() {
            self.unread = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Pump {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.change(|shared| {
            let before = shared.unsent.len();
            if before >= WRITE_BYTES_MAX && shared.large.is_none() {
                shared.large = Arc::clone(&self.large).try_acquire_owned().ok();
            }
            let bytes_max = if shared.large.is_some() { LARGE_BYTES_MAX } else { WRITE_BYTES_MAX };
            match shared.wait_for_task(before < bytes_max, context) {
                (Poll::Ready(Ok(())), _) => {}
                (polled, has_work) => return (polled.map_ok(|()| 0), has_work),
            }
            for part in parts {
                shared.unsent.push(&part[..part.len().min(bytes_max - shared.unsent.len())]);
            }
            (Poll::Ready(Ok(shared.unsent.len() - before)), shared.unsent.len() == bytes_max)
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.change(|shared| shared.wait_for_task(shared.unsent.is_empty() && !shared.is_sending, context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.change(|shared| {
            if shared.shutdown == Shutdown::NotRequested {
                shared.shutdown = Shutdown::Requested;
            }
            shared.wait_for_task(shared.shutdown == Shutdown::Done, context)
        })
    }
}

impl Drop for Pump {
    fn drop(&mut self) {
        self.change(|shared| {
            shared.is_dropped = true;
            ((), true)
        });
    }
}

/// The TLS thread's end.
struct Task<S> {
    stream: S,
    sending: WriteBuffer,
    shared: Arc<Mutex<Shared>>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Task<S> {
    /// Receives and sends one buffer at most, so that the thread's other connections get their turns.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let is_dropped = self.shared.lock().is_dropped;
        if is_dropped {
            // What this task holds, and then what waits behind it.
            while let Poll::Ready(Ok(true)) = self.poll_send(context) {}
            return Poll::Ready(());
        }
        let (received, sent) = (self.poll_receive(context), self.poll_send(context));
        let mut shared = self.shared.lock();
        let (is_reading, is_writing) = (received.is_pending(), sent.is_pending());
        if let Poll::Ready(Err(error)) = received {
            shared.read_error = Some(error);
            shared.is_eof = true;
            shared.reader.take().into_iter().for_each(Waker::wake);
        }
        if let Poll::Ready(Err(error)) = sent {
            shared.failure = Some(error);
            return Poll::Ready(());
        }
        if is_writing && shared.large.is_none() {
            // The shard's spare allocation may have been a large one.
            self.sending.shrink();
            shared.unsent.shrink();
        }
        // A direction that waits for the socket is woken by it.
        let may_read = !is_reading && !shared.is_eof && shared.received.len() < RECEIVED_BYTES_MAX;
        let may_write = !is_writing && (!shared.unsent.is_empty() || shared.shutdown == Shutdown::Requested);
        if may_read || may_write || shared.is_dropped {
            drop(shared);
            context.waker().wake_by_ref();
        } else {
            shared.task = Some(context.waker().clone());
        }
        Poll::Pending
    }

    /// Reads up to one buffer, and then wakes the reader once. Pending if the socket is empty.
    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (mut bytes, mut has_news) = ([MaybeUninit::uninit(); READ_BYTES], false);
        let mut shared = self.shared.lock();
        let mut room = RECEIVED_BYTES_MAX.saturating_sub(shared.received.len());
        let polled = loop {
            if shared.is_eof || room == 0 {
                break Poll::Ready(Ok(()));
            }
            drop(shared);
            let mut buffer = ReadBuf::uninit(&mut bytes[..room.min(READ_BYTES)]);
            let polled = Pin::new(&mut self.stream).poll_read(context, &mut buffer);
            shared = self.shared.lock();
            let Poll::Ready(Ok(())) = polled else { break polled };
            shared.received.extend_from_slice(buffer.filled());
            room -= buffer.filled().len();
            (shared.is_eof, has_news) = (buffer.filled().is_empty(), true);
        };
        let reader = shared.reader.take_if(|_| has_news);
        drop(shared);
        reader.into_iter().for_each(Waker::wake);
        polled
    }

    /// Sends and flushes one buffer, or shuts the stream down if that is due. Returns whether there was a
    /// buffer.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let mut shared = self.shared.lock();
        if shared.is_sending {
            drop(shared);
        } else if !shared.unsent.is_empty() {
            std::mem::swap(&mut self.sending, &mut shared.unsent);
            shared.is_sending = true;
            // The writer fills the next buffer meanwhile.
            let writer = shared.writer.take();
            drop(shared);
            writer.into_iter().for_each(Waker::wake);
        } else {
            if shared.shutdown == Shutdown::Requested {
                drop(shared);
                ready!(Pin::new(&mut self.stream).poll_shutdown(context))?;
                self.notify_writer(|shared| shared.shutdown = Shutdown::Done);
            }
            return Poll::Ready(Ok(false));
        }
        ready!(self.sending.poll_send(&mut self.stream, context))?;
        self.notify_writer(|shared| shared.is_sending = false);
        Poll::Ready(Ok(true))
    }

    /// Applies `change`, and wakes a writer that waits for a flush or a shutdown.
    fn notify_writer(&self, change: impl FnOnce(&mut Shared)) {
        let mut shared = self.shared.lock();
        change(&mut shared);
        let is_flushed = shared.unsent.is_empty();
        shared.large.take_if(|_| is_flushed);
        let writer = shared.writer.take_if(|_| is_flushed);
        drop(shared);
        writer.into_iter().for_each(Waker::wake);
    }
}

/// Also runs if the task's thread ends first.
impl<S> Drop for Task<S> {
    fn drop(&mut self) {
        let mut shared = self.shared.lock();
        shared.failure.get_or_insert_with(|| io::ErrorKind::ConnectionAborted.into());
        let wakers = [shared.reader.take(), shared.writer.take()];
        drop(shared);
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
    use tokio::time::timeout;

    use super::*;
    use crate::runtime::executor::Executor;
    use crate::runtime::placement::Placement;
    use crate::runtime::{shard_threads, thread};

    const DEADLINE: Duration = Duration::from_secs(60);

    /// A pump in the caller's runtime, and the client's end of a socket that buffers `room` bytes.
    fn pair(room: usize) -> (Pump, DuplexStream) {
        pair_on(&TlsThread::new(|task| drop(tokio::spawn(task))), room)
    }

    fn pair_on(thread: &TlsThread, room: usize) -> (Pump, DuplexStream) {
        let ((server, client), spare) = (tokio::io::duplex(room), Spare::default());
        (Pump::start(server, WriteBuffer::new(spare.clone()), spare, thread), client)
    }

    fn pattern(len: usize) -> Vec<u8> {
        (0..len).map(|at| (at % 251) as u8).collect()
    }

    /// Writes `sent` in parts of `part` bytes and shuts down, while it reads up to EOF.
    async fn exchange(stream: impl AsyncRead + AsyncWrite, sent: &[u8], part: usize) -> io::Result<Vec<u8>> {
        let ((mut reader, mut writer), mut received) = (tokio::io::split(stream), Vec::new());
        let write = async {
            for (number, part) in sent.chunks(part).enumerate() {
                writer.write_all(part).await?;
                if number % 3 == 0 {
                    writer.flush().await?;
                }
            }
            writer.shutdown().await
        };
        tokio::try_join!(write, reader.read_to_end(&mut received))?;
        Ok(received)
    }

    proptest! {
        #![proptest_config(tiers::proptest(48))]
        #[test]
        fn bytes_cross_threads_unchanged_in_both_directions(
            room in prop_oneof![100usize..2000, 2000usize..300_000],
            (down, up) in (0usize..900_000, 0usize..300_000),
            part in prop_oneof![500usize..5000, 5000usize..200_000],
        ) {
            let [home, own] = [(); 2].map(|()| shard_threads::runtime().expect("a runtime"));
            let placement = Arc::new(Placement::always_spread(Vec::new()));
            let executor = Executor::movable(placement, home.handle().clone(), own.handle().clone());
            let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
            let thread = thread::start("tls", move || _ = own.block_on(stopped)).expect("a thread");
            let (pump, client) = pair_on(&TlsThread::new(move |task| executor.spawn(task)), room);
            let (down, up) = (pattern(down), pattern(up));
            let both = async { tokio::try_join!(exchange(pump, &down, part), exchange(client, &up, part)) };
            let received = home.block_on(async { timeout(DEADLINE, both).await });
            prop_assert!(received.expect("no wake-up is lost").expect("no error") == (up, down));
            drop(stop);
            thread.join().expect("no panic");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_side_that_does_not_read_stops_the_other_at_a_bound() {
        async fn accepted(writer: &mut (impl AsyncWrite + Unpin)) -> usize {
            let mut total = 0;
            while let Ok(written) = timeout(DEADLINE, writer.write(&[0; 1000])).await {
                total += written.expect("the stream is open");
            }
            total
        }
        let thread = TlsThread::new(|task| drop(tokio::spawn(task)));
        let mut pairs = Vec::from_iter((0..=LARGE_PERMITS).map(|_| pair_on(&thread, 1000)));
        for (number, (pump, client)) in pairs.iter_mut().enumerate() {
            // This stream has no buffer of its own, so the task keeps the one that it has taken.
            let bytes_max = if number < LARGE_PERMITS { LARGE_BYTES_MAX } else { WRITE_BYTES_MAX };
            let written = accepted(pump).await;
            assert!((bytes_max..=2 * bytes_max).contains(&written), "connection {number}: {written}");
            // Paused time advances only if both ends sleep.
            timeout(DEADLINE, pump.flush()).await.expect_err("the socket is full");
            assert_eq!(accepted(client).await, RECEIVED_BYTES_MAX + 1000);
        }
        assert_eq!(thread.large.available_permits(), 0);
        let (pump, client) = &mut pairs[0];
        let mut received = Vec::new();
        let shutdown = async { tokio::try_join!(pump.shutdown(), client.read_to_end(&mut received)) };
        timeout(DEADLINE, shutdown).await.expect("the client reads again").expect("no error");
        assert_eq!(thread.large.available_permits(), 1, "a connection that has sent all returns its permit");
    }

    #[tokio::test(start_paused = true)]
    async fn a_dropped_pump_sends_what_fits_and_closes_the_stream() {
        for (room, want, why) in [(10_000, 5000, "all of it"), (100, 100, "it does not wait for the client")]
        {
            let (mut pump, mut client) = pair(room);
            pump.write_all(&pattern(5000)).await.expect("there is room");
            drop(pump);
            tokio::time::sleep(DEADLINE).await;
            let mut received = Vec::new();
            timeout(DEADLINE, client.read_to_end(&mut received)).await.expect(why).expect(why);
            assert_eq!(received, pattern(want), "{why}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_closed_socket_fails_writes_after_its_last_bytes_were_read() {
        let (mut pump, mut client) = pair(100);
        client.write_all(b"last").await.expect("there is room");
        drop(client);
        let error = timeout(DEADLINE, pump.write_all(&pattern(1 << 20))).await.expect("it ends").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
        let mut received = Vec::new();
        pump.read_to_end(&mut received).await.expect("EOF came before the error");
        assert_eq!(received, b"last");
        assert!(pump.start_flush().is_err());
    }
}
