//! Implements `--memory-mlock`, which locks the process's memory so that it is never swapped out.

/// Locks every page from its first use on, or warns that it cannot.
pub(crate) fn lock_memory() {
    match platform::lock_memory() {
        Ok(()) => tracing::info!("locked process memory"),
        Err(error) => tracing::warn!(
            %error,
            "--memory-mlock has no effect: it needs CAP_IPC_LOCK or an unlimited RLIMIT_MEMLOCK (systemd: LimitMEMLOCK=infinity)"
        ),
    }
}
