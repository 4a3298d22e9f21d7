//! Implements `--memory-mlock`, which locks the process's memory so that it is never swapped out.

/// Locks each page in memory when it is first touched. Logs a warning on failure.
pub(crate) fn lock_memory() {
    match platform::lock_memory() {
        Ok(()) => tracing::info!("locked process memory"),
        Err(error) => tracing::warn!(
            %error,
            "--memory-mlock has no effect: it needs CAP_IPC_LOCK or an unlimited RLIMIT_MEMLOCK (systemd: LimitMEMLOCK=infinity)"
        ),
    }
}
