//! Notifies systemd (sd_notify): one datagram to the socket that `NOTIFY_SOCKET` names.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use crate::errors::ServeError;
use crate::runtime::thread;

/// How often the start timeout is extended with the service manager.
const START_INTERVAL: Duration = Duration::from_secs(5);

/// Notifies the service manager that the server is ready.
pub(crate) fn ready() {
    tell("READY=1");
}

/// Runs `start`, and meanwhile keeps extending the service manager's start timeout by a minute. A member may
/// wait for its peers, or copy their data, for hours.
///
/// # Errors
/// Those of `start`; [`ServeError::Thread`].
pub(crate) fn while_starting<T>(start: impl FnOnce() -> Result<T, ServeError>) -> Result<T, ServeError> {
    let (running, ended) = crossbeam_channel::bounded::<()>(0);
    let extender = thread::start("keelson-notify", move || {
        while ended.recv_timeout(START_INTERVAL).is_err_and(|error| error.is_timeout()) {
            tell("EXTEND_TIMEOUT_USEC=60000000");
        }
    })?;
    let started = start();
    drop(running);
    extender.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    started
}

/// Sends `state` to the service manager, if there is one.
fn tell(state: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(&path, state) {
        tracing::warn!(%error, state, "failed to notify systemd");
    }
}

fn send(path: &OsStr, state: &str) -> io::Result<()> {
    let address = match path.as_bytes().strip_prefix(b"@") {
        Some(name) => platform::abstract_socket(name)?,
        None => SocketAddr::from_pathname(path)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_arrives_at_either_kind_of_socket() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("notify");
        let by_path = UnixDatagram::bind(&path).expect("a socket");
        let name = format!("keelson-test-{}", std::process::id());
        let address = platform::abstract_socket(name.as_bytes()).expect("a name");
        let by_name = UnixDatagram::bind_addr(&address).expect("a socket");
        for (socket, address, why) in [
            (by_path, path.into_os_string(), "a path"),
            (by_name, format!("@{name}").into(), "an abstract name"),
        ] {
            send(&address, "READY=1").expect("somebody listens");
            let mut text = [0; 32];
            let len = socket.recv(&mut text).expect("a datagram");
            assert_eq!(&text[..len], b"READY=1", "{why}");
        }
        assert!(send(OsStr::new("/nowhere/to/be/found"), "READY=1").is_err(), "nobody listens");
    }
}
