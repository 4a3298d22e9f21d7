//! Binds TCP and Unix listeners, and accepts connections.
//!
//! As in etcd, `0.0.0.0` and `[::]` both mean every address of the machine, of IPv4 and of IPv6.
//!
//! SO_REUSEADDR is always set, so that a restarted server can bind while old connections linger. A stale Unix
//! socket file is removed before binding, and the server's own at shutdown. Any other file at that path is
//! left alone, and binding fails.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use socket2::{Domain, Protocol, Type};
use tokio::net::{TcpListener, UnixListener};

use super::socket::Socket;
use crate::config::{Encryption, ListenUrl, Place};
use crate::errors::ServeError;
use crate::serve::request::front::Surface;
use crate::tls::Tls;

/// The listen backlog: the maximum number of connections waiting to be accepted.
const BACKLOG: i32 = 4096;

/// A bound socket, with its kind of traffic and its TLS setting.
#[derive(Debug)]
pub(crate) struct Listener {
    bound: Bound,
    /// The kind of traffic that is served.
    pub(crate) surface: Surface,
    /// Whether connections use TLS.
    pub(crate) security: Security,
    /// The address as it is logged.
    pub(crate) address: String,
}

/// Whether connections are encrypted.
#[derive(Debug, Clone)]
pub(crate) enum Security {
    Clear,
    Tls(Arc<Tls>),
    /// TLS if the client starts with a handshake, and plaintext otherwise.
    Either(Arc<Tls>),
}

impl Security {
    /// The security that `url` requires.
    ///
    /// # Errors
    /// [`ServeError::Config`] if it needs TLS and `tls` is `None`.
    fn of(url: &ListenUrl, tls: Option<&Arc<Tls>>) -> Result<Security, ServeError> {
        match (url.encryption, tls) {
            (Encryption::Off, _) => Ok(Security::Clear),
            (Encryption::On, Some(tls)) => Ok(Security::Tls(Arc::clone(tls))),
            (Encryption::Optional, Some(tls)) => Ok(Security::Either(Arc::clone(tls))),
            (_, None) => Err(ServeError::Config(format!("{url} needs a certificate"))),
        }
    }
}

#[derive(Debug)]
enum Bound {
    Tcp(TcpListener),
    Unix(UnixListener, PathBuf),
}

impl Listener {
    /// Binds a listener to `url`. Must run within a runtime.
    ///
    /// # Errors
    /// [`ServeError::Listen`]; [`ServeError::Config`] if `url` needs TLS and `tls` is `None`.
    pub(crate) fn bind(
        url: &ListenUrl,
        surface: Surface,
        reuse_port: bool,
        tls: Option<&Arc<Tls>>,
    ) -> Result<Listener, ServeError> {
        let security = Security::of(url, tls)?;
        let bound = match &url.place {
            Place::Tcp { .. } => {
                let address = url.socket_address().expect("a TCP URL has an address");
                tcp(address, |address| bound(address, reuse_port)).map(Bound::Tcp)
            }
            Place::Unix { path } => unix(path).map(|listener| Bound::Unix(listener, path.clone())),
        };
        let bound = bound.map_err(|source| ServeError::Listen { address: url.to_string(), source })?;
        let address = match &bound {
            Bound::Tcp(listener) => listener.local_addr().map_or_else(|_| url.to_string(), |a| a.to_string()),
            Bound::Unix(_, path) => path.display().to_string(),
        };
        Ok(Listener { bound, surface, security, address })
    }

    /// The TCP address; `None` for a Unix socket.
    pub(crate) fn socket_address(&self) -> Option<SocketAddr> {
        match &self.bound {
            Bound::Tcp(listener) => listener.local_addr().ok(),
            Bound::Unix(..) => None,
        }
    }

