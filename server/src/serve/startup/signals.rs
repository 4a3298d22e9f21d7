//! Installs the process's signal handlers.

use tokio::signal::unix::{SignalKind, signal};

use crate::errors::ServeError;
use crate::util::flag::FlagPole;
use crate::util::task::spawn;

/// Raises `stop` on SIGTERM or SIGINT.
pub(in crate::serve) fn stop_on_signals(stop: FlagPole) -> Result<(), ServeError> {
    let listen =
        |kind| signal(kind).map_err(|source| ServeError::Thread { what: "signals".to_owned(), source });
    // A Go program survives these, and log rotation scripts send the first two. tokio never removes a
    // handler.
    let signals = [
        libc::SIGUSR1,
        libc::SIGUSR2,
        libc::SIGALRM,
        libc::SIGVTALRM,
        libc::SIGXCPU,
        libc::SIGXFSZ,
        libc::SIGIO,
    ];
    for ignored in signals.into_iter().chain(platform::POWER_SIGNAL) {
        drop(listen(SignalKind::from_raw(ignored))?);
    }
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
