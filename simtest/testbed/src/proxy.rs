//! A TCP proxy on 127.0.0.1 that delays or silences connections. Unlike netem, it needs no privilege or kernel
//! module. Each direction of a connection has a thread, so the proxy's owner may block.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{fs, thread};

use parking_lot::Mutex;
use socket2::SockRef;

use crate::{delay_line, ports};

const CHUNK_BYTES_MAX: usize = 64 * 1024;

/// Dropping it closes its port and its connections.
pub struct Proxy {
    listener: Arc<TcpListener>,
    state: Arc<Mutex<State>>,
}

/// The connections that stay open and deliver nothing, as when packets are dropped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Silence {
    /// None of them.
    #[default]
    None,
    /// All of them.
    All,
    /// Those that the child process with this ID has opened.
    OpenedBy(u32),
}

#[derive(Default)]
struct State {
    connect_delay: Duration,
    latency: Duration,
    silence: Silence,
    /// Both sockets of each connection.
    connections: Vec<Weak<[TcpStream; 2]>>,
    is_closed: bool,
}

impl Proxy {
    /// Forwards from port `front` to port `back`, at first without delay. While nothing listens at `back`, it
    /// accepts connections and closes them.
    pub fn start(front: u16, back: u16) -> io::Result<Proxy> {
        let proxy = Proxy { listener: Arc::new(ports::listen(front)?), state: Arc::default() };
        let (listener, state) = (Arc::clone(&proxy.listener), Arc::clone(&proxy.state));
        thread::Builder::new().name("proxy".to_owned()).spawn(move || {
            for accepted in listener.incoming() {
                let state = Arc::clone(&state);
                match accepted {
                    Ok(near) => drop(thread::spawn(move || serve(near, back, &state))),
                    Err(_) if state.lock().is_closed => return,
                    Err(error) => panic!("the proxy for port {back} cannot accept: {error}"),
                }
            }
        })?;
        Ok(proxy)
    }

    /// As [`Proxy::start`], from a reserved port.
    pub fn to(back: u16) -> Proxy {
        Proxy::start(ports::port(), back).expect("the port is reserved")
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.listener.local_addr().expect("it is bound")
    }

    /// Sets how long an accepted connection waits before it is forwarded, including for those that are waiting.
    pub fn set_connect_delay(&self, delay: Duration) {
        self.state.lock().connect_delay = delay;
    }

    /// Sets how long bytes take in each direction, including for those in flight.
    pub fn set_latency(&self, latency: Duration) {
        self.state.lock().latency = latency;
    }

    /// Replaces the silence. Fails if this process may not inspect the sockets of the one that it names.
    pub fn set_silence(&self, silence: Silence) -> io::Result<()> {
        if let Silence::OpenedBy(pid) = silence {
            let copy = open(libc::SYS_pidfd_open, pid.cast_signed(), 0)
                .and_then(|process| open(libc::SYS_pidfd_getfd, process.as_raw_fd(), 0));
            copy.ok_or_else(io::Error::last_os_error)?;
        }
        self.state.lock().silence = silence;
        Ok(())
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // Without delays, every thread soon finds its socket shut down. A peer may have closed it already.
        let mut state = self.state.lock();
        for sockets in state.connections.iter().filter_map(Weak::upgrade) {
            sockets.iter().for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        }
        *state = State { is_closed: true, ..State::default() };
        let _ = SockRef::from(&*self.listener).shutdown(Shutdown::Both);
    }
}

/// Serves one connection, until both directions have ended.
fn serve(near: TcpStream, back: u16, state: &Mutex<State>) -> io::Result<()> {
    let (accepted_at, addresses) = (Instant::now(), (near.peer_addr()?, near.local_addr()?));
    while accepted_at.elapsed() < state.lock().connect_delay {
        thread::sleep(delay_line::RECHECK);
    }
    let sockets = Arc::new([near, TcpStream::connect(("127.0.0.1", back))?]);
    sockets.iter().try_for_each(|socket| socket.set_nodelay(true))?;
    {
        let mut state = state.lock();
        if state.is_closed {
            return Ok(());
        }
        state.connections.retain(|connection| connection.strong_count() > 0);
        state.connections.push(Arc::downgrade(&sockets));
    }
    // Finding the connection's process is slow, so each direction does it once per silence.
    let (mut known, mut is_silent) = (Silence::None, false);
    let delay = move || {
        let State { latency, silence, .. } = *state.lock();
        if std::mem::replace(&mut known, silence) != silence {
            is_silent = match silence {
                Silence::None => false,
                Silence::All => true,
                Silence::OpenedBy(pid) => has_connection(pid, addresses),
            };
        }
        if is_silent { Duration::MAX } else { latency }
    };
    let [near, far] = &*sockets;
    // If one direction fails, the other still delivers what is in flight.
    thread::scope(|scope| {
        scope.spawn(move || forward(far, near, delay));
        forward(near, far, delay)
    })
}

