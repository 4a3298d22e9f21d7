//! Overrides libc's clock and randomness functions. They return simulated values while a world runs, and call
//! the kernel otherwise.
//!
//! Some libraries call them directly: tokio and std to seed hash maps and random choices, hyper for the
//! `Date` header, and metrics to measure durations. ring, which draws the auth tokens, goes through `syscall`.
//! The binary defines these symbols itself, so the linker prefers them to libc's.

use std::ffi::{c_int, c_long, c_uint, c_void};
use std::sync::atomic::{AtomicPtr, Ordering};

use simtest::world::system;

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Replaces the C library's `clock_gettime`.
///
/// # Safety
/// `time` must be valid for a write, as for the function replaced.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    if !system::is_running() {
        // SAFETY: the system call has the same contract as this function.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, c_long::from(clock), time) } as c_int;
    }
    let nanos = match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => system::wall_nanos(),
        _ => i64::try_from(system::monotonic_nanos()).unwrap_or(i64::MAX),
    };
    let shown = libc::timespec { tv_sec: nanos / NANOS_PER_SECOND, tv_nsec: nanos % NANOS_PER_SECOND };
    // SAFETY: the caller guarantees that `time` is valid for a write.
    unsafe { time.write(shown) };
    0
}

/// Replaces the C library's `getrandom`.
///
/// # Safety
/// `buffer` must be valid for writes of `len` bytes, as for the function replaced.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn getrandom(buffer: *mut c_void, len: usize, flags: c_uint) -> isize {
    if !system::is_running() {
        // SAFETY: the system call has the same contract as this function.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, len, flags) } as isize;
    }
    let mut at = buffer.cast::<u8>();
    let mut left = len;
    while left > 0 {
        let (bytes, part) = (system::random().to_le_bytes(), left.min(8));
        // SAFETY: `part <= left`, so the write stays within the caller's buffer of `len` bytes.
        at = unsafe {
            at.copy_from_nonoverlapping(bytes.as_ptr(), part);
            at.add(part)
        };
        left -= part;
    }
    isize::try_from(len).unwrap_or(isize::MAX)
}

/// Replaces the C library's `syscall`, to intercept requests for random bytes. The original is variadic, but
/// Linux's calling conventions pass integers alike to both kinds of function.
///
/// # Safety
/// The arguments must be valid for the system call `number`.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn syscall(
    number: c_long,
    first: *mut c_void,
    second: usize,
    third: usize,
    fourth: usize,
    fifth: usize,
    sixth: usize,
) -> c_long {
    // Not a `OnceLock`, which waits through this function.
    static ORIGINAL: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
    if number == libc::SYS_getrandom && system::is_running() {
        // SAFETY: the first two arguments of this system call are a buffer and its length.
        return unsafe { getrandom(first, second, 0) } as c_long;
    }
    let mut original = ORIGINAL.load(Ordering::Relaxed);
    if original.is_null() {
        // SAFETY: the name is a C string.
        original = unsafe { libc::dlsym(libc::RTLD_NEXT, c"syscall".as_ptr()) };
        assert!(!original.is_null(), "simtest must be linked dynamically");
        ORIGINAL.store(original, Ordering::Relaxed);
    }
    // SAFETY: this is the type of the C library's `syscall`, whose contract the caller upholds.
    unsafe {
        let original: unsafe extern "C" fn(c_long, ...) -> c_long = std::mem::transmute(original);
        original(number, first, second, third, fourth, fifth, sixth)
    }
}
