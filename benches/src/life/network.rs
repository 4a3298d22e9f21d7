//! The members' addresses, and a proxy in front of each peer port that can silence one member's links.
//!
//! A silent connection stays open and delivers nothing until the silence ends, as when packets are dropped.
//! Member `n` of a life has three consecutive ports: for clients, the proxy's, which it advertises to its
//! peers, and the one behind that.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::{fs, io};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::{Result, setup_failed};
use crate::client::Endpoint;

/// Members are numbered from 1 to this: two sets of three, each with a standby.
pub(super) const MEMBERS_MAX: u16 = 8;

/// The member that is cut off.
#[derive(Clone, Copy)]
struct Silence {
    member: u16,
    pid: u32,
}

pub(super) struct Network {
    first_port: u16,
    has_tls: bool,
    silence: watch::Sender<Option<Silence>>,
}

impl Network {
    pub(super) async fn start(first_port: u16, has_tls: bool) -> Result<Network> {
        let network = Network { first_port, has_tls, silence: watch::Sender::new(None) };
        for member in 1..=MEMBERS_MAX {
            let (front, back) = (network.port(member, 1), network.port(member, 2));
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, front)).await;
            let listener = listener.map_err(|error| setup_failed(format!("port {front}"), error))?;
            let silence = network.silence.subscribe();
            tokio::task::spawn_local(async move {
                while let Ok((near, _)) = listener.accept().await {
                    tokio::task::spawn_local(forward(near, member, back, silence.clone()));
                }
            });
        }
        Ok(network)
    }

    pub(super) fn endpoint(&self, member: u16) -> Endpoint {
        Endpoint::new(vec![format!("127.0.0.1:{}", self.port(member, 0))], self.has_tls)
    }

    pub(super) fn peer_url(&self, member: u16) -> String {
        self.url(member, 1)
    }

    pub(super) fn listen_peer_url(&self, member: u16) -> String {
        self.url(member, 2)
    }

    /// Silences the connections to `member`, and those that its process has opened.
    pub(super) fn silence(&self, member: u16, pid: u32) -> Result {
        let copy = open(libc::SYS_pidfd_open, pid.cast_signed(), 0)
            .and_then(|process| open(libc::SYS_pidfd_getfd, process.as_raw_fd(), 0));
        copy.ok_or_else(|| setup_failed("pidfd_getfd", io::Error::last_os_error()))?;
        self.silence.send_replace(Some(Silence { member, pid }));
        Ok(())
    }

    pub(super) fn heal(&self) {
        self.silence.send_replace(None);
    }

    fn url(&self, member: u16, offset: u16) -> String {
        format!("{}://127.0.0.1:{}", if self.has_tls { "https" } else { "http" }, self.port(member, offset))
    }

    fn port(&self, member: u16, offset: u16) -> u16 {
        self.first_port + 3 * (member - 1) + offset
    }
}

/// Serves one connection to `member`, which listens at `port`. An error closes both ends.
async fn forward(
    mut near: TcpStream,
    member: u16,
    port: u16,
    silence: watch::Receiver<Option<Silence>>,
) -> io::Result<()> {
    let mut far = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let addresses = (near.peer_addr()?, near.local_addr()?);
    let is_silent = |silence: Silence| silence.member == member || has_connection(silence.pid, addresses);
    let ((from_near, to_near), (from_far, to_far)) = (near.split(), far.split());
    tokio::try_join!(
        copy(from_near, to_far, silence.clone(), &is_silent),
        copy(from_far, to_near, silence, &is_silent)
    )
    .map(drop)
}

async fn copy(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    mut silence: watch::Receiver<Option<Silence>>,
    is_silent: &impl Fn(Silence) -> bool,
) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    silence.mark_changed();
    loop {
        let count = from.read(&mut buffer).await?;
        if silence.has_changed().map_err(io::Error::other)? {
            silence.wait_for(|silence| !silence.is_some_and(is_silent)).await.map_err(io::Error::other)?;
        }
        if count == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..count]).await?;
    }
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
        .map(std::net::TcpStream::from)
        .any(|socket| socket.local_addr().ok() == Some(local) && socket.peer_addr().ok() == Some(remote))
}

/// Calls `pidfd_open` or `pidfd_getfd`, without flags.
fn open(call: libc::c_long, first: i32, second: i32) -> Option<OwnedFd> {
    // SAFETY: both system calls take only numbers.
    let result = unsafe { libc::syscall(call, first, second, 0) };
    // SAFETY: a result that is not negative is a new descriptor, which nothing else owns.
    i32::try_from(result).ok().filter(|fd| *fd >= 0).map(|fd| unsafe { OwnedFd::from_raw_fd(fd) })
}
