//! Implements the crate's calls for Unix systems other than Linux. Calls that only tune performance, such as
//! setting a thread's priority, do nothing. Calls for a feature that the user requested, such as locking
//! memory, return an error.

use std::ffi::c_int;
use std::io;
use std::os::unix::net::SocketAddr;

/// The signal for a power failure, if the system has one.
pub const POWER_SIGNAL: Option<c_int> = None;

/// Does nothing: outside Linux, the thread keeps its default time slice.
pub fn set_thread_slice(_nanos: u64) -> io::Result<()> {
    Ok(())
}

/// Does nothing: outside Linux, `setpriority` would change the priority of the whole process.
pub fn set_thread_nice(_nice: i32) -> io::Result<()> {
    Ok(())
}

/// Fails: only Linux can lock pages at their first use.
pub fn lock_memory() -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "locking memory requires Linux"))
}

/// Does nothing: only Linux has transparent huge pages to disable.
pub fn disable_huge_pages() -> io::Result<()> {
    Ok(())
}

/// Fails: only Linux has the abstract namespace.
pub fn abstract_socket(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "abstract sockets require Linux; use a path"))
}
