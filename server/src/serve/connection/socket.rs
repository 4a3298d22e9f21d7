//! An accepted TCP or Unix socket: its options and its remote address.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, UnixStream};

use crate::runtime::stream::Stream;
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
    pub(crate) fn into_stream(self) -> io::Result<Stream> {
        match self {
            Socket::Tcp(stream) => TcpStream::from_std(stream).map(Stream::tcp),
            Socket::Unix(stream) => UnixStream::from_std(stream).map(Stream::unix),
        }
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
