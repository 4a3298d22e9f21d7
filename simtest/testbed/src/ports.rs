//! Ports for members that must know their addresses before they start.
//!
//! A port is reserved by a socket that is bound with SO_REUSEADDR and never listens. Linux then gives the
//! port to no outgoing connection and to no socket bound to port 0, in any process. A listener that names the
//! port and sets SO_REUSEADDR, as Keelson, etcd and the standard library do, still gets it. While there is no
//! listener, connections are refused.

use std::io;
use std::net::{SocketAddr, TcpListener};

use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{Domain, Socket, Type};

/// A port of 127.0.0.1 that is the caller's until this process ends, also while its member is down.
pub fn port() -> u16 {
    static RESERVED: Mutex<Vec<Socket>> = Mutex::new(Vec::new());
    let mut reserved = RESERVED.lock();
    if reserved.is_empty() {
        // Each reservation is an open file, and the usual soft limit is 1024.
        let limit = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })
            .expect("within the hard limit");
    }
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("some port is free");
    // Reuse is enabled only after binding, so that the port cannot be one that is already shared.
    socket.set_reuse_address(true).expect("an open socket");
    let port = socket.local_addr().expect("it is bound").as_socket().expect("IPv4").port();
    reserved.push(socket);
    port
}

/// Fails if a port of 127.0.0.1 is in use, since a load would go to the process that listens there.
pub fn check_ports_free(ports: impl IntoIterator<Item = u16>) -> io::Result<()> {
    ports.into_iter().try_for_each(|port| listen(port).map(drop))
}

/// Listens on a port of 127.0.0.1. An error names the port.
pub(crate) fn listen(port: u16) -> io::Result<TcpListener> {
    TcpListener::bind(("127.0.0.1", port))
        .map_err(|error| io::Error::new(error.kind(), format!("port {port}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_in_use_is_named() {
        let listener = listen(0).unwrap();
        let port = listener.local_addr().unwrap().port();
        let text = check_ports_free([port]).unwrap_err().to_string();
        assert!(text.starts_with(&format!("port {port}: ")), "{text}");
    }
}
