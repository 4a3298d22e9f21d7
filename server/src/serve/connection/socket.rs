//! A connection that was accepted, on its way from the thread that accepts to the shard that serves, and with that shard from thread to
//! thread.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use raft::Connection;
use rustix::net::{RecvFlags, recv};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::{self, Handle};

use crate::serve::request::slow::Remote;

/// Time without a word after which the system asks whether the other end is still there, and between two such probes; as in etcd.
/// It gives up after the ninth.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// See the module's text. It belongs to no runtime.
#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl Socket {
    /// Takes a TCP stream out of its runtime, and sets what every connection has: no delay for small packets,
    /// and probes for clients that vanished.
    pub(super) fn tcp(stream: TcpStream) -> io::Result<Socket> {
        stream.set_nodelay(true)?;
        let probes = TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL);
        SockRef::from(&stream).set_tcp_keepalive(&probes)?;
        stream.into_std().map(Socket::Tcp)
    }

    /// Takes a Unix stream out of its runtime.
    pub(crate) fn unix(stream: UnixStream) -> io::Result<Socket> {
        stream.into_std().map(Socket::Unix)
    }

    /// Takes it into the runtime of the calling task.
    pub(super) fn into_stream(self) -> io::Result<Stream> {
        let registered = match self {
            Socket::Tcp(stream) => Registered::Tcp(TcpStream::from_std(stream)?),
            Socket::Unix(stream) => Registered::Unix(UnixStream::from_std(stream)?),
        };
        Ok(Stream { registered: Some(registered), runtime: Handle::current().id() })
    }

    /// Who is at the other end.
    pub(crate) fn remote(&self) -> Remote {
        match self {
            Socket::Tcp(stream) => match stream.peer_addr() {
                // An IPv4 address comes in the dress of the other kind where both are listened on.
                Ok(address) => Remote::Tcp(SocketAddr::new(address.ip().to_canonical(), address.port())),
                // It may have gone already.
                Err(_) => Remote::Unknown,
            },
            Socket::Unix(_) => Remote::Unix,
        }
    }
}

/// A connection in a runtime: in that of the task that used it last, so that no other thread is woken for it. One task at a time uses it.
#[derive(Debug)]
pub(super) struct Stream {
    /// `None` once a runtime could not take it.
    registered: Option<Registered>,
    runtime: runtime::Id,
}

#[derive(Debug)]
enum Registered {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Stream {
    /// Waits for the first byte that the other end sends, and leaves it there. Safe to drop and call again.
    pub(super) async fn first_byte(&self) -> io::Result<u8> {
        match self.registered.as_ref().ok_or(io::ErrorKind::NotConnected)? {
            Registered::Tcp(stream) => stream.async_io(Interest::READABLE, || peek(stream)).await,
            Registered::Unix(stream) => stream.async_io(Interest::READABLE, || peek(stream)).await,
        }
    }

    /// The connection in the runtime of the calling task.
    fn here(&mut self) -> io::Result<Pin<&mut dyn Connection>> {
        match self.registered.take_if(|_| self.runtime != Handle::current().id()) {
            Some(Registered::Tcp(stream)) => *self = Socket::Tcp(stream.into_std()?).into_stream()?,
            Some(Registered::Unix(stream)) => *self = Socket::Unix(stream.into_std()?).into_stream()?,
            None => {}
        }
        match self.registered.as_mut().ok_or(io::ErrorKind::NotConnected)? {
            Registered::Tcp(stream) => Ok(Pin::new(stream)),
            Registered::Unix(stream) => Ok(Pin::new(stream)),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.here()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.here()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.here()?.poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// A socket keeps nothing back.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.here()?.poll_shutdown(context)
    }
}

fn peek(socket: impl AsFd) -> io::Result<u8> {
    let mut byte = [0];
    match recv(socket, &mut byte, RecvFlags::PEEK)? {
        (0, _) => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(byte[0]),
    }
}

#[cfg(test)]
mod tests {
    use rustix::net::sockopt::{tcp_keepidle, tcp_keepintvl};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn who_vanished_is_noticed_within_minutes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("some port is free");
        let _client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("it listens");
        let accepted = listener.accept().await.expect("a client waits").0;
        let Socket::Tcp(stream) = Socket::tcp(accepted).expect("open") else { panic!("it is TCP") };
        assert_eq!(tcp_keepidle(&stream).expect("set"), PROBE_INTERVAL);
        assert_eq!(tcp_keepintvl(&stream).expect("set"), PROBE_INTERVAL);
    }
}
