//! An accepted TCP or Unix socket: its options and its remote address.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, UnixStream};

use crate::runtime::stream::Stream;
use crate::serve::request::slow::Remote;

/// Idle time before the first TCP keepalive probe, and the time between probes; as in etcd. The kernel gives
/// up after nine.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// An accepted socket that is not registered with any runtime.
#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl Socket {
    /// Deregisters a TCP stream from its runtime, and enables `TCP_NODELAY` and TCP keepalive, which detects
    /// dead clients.
    pub(super) fn tcp(stream: TcpStream) -> io::Result<Socket> {
        stream.set_nodelay(true)?;
        let probes = TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL);
        SockRef::from(&stream).set_tcp_keepalive(&probes)?;
        stream.into_std().map(Socket::Tcp)
    }

    /// Deregisters a Unix stream from its runtime.
    pub(crate) fn unix(stream: UnixStream) -> io::Result<Socket> {
        stream.into_std().map(Socket::Unix)
    }

    /// Registers the socket with the runtime of the calling task.
    pub(crate) fn into_stream(self) -> io::Result<Stream> {
        match self {
            Socket::Tcp(stream) => TcpStream::from_std(stream).map(Stream::tcp),
            Socket::Unix(stream) => UnixStream::from_std(stream).map(Stream::unix),
        }
    }

    /// The remote address.
    pub(crate) fn remote(&self) -> Remote {
        match self {
            Socket::Tcp(stream) => match stream.peer_addr() {
                // A dual-stack listener reports IPv4 clients as IPv4-mapped IPv6 addresses.
                Ok(address) => Remote::Tcp(SocketAddr::new(address.ip().to_canonical(), address.port())),
                // The client may have disconnected already.
                Err(_) => Remote::Unknown,
            },
            Socket::Unix(_) => Remote::Unix,
        }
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
