//! Outgoing TCP connections to a host that may have several addresses. Deadlines are the caller's.

use std::io;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpStream;

/// Time that an attempt has before the next one is made beside it.
const NEXT_AFTER: Duration = Duration::from_millis(100);

/// Connects to the first address of `host` that responds.
pub(crate) async fn tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses = tokio::net::lookup_host((host, port)).await?;
    let stream = first(addresses.map(TcpStream::connect)).await?;
    // A request is written in parts; the second would wait for the first to be acknowledged.
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// What the first of `ways` gives that leads anywhere. Each begins once one before it has failed, or has taken a while: a network that
/// is gone swallows what is sent there, and nobody says so.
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