/// Forwards one direction, and then its end, as an empty chunk. A reset counts as the end.
fn forward(mut from: &TcpStream, mut to: &TcpStream, delay: impl FnMut() -> Duration) -> io::Result<()> {
    let (source, mut buffer, mut has_ended) = (TcpStream::as_fd(from), vec![0; CHUNK_BYTES_MAX], false);
    let read = || {
        let count = from.read(&mut buffer).unwrap_or(0);
        Ok((!std::mem::replace(&mut has_ended, count == 0)).then(|| buffer[..count].to_vec()))
    };
    let deliver =
        |chunk: Vec<u8>| if chunk.is_empty() { to.shutdown(Shutdown::Write) } else { to.write_all(&chunk) };
    delay_line::run(source, delay, read, deliver)
}

/// Whether a process has a socket with this local and remote address. `/proc/net/tcp` would take long enough
/// to stall the proxy.
fn has_connection(pid: u32, (local, remote): (SocketAddr, SocketAddr)) -> bool {
    let Some(process) = open(libc::SYS_pidfd_open, pid.cast_signed(), 0) else { return false };
    let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let is_socket = |file: &fs::DirEntry| {
        fs::read_link(file.path()).is_ok_and(|target| target.to_string_lossy().starts_with("socket:"))
    };
    let numbers = files.filter(is_socket).filter_map(|file| file.file_name().to_str()?.parse().ok());
    let copies = numbers.filter_map(|number| open(libc::SYS_pidfd_getfd, process.as_raw_fd(), number));
    copies
        .map(TcpStream::from)
        .any(|socket| socket.local_addr().ok() == Some(local) && socket.peer_addr().ok() == Some(remote))
}

/// Calls `pidfd_open` or `pidfd_getfd`, without flags.
fn open(call: libc::c_long, first: i32, second: i32) -> Option<OwnedFd> {
    // SAFETY: both system calls take only numbers.
    let result = unsafe { libc::syscall(call, first, second, 0) };
    // SAFETY: a result that is not negative is a new descriptor, which nothing else owns.
    i32::try_from(result).ok().filter(|fd| *fd >= 0).map(|fd| unsafe { OwnedFd::from_raw_fd(fd) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A proxy, and both ends of a connection through it.
    fn connected() -> (Proxy, TcpStream, TcpStream) {
        let back = ports::listen(0).unwrap();
        let proxy = Proxy::to(back.local_addr().unwrap().port());
        let client = TcpStream::connect(proxy.address()).unwrap();
        (proxy, client, back.accept().unwrap().0)
    }

    #[test]
    fn an_echo_arrives_intact_and_no_sooner_than_a_round_trip() {
        let ((proxy, mut client, mut server), round_trip) = (connected(), Duration::from_millis(40));
        proxy.set_latency(round_trip / 2);
        let (sent, began) = (Vec::from_iter((0..=250).cycle().take(3 * CHUNK_BYTES_MAX)), Instant::now());
        let (mut received, mut echoed) = (Vec::new(), Vec::new());
        client.write_all(&sent).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        server.read_to_end(&mut received).unwrap();
        server.write_all(&received).unwrap();
        drop(server);
        client.read_to_end(&mut echoed).unwrap();
        assert!(echoed == sent && began.elapsed() >= round_trip);
    }

    #[test]
    fn a_silence_holds_bytes_until_it_ends_and_a_drop_discards_them() {
        let (proxy, mut client, mut server) = connected();
        for silence in [Silence::All, Silence::OpenedBy(std::process::id())] {
            proxy.set_silence(silence).unwrap();
            client.write_all(b"x").unwrap();
            server.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
            assert_eq!(server.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock, "{silence:?}");
            proxy.set_silence(Silence::None).unwrap();
            server.set_read_timeout(None).unwrap();
            server.read_exact(&mut [0]).unwrap();
        }
        proxy.set_silence(Silence::All).unwrap();
        client.write_all(b"x").unwrap();
        let address = proxy.address();
        drop(proxy);
        assert!(server.read_exact(&mut [0]).is_err() && TcpStream::connect(address).is_err());
    }
}
