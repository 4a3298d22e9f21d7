//! A socket that re-registers with the current tokio runtime when its task moves to another thread.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use raft::Connection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::{self, Handle};

/// A socket that is registered with the runtime of the task that last used it, so that it wakes no other
/// thread. Only one task may use it at a time.
#[derive(Debug)]
pub struct Stream {
    /// The socket; `None` after its registration with a runtime has failed.
    registered: Option<Registered>,
    runtime: runtime::Id,
}

#[derive(Debug)]
enum Registered {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Stream {
    /// Wraps a TCP stream, which must be registered with the runtime of the calling task.
    pub fn tcp(stream: TcpStream) -> Stream {
        Stream { registered: Some(Registered::Tcp(stream)), runtime: Handle::current().id() }
    }

    /// Wraps a Unix stream, which must be registered with the runtime of the calling task.
    pub fn unix(stream: UnixStream) -> Stream {
        Stream { registered: Some(Registered::Unix(stream)), runtime: Handle::current().id() }
    }

    /// Returns the socket, after moving it to the calling task's runtime if necessary.
    fn here(&mut self) -> io::Result<Pin<&mut dyn Connection>> {
        match self.registered.take_if(|_| self.runtime != Handle::current().id()) {
            Some(Registered::Tcp(stream)) => *self = Stream::tcp(TcpStream::from_std(stream.into_std()?)?),
            Some(Registered::Unix(stream)) => *self = Stream::unix(UnixStream::from_std(stream.into_std()?)?),
            None => {}
        }
        match self.registered.as_mut().ok_or(io::ErrorKind::NotConnected)? {
            Registered::Tcp(stream) => Ok(Pin::new(stream)),
            Registered::Unix(stream) => Ok(Pin::new(stream)),
        }
    }
}

impl AsyncRead for Stream {
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.here()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    #[inline]
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.here()?.poll_write(context, bytes)
    }

    #[inline]
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.here()?.poll_write_vectored(context, parts)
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
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.here()?.poll_shutdown(context)
    }
}
