//! Delays items from a file descriptor by a fixed time each. It blocks its thread: tokio's timers count whole
//! milliseconds.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::time::{Duration, Instant};

use crate::clock;

/// While this many items wait, no more are read.
const WAITING_MAX: usize = 1024;

/// Calls `read` whenever `source` is readable, and `deliver` with each item `delay` later. Ends once `read`
/// has returned `None` or `source` has hung up, and all items are delivered. A `read` that fails with
/// [`io::ErrorKind::Interrupted`] is skipped.
///
/// # Errors
/// The first of `read`, `deliver` or the wait.
pub(super) fn run<T>(
    source: BorrowedFd<'_>,
    delay: impl Fn() -> Duration,
    mut read: impl FnMut() -> io::Result<Option<T>>,
    mut deliver: impl FnMut(T) -> io::Result<()>,
) -> io::Result<()> {
    let (mut waiting, mut is_open) = (VecDeque::<(Instant, T)>::new(), true);
    while is_open || !waiting.is_empty() {
        let timeout = waiting.front().map(|(at, _)| at.saturating_duration_since(clock::now()));
        let events = poll((is_open && waiting.len() < WAITING_MAX).then_some(source), timeout)?;
        if events & libc::POLLIN != 0 {
            match read() {
                Ok(Some(item)) => waiting.push_back((clock::now() + delay(), item)),
                Ok(None) => is_open = false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        } else if events & libc::POLLHUP != 0 {
            is_open = false;
        }
        while let Some((_, item)) = waiting.pop_front_if(|(at, _)| *at <= clock::now()) {
            deliver(item)?;
        }
    }
    Ok(())
}

/// The events of `source`; none after the timeout or a signal.
fn poll(source: Option<BorrowedFd<'_>>, timeout: Option<Duration>) -> io::Result<libc::c_short> {
    let mut polled =
        libc::pollfd { fd: source.map_or(-1, |fd| fd.as_raw_fd()), events: libc::POLLIN, revents: 0 };
    let timeout = timeout
        .map(|time| libc::timespec { tv_sec: time.as_secs() as _, tv_nsec: time.subsec_nanos().into() });
    let timeout = timeout.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
    // SAFETY: `polled` is one entry, and `timeout` is null or points to a local variable.
    if unsafe { libc::ppoll(&raw mut polled, 1, timeout, std::ptr::null()) } >= 0 {
        return Ok(polled.revents);
    }
    let error = io::Error::last_os_error();
    if error.kind() == io::ErrorKind::Interrupted { Ok(0) } else { Err(error) }
}