    /// Waits for the next connection. Cancel-safe.
    ///
    /// # Errors
    /// Any I/O error. It may be transient.
    pub(crate) async fn accept(&self) -> io::Result<Socket> {
        match &self.bound {
            Bound::Tcp(listener) => Socket::tcp(listener.accept().await?.0),
            Bound::Unix(listener, _) => Socket::unix(listener.accept().await?.0),
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Bound::Unix(_, path) = &self.bound
            && let Err(error) = std::fs::remove_file(path)
        {
            tracing::warn!(path = %path.display(), %error, "failed to remove socket file");
        }
    }
}

fn tcp<T>(address: SocketAddr, bind: impl Fn(SocketAddr) -> io::Result<T>) -> io::Result<T> {
    let every = SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port()));
    if !address.ip().is_unspecified() {
        return bind(address);
    }
    match bind(every) {
        // The host has no IPv6.
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
            bind((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        bound => bound,
    }
}

fn bound(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let socket = socket2::Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(reuse_port)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

fn unix(path: &Path) -> io::Result<UnixListener> {
    if let Ok(found) = std::fs::symlink_metadata(path)
        && found.file_type().is_socket()
    {
        // A socket that accepts connections is in use; any other is stale.
        if std::os::unix::net::UnixStream::connect(path).is_ok() {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        std::fs::remove_file(path)?;
    }
    UnixListener::bind(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_is_free_again_at_once() {
        let any = ListenUrl::tcp("127.0.0.1", 0);
        let first = Listener::bind(&any, Surface::Client, false, None).expect("some port is free");
        let address = first.socket_address().expect("TCP");
        let client = tokio::net::TcpStream::connect(address).await.expect("it listens");
        let served = first.accept().await.expect("a client waits");
        // The server's side closes first, so its side of the connection lingers in TIME_WAIT.
        drop(served);
        drop(first);
        let again = ListenUrl::tcp("127.0.0.1", address.port());
        Listener::bind(&again, Surface::Client, false, None).expect("the port is bound again");
        drop(client);
    }

    #[test]
    fn all_interfaces_fall_back_to_ipv4_only_without_ipv6() {
        use io::ErrorKind::{AddrInUse, Unsupported};
        for (address, ipv6_error, want, why) in [
            ("0.0.0.0:7", None, Ok("[::]:7"), "both kinds"),
            ("0.0.0.0:7", Some(Unsupported), Ok("0.0.0.0:7"), "no IPv6"),
            ("0.0.0.0:7", Some(AddrInUse), Err(AddrInUse), "another process has the port"),
            ("[::]:7", Some(Unsupported), Ok("0.0.0.0:7"), "no IPv6, as in etcd"),
            ("127.0.0.1:7", None, Ok("127.0.0.1:7"), "one interface"),
        ] {
            let bound = tcp(address.parse().expect("an address"), |address| match ipv6_error {
                Some(kind) if address.is_ipv6() => Err(kind.into()),
                _ => Ok(address.to_string()),
            });
            assert_eq!(bound.as_deref().map_err(io::Error::kind), want, "{why}");
        }
    }

    #[tokio::test]
    async fn all_interfaces_are_those_of_each_kind_that_the_machine_has() {
        let kinds = if std::net::TcpListener::bind("[::1]:0").is_ok() { 2 } else { 1 };
        for host in ["0.0.0.0", "::"].into_iter().take(kinds) {
            let listener = Listener::bind(&ListenUrl::tcp(host, 0), Surface::Client, false, None);
            let listener = listener.expect("some port is free");
            let port = listener.socket_address().expect("TCP").port();
            for from in ["127.0.0.1", "::1"].into_iter().take(kinds) {
                let client = tokio::net::TcpStream::connect((from, port)).await;
                let client = client.unwrap_or_else(|error| panic!("{from} at {host}: {error}"));
                let remote = listener.accept().await.expect("a client waits").remote();
                assert_eq!(remote.ip(), Some(from.parse().expect("an address")), "as it calls itself");
                drop(client);
            }
        }
    }

    #[tokio::test]
    async fn a_unix_socket_replaces_only_a_socket() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("localhost:2379");
        let url = ListenUrl::unix(&path);
        let left = std::os::unix::net::UnixListener::bind(&path).expect("one that will be killed");
        let listener = Listener::bind(&url, Surface::Client, false, None);
        assert!(listener.is_err(), "it still answers");
        drop(left);
        let listener =
            Listener::bind(&url, Surface::Client, false, None).expect("a stale socket is replaced");
        drop(listener);
        assert!(!path.exists(), "its file is gone with it");
        std::fs::write(&path, "precious").expect("a file");
        assert!(Listener::bind(&url, Surface::Client, false, None).is_err(), "a file is not a socket");
        assert_eq!(std::fs::read_to_string(&path).expect("still there"), "precious");
    }
}
