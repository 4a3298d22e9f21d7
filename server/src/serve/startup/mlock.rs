//! `--memory-mlock`: keeping the memory of the process out of swap.
//!
//! INVARIANT: memory is locked only if no limit applies. Under a finite RLIMIT_MEMLOCK, the first allocation beyond it would
//! abort a member that is serving.

use std::io;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Locks every page from its first use on, or warns that it cannot.
pub(crate) fn lock_memory() {
    match lock() {
        Ok(()) => tracing::info!("locked process memory"),
        Err(error) => tracing::warn!(
            %error,
            "--memory-mlock has no effect: it needs CAP_IPC_LOCK or an unlimited RLIMIT_MEMLOCK (systemd: LimitMEMLOCK=infinity)"
        ),
    }
}

fn lock() -> io::Result<()> {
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
