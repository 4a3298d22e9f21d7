//! Opens outgoing TCP connections to a host that may have several addresses. The caller must apply its own
//! timeout.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpSocket, TcpStream};

/// How long a connection attempt runs before the next one starts in parallel.
const NEXT_AFTER: Duration = Duration::from_millis(100);

/// Connects to the first address of `host` that responds. Binds to `source` if that has the same address family.
pub(crate) async fn tcp(source: Option<IpAddr>, host: &str, port: u16) -> io::Result<TcpStream> {
    let connect = |address: SocketAddr| async move {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if let Some(source) = source.filter(|source| source.is_ipv4() == address.is_ipv4()) {
            socket.bind(SocketAddr::new(source, 0))?;
        }
        socket.connect(address).await
    };
    // A pod's name does not resolve while the pod is replaced.
    let unreachable = |error| io::Error::new(io::ErrorKind::HostUnreachable, error);
    let addresses = crate::net::dns::addresses(host, port).await.map_err(unreachable)?;
    let stream = first(addresses.into_iter().map(connect)).await?;
    // A request is written in parts; the second would wait for the first to be acknowledged.
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Races the connection attempts in `ways`, and returns the first success. Each attempt starts when an
/// earlier one fails, or after a delay, since a network that is down drops packets without an error.
pub(crate) async fn first<T>(
    ways: impl Iterator<Item = impl Future<Output = io::Result<T>>>,
) -> io::Result<T> {
    let mut ways = ways.fuse();
    let mut tried = FuturesUnordered::new();
    let mut last = io::Error::new(io::ErrorKind::NotFound, "no known address");
    loop {
        let next = ways.next();
        let is_another = next.is_some();
        tried.extend(next);
        tokio::select! {
            biased;
            ended = tried.next() => match ended {
                Some(Ok(found)) => return Ok(found),
                Some(Err(error)) => last = error,
                None => return Err(last),
            },
            () = tokio::time::sleep(NEXT_AFTER), if is_another => {}
        }
    }
}
