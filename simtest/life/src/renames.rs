//! Stops a child process at each rename in a directory, so that it can be killed between two of them.
//!
//! Renames follow each other within microseconds, which polling misses. So an inotify descriptor is set to
//! send SIGSTOP to the child, which the kernel does before the child's rename returns.

#![allow(clippy::disallowed_methods, reason = "the files of real programs")]

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::FromRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// The `fcntl` command that chooses the signal for `O_ASYNC`. The `libc` crate lacks it.
const F_SETSIG: libc::c_int = 10;

/// Which renames stop the child.
#[derive(Debug, Clone, Copy)]
pub(super) enum Direction {
    Into,
    OutOf,
}

/// Stops the child until it is dropped. The child continues at SIGCONT.
pub(super) struct RenameTrap(File);

impl RenameTrap {
    pub(super) fn set(directory: &Path, direction: Direction, child: u32) -> io::Result<RenameTrap> {
        let check =
            |result: libc::c_int| if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) };
        // SAFETY: the call takes only flags.
        let fd = check(unsafe { libc::inotify_init1(libc::IN_CLOEXEC) })?;
        // SAFETY: the descriptor is new, and nothing else owns it.
        let trap = RenameTrap(unsafe { File::from_raw_fd(fd) });
        for (command, value) in [
            (libc::F_SETFL, libc::O_ASYNC | libc::O_NONBLOCK),
            (libc::F_SETOWN, child.cast_signed()),
            (F_SETSIG, libc::SIGSTOP),
        ] {
            // SAFETY: each of these commands takes a number.
            check(unsafe { libc::fcntl(fd, command, value) })?;
        }
        let path = CString::new(directory.as_os_str().as_bytes())?;
        let mask = match direction {
            Direction::Into => libc::IN_MOVED_TO,
            Direction::OutOf => libc::IN_MOVED_FROM,
        };
        // SAFETY: `path` ends with a null byte, and outlives the call.
        check(unsafe { libc::inotify_add_watch(fd, path.as_ptr(), mask) })?;
        Ok(trap)
    }

    /// Whether there was a rename since the last call.
    pub(super) fn has_sprung(&mut self) -> bool {
        self.0.read(&mut [0; 4096]).is_ok_and(|bytes| bytes > 0)
    }
}
