//! Installs the process's signal handlers.

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::errors::ServeError;
use crate::runtime::shard_threads;
use crate::util::flag::FlagPole;
use crate::util::task::spawn;

/// Ignores, for the life of the process, the signals that log rotation and certificate renewal scripts send,
/// and the others that a Go program survives.
pub(in crate::serve) fn ignore_signals() -> Result<(), ServeError> {
    let signals = [
        libc::SIGHUP,
        libc::SIGUSR1,
        libc::SIGUSR2,
        libc::SIGALRM,
        libc::SIGVTALRM,
        libc::SIGXCPU,
        libc::SIGXFSZ,
        libc::SIGIO,
    ];
    let runtime = shard_threads::runtime()?;
    let _entered = runtime.enter();
    // tokio never removes a handler.
    for ignored in signals.into_iter().chain(platform::POWER_SIGNAL) {
        drop(listen(SignalKind::from_raw(ignored))?);
    }
    Ok(())
}

/// Raises `stop` on SIGTERM or SIGINT.
pub(in crate::serve) fn stop_on_signals(stop: FlagPole) -> Result<(), ServeError> {
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    spawn(async move {
        let name = tokio::select! {
            _ = terminate.recv() => "terminated",
            _ = interrupt.recv() => "interrupt",
        };
        tracing::info!(signal = name, "received signal; shutting down");
        stop.set(true);
    });
    Ok(())
}

fn listen(kind: SignalKind) -> Result<Signal, ServeError> {
    signal(kind).map_err(|source| ServeError::Thread { what: "signals".to_owned(), source })
}
