//! Delays the `fsync` and `fdatasync` calls of a child process.
//!
//! Go makes system calls without libc, so a preloaded library would miss etcd's. Instead the child inherits a
//! seccomp filter that suspends the two calls and notifies this process, which lets each continue after the
//! delay (`seccomp_unotify(2)`). Concurrent syncs wait concurrently, as on a network disk. No other call is
//! stopped, and no privilege is needed.

#![allow(clippy::disallowed_methods, reason = "a load tool runs in real time")]

use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::thread;
use std::time::Duration;

use super::delay_line;
use crate::client::Failure;

/// Calls `start`. Every sync of the processes that it starts takes `delay` longer.
///
/// # Errors
/// That of `start`; [`Failure::Usage`] if the kernel rejects the filter.
pub(crate) fn delayed<T: Send>(
    delay: Duration,
    start: impl FnOnce() -> Result<T, Failure> + Send,
) -> Result<T, Failure> {
    if delay.is_zero() {
        return start();
    }
    // A filter cannot be removed, so it is installed in a thread that ends here.
    let filtered =
        thread::scope(|scope| scope.spawn(|| install_filter().map(|listener| (listener, start()))).join());
    let (listener, started) = filtered.unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map_err(|error| {
        Failure::Usage(format!("cannot delay syncs: {error}; this needs Linux 5.19 or later, with seccomp notifications allowed"))
    })?;
    // The thread ends with the last process that has the filter. If the thread fails, so do those processes'
    // syncs.
    thread::Builder::new().name("syncs".to_owned()).spawn(move || {
        let read = || receive(&listener).map(Some);
        if let Err(error) = delay_line::run(listener.as_fd(), || delay, read, |id| resume(&listener, id)) {
            eprintln!("  delaying syncs has failed: {error}");
        }
    })?;
    started
}

/// Installs the filter for this thread and its future children; returns the descriptor of its notifications.
fn install_filter() -> io::Result<OwnedFd> {
    let op = |code: u32, k, jt| libc::sock_filter { code: code as u16, jt, jf: 0, k };
    let mut filter = [
        // The number of the call is at offset 0.
        op(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        op(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_fsync as u32, 2),
        op(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_fdatasync as u32, 1),
        op(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
        op(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0),
    ];
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    // Without the second flag, each of Go's preemption signals would restart the delay.
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    // SAFETY: the call takes no pointer.
    checked(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_usize, 0_usize, 0_usize, 0_usize) })?;
    // SAFETY: `program` and `filter` outlive the call, which copies them.
    let fd = checked(unsafe {
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program)
    } as RawFd)?;
    // SAFETY: the descriptor is new, and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// The ID of the next suspended call.
fn receive(listener: &OwnedFd) -> io::Result<u64> {
    let data = libc::seccomp_data { nr: 0, arch: 0, instruction_pointer: 0, args: [0; 6] };
    let mut call = libc::seccomp_notif { id: 0, pid: 0, flags: 0, data };
    // SAFETY: the request writes one `seccomp_notif`.
    match checked(unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) })
    {
        // A signal has interrupted the caller.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(io::ErrorKind::Interrupted.into()),
        result => result.map(|_| call.id),
    }
}

fn resume(listener: &OwnedFd, id: u64) -> io::Result<()> {
    let response = libc::seccomp_notif_resp {
        id,
        val: 0,
        error: 0,
        flags: libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32,
    };
    // SAFETY: the request reads one `seccomp_notif_resp`.
    match checked(unsafe {
        libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw const response)
    }) {
        // The caller has been killed.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map(drop),
    }
}

fn checked(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::clock;

    #[test]
    #[ignore = "needs Linux 5.19 and seccomp notifications: scripts/tests/run hosts/delayed-syncs"]
    fn both_kinds_of_sync_succeed_no_sooner_than_the_delay() {
        let (file, delay) = (tempfile::NamedTempFile::new().unwrap(), Duration::from_millis(50));
        for flag in ["--", "--data"] {
            let began = clock::now();
            let mut child =
                delayed(delay, || Ok(Command::new("sync").arg(flag).arg(file.path()).spawn()?)).unwrap();
            assert!(child.wait().unwrap().success() && clock::now() - began >= delay, "sync {flag}");
        }
    }
}
