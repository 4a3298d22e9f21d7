//! A disk whose `fsync` and `fdatasync` calls are slow.
//!
//! Go makes system calls without libc, so a preloaded library would miss etcd's. Instead the child installs a
//! seccomp filter that suspends the two calls and notifies this process, which lets each continue after the
//! delay (`seccomp_unotify(2)`). Concurrent syncs wait concurrently, as on a network disk. No other call is
//! stopped, and no privilege is needed.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags,
};

use crate::delay_line;

/// One delay for all processes that it is applied to. Dropping it ends the delay.
pub struct SlowSyncs {
    delay: Arc<Mutex<Duration>>,
}

impl SlowSyncs {
    /// Fails if the kernel rejects the filter.
    pub fn check_kernel() -> io::Result<()> {
        // A filter cannot be removed, so it is installed in a thread that ends here.
        thread::spawn(install_filter).join().expect("no panic").map(drop).map_err(|error| {
            let need = "this needs Linux 5.19 or later, with seccomp notifications allowed";
            io::Error::other(format!("cannot delay syncs: {error}; {need}"))
        })
    }

    /// Adds `delay` to every sync. Panics if [`SlowSyncs::check_kernel`] fails.
    pub fn new(delay: Duration) -> SlowSyncs {
        SlowSyncs::check_kernel().unwrap_or_else(|error| panic!("{error}"));
        SlowSyncs { delay: Arc::new(Mutex::new(delay)) }
    }

    /// Puts every process that `command` starts on this disk.
    pub fn apply<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        let ((parent, child), delay) = (UnixStream::pair().expect("two sockets"), Arc::clone(&self.delay));
        // The thread ends once `command` is dropped.
        thread::spawn(move || {
            while let Some(listener) = receive_descriptor(&parent) {
                let delay = Arc::clone(&delay);
                thread::spawn(move || serve(&listener, &delay));
            }
        });
        // SAFETY: the closure only makes system calls. It neither allocates nor locks.
        unsafe { command.pre_exec(move || send_descriptor(&child, &install_filter()?)) }
    }

    /// Sets the delay, including for syncs in progress.
    pub fn set_delay(&self, delay: Duration) {
        *self.delay.lock() = delay;
    }
}

impl Drop for SlowSyncs {
    fn drop(&mut self) {
        self.set_delay(Duration::ZERO);
    }
}

/// Ends with the last process that has the filter. If it fails, so do those processes' syncs.
fn serve(listener: &OwnedFd, delay: &Mutex<Duration>) {
    let (read, deliver) = (|| receive(listener).map(Some), |id| resume(listener, id));
    if let Err(error) = delay_line::run(listener.as_fd(), || *delay.lock(), read, deliver) {
        eprintln!("cannot delay syncs: {error}");
    }
}

fn send_descriptor(socket: &UnixStream, descriptor: &OwnedFd) -> io::Result<()> {
    let descriptors = [descriptor.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    rustix::net::sendmsg(socket, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

/// `None` once the other end is closed.
fn receive_descriptor(socket: &UnixStream) -> Option<OwnedFd> {
    let (mut byte, mut space) = ([0], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))]);
    let (mut data, mut control) = ([IoSliceMut::new(&mut byte)], RecvAncillaryBuffer::new(&mut space));
    let receive = || rustix::net::recvmsg(socket, &mut data, &mut control, RecvFlags::CMSG_CLOEXEC);
    rustix::io::retry_on_intr(receive).expect("an open socket");
    let Some(RecvAncillaryMessage::ScmRights(mut descriptors)) = control.drain().next() else { return None };
    descriptors.next()
}

/// Installs the filter for this thread and its future children; returns the descriptor of its notifications.
/// Neither allocates nor locks.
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
    use std::time::Instant;

    use super::*;

    #[test]
    fn both_kinds_of_sync_succeed_no_sooner_than_the_delay() {
        let (file, delay) = (tempfile::NamedTempFile::new().unwrap(), Duration::from_millis(50));
        let syncs = SlowSyncs::new(delay);
        for flag in ["--", "--data"] {
            let began = Instant::now();
            let status = syncs.apply(Command::new("sync").arg(flag).arg(file.path())).status().unwrap();
            assert!(status.success() && began.elapsed() >= delay, "sync {flag}");
        }
    }
}
