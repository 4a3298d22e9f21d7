//! Delays items from a file descriptor by the same time each, so delays overlap, as on a long wire. It blocks
//! its thread: tokio's timers count whole milliseconds.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::time::{Duration, Instant};

/// While this many items wait, no more are read.
const WAITING_MAX: usize = 4096;
/// A change of the delay reaches the items that wait within this time.
pub(crate) const RECHECK: Duration = Duration::from_millis(5);

/// Calls `read` whenever `source` is readable, and `deliver` with each item `delay` later. Ends once `read`
/// has returned `None` or `source` has hung up, and all items are delivered. A `read` that fails with
/// [`io::ErrorKind::Interrupted`] is skipped. A delay of [`Duration::MAX`] also stops the reading, after one item.
///
/// # Errors
/// The first of `read`, `deliver` or the wait.
pub(crate) fn run<T>(
    source: BorrowedFd<'_>,
    mut delay: impl FnMut() -> Duration,
    mut read: impl FnMut() -> io::Result<Option<T>>,
    mut deliver: impl FnMut(T) -> io::Result<()>,
) -> io::Result<()> {
    let (mut waiting, mut is_open) = (VecDeque::<(Instant, T)>::new(), true);
    while is_open || !waiting.is_empty() {
        let timeout =
            waiting.front().map(|(read_at, _)| delay().saturating_sub(read_at.elapsed()).min(RECHECK));
        let has_room = waiting.len() < if delay() == Duration::MAX { 1 } else { WAITING_MAX };
        let events = poll((is_open && has_room).then_some(source), timeout)?;
        if events & libc::POLLIN != 0 {
            match read() {
                Ok(Some(item)) => waiting.push_back((Instant::now(), item)),
                Ok(None) => is_open = false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        } else if events & libc::POLLHUP != 0 {
            is_open = false;
        }
        while let Some((_, item)) = waiting.pop_front_if(|(read_at, _)| read_at.elapsed() >= delay()) {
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
