//! The Linux implementations of the crate's calls. Errors are returned as the kernel reports them.

use std::ffi::{c_int, c_ulong};
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::SocketAddr;

use rustix::process::{Resource, Rlimit, getrlimit, setpriority_process, setrlimit};

/// The signal for a power failure, if the system has one.
pub const POWER_SIGNAL: Option<c_int> = Some(libc::SIGPWR);

/// Sets the time slice of the calling thread. Linux before 6.12 ignores it.
pub fn set_thread_slice(nanos: u64) -> io::Result<()> {
    const SIZE: u32 = size_of::<libc::sched_attr>() as u32;
    // SAFETY: the struct has only integer fields, for which zero is valid.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes at most `SIZE` bytes, and 0 is the calling thread.
    if unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, SIZE, 0) } != 0 {
        return Err(io::Error::last_os_error());
    }
    attributes.size = SIZE;
    attributes.sched_runtime = nanos;
    // SAFETY: the kernel reads `size` bytes, which is the struct's size.
    if unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Sets the nice value of the calling thread.
pub fn set_thread_nice(nice: i32) -> io::Result<()> {
    Ok(setpriority_process(None, nice)?)
}

/// Locks every page from its first use on. Fails if RLIMIT_MEMLOCK applies: the first allocation beyond it
/// would abort the process.
pub fn lock_memory() -> io::Result<()> {
    let limit = getrlimit(Resource::Memlock);
    // With a limit of zero, mlockall succeeds only with CAP_IPC_LOCK, which lifts the limit.
    setrlimit(Resource::Memlock, Rlimit { current: limit.maximum.map(|_| 0), ..limit })?;
    // SAFETY: it takes no pointer and changes the content of no memory.
    if unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    setrlimit(Resource::Memlock, limit)?;
    Err(error)
}

/// Disables transparent huge pages for this process, even if the host's setting is `always`.
pub fn disable_huge_pages() -> io::Result<()> {
    let (disable, unused): (c_ulong, c_ulong) = (1, 0);
    // SAFETY: it takes no pointer and changes the content of no memory.
    if unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, disable, unused, unused, unused) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// The address of a Unix socket in the abstract namespace.
pub fn abstract_socket(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}
