//! Reads and raises the process's file descriptor limit, and counts its open descriptors.

use std::io;

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const DIRECTORY: &str = "/proc/self/fd";

/// The process's descriptor limit, and the number in use.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    pub(super) limit: usize,
    /// The number of open descriptors; `None` without `/proc`.
    pub(super) open: Option<usize>,
}

/// Raises the soft limit on open files to the hard limit. The soft limit usually defaults to 1024, for the
/// sake of old programs; Go programs, including etcd, raise it too.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let most = Rlimit { current: limit.maximum, ..limit };
    if let Err(error) = setrlimit(Resource::Nofile, most) {
        tracing::warn!(%error, limit = limit.current, "failed to raise the open file limit");
    }
    if let Err(error) = count() {
        tracing::warn!(%error, "cannot count open files without /proc; reserving half of the limit for storage");
    }
}

pub(super) fn usage() -> Usage {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(i32::MAX as u64) as usize;
    let open = match count() {
        Ok(open) => Some(open),
        Err(error) => (Errno::from_io_error(&error) == Some(Errno::MFILE)).then_some(limit),
    };
    Usage { limit, open }
}

fn count() -> io::Result<usize> {
    // Since Linux 6.2 the directory's size is the number of its entries.
    match std::fs::metadata(DIRECTORY)?.len() {
        0 => Ok(std::fs::read_dir(DIRECTORY)?.count()),
        open => Ok(open as usize),
    }
}
