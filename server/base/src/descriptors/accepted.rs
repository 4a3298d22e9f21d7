//! An accepted connection that the file descriptor budget can close from any thread.
//!
//! Closing frees the descriptor at once, whatever the connection's task is waiting for. That task gets an
//! error from its next read or write.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use super::Budget;
use super::ledger::{Stage, Staged};
use crate::runtime::stream::Stream;

/// An accepted connection. Dropping it closes the socket and returns the descriptor to the budget.
pub struct Accepted {
    slot: Slot,
    /// The byte that was read by [`Accepted::first_byte`], and not delivered yet.
    peeked: Option<u8>,
}

/// Reports a connection's progress to the budget. It does not keep the connection open.
#[derive(Clone)]
pub struct Slot {
    budget: Arc<Budget>,
    id: u64,
    shared: Arc<Shared>,
}

/// The state that a connection's task shares with the budget.
pub(super) struct Shared(Mutex<State>);

struct State {
    /// The socket; `None` once it is closed.
    stream: Option<Stream>,
    stage: Stage,
    /// One waker for each [`Direction`].
    wakers: [Waker; 2],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Read,
    Write,
}

impl Slot {
    /// Records that a request has arrived on the connection.
    pub fn requested(&self) {
        self.shared.0.lock().stage = Stage::SentRequest;
    }

    /// Records that the peer handshake has succeeded.
    pub(crate) fn identified_as_peer(&self) {
        self.budget.promote(self.id);
    }
}

impl Shared {
    pub(super) fn new(stream: Stream) -> Shared {
        Shared(Mutex::new(State { stream: Some(stream), stage: Stage::Silent, wakers: no_wakers() }))
    }

    pub(super) fn close(&self) {
        let mut state = self.0.lock();
        let (stream, wakers) = (state.stream.take(), std::mem::replace(&mut state.wakers, no_wakers()));
        drop(state);
        drop(stream);
        wakers.into_iter().for_each(Waker::wake);
    }
}

fn no_wakers() -> [Waker; 2] {
    [Waker::noop().clone(), Waker::noop().clone()]
}

impl Staged for Arc<Shared> {
    fn stage(&self) -> Stage {
        self.0.lock().stage
    }
}

impl Accepted {
    pub(super) fn new(budget: Arc<Budget>, id: u64, shared: Arc<Shared>) -> Accepted {
        Accepted { slot: Slot { budget, id, shared }, peeked: None }
    }

    pub fn slot(&self) -> Slot {
        self.slot.clone()
    }

    /// Waits for the first byte that the other end sends. The next read returns it again.
    pub async fn first_byte(&mut self) -> io::Result<u8> {
        let byte = self.read_u8().await?;
        self.peeked = Some(byte);
        Ok(byte)
    }

    fn poll<T>(
        &self,
        direction: Direction,
        context: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut Stream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut state = self.slot.shared.0.lock();
        let Some(stream) = &mut state.stream else {
            // Looks like a disconnect, which is not logged: the budget logs one warning for all evictions.
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "closed to free a file descriptor",
            )));
        };
        let polled = operation(Pin::new(stream), context);
        if polled.is_pending() {
            state.wakers[direction as usize].clone_from(context.waker());
        } else if direction == Direction::Read {
            state.stage = state.stage.max(Stage::SentBytes);
        }
        polled
    }
}

impl Drop for Accepted {
    fn drop(&mut self) {
        self.slot.shared.close();
        self.slot.budget.release(self.slot.id);
    }
}

impl AsyncRead for Accepted {
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(byte) = self.peeked.take_if(|_| buffer.remaining() > 0) {
            buffer.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        self.poll(Direction::Read, context, |stream, context| stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for Accepted {
    #[inline]
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(Direction::Write, context, |stream, context| stream.poll_write(context, bytes))
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(Direction::Write, context, |stream, context| stream.poll_write_vectored(context, parts))
    }

    #[inline]
    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Nothing is buffered at this layer.
    #[inline]
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    #[inline]
    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(Direction::Write, context, |stream, context| stream.poll_shutdown(context))
    }
}
