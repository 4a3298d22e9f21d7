//! Lets a long-running command wait for confirmation (a line on stdin, or SIGUSR1) or for termination (SIGINT
//! or SIGTERM).

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Completes on a line on stdin, or on SIGUSR1. The signal is caught from this call on, even if the future is
/// polled much later.
pub(super) fn asked() -> impl Future<Output = ()> {
    confirmed(signal(SignalKind::user_defined1()).ok())
}

#[allow(clippy::disallowed_methods, reason = "a command's, which no simulation runs")]
async fn confirmed(mut signals: Option<Signal>) {
    let (entered, is_entered) = tokio::sync::oneshot::channel();
    // A read from a terminal cannot be canceled, so it runs on a detached thread.
    let read = move || {
        if matches!(std::io::stdin().read_line(&mut String::new()), Ok(1..)) {
            let _ = entered.send(());
        }
    };
    let started = std::thread::Builder::new().name("keelson-stdin".to_owned()).spawn(read);
    let signalled = async {
        match &mut signals {
            Some(signals) => _ = signals.recv().await,
            None => std::future::pending().await,
        }
    };
    let entered = async {
        // At the end of stdin, only the signal can confirm.
        if started.is_err() || is_entered.await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        () = signalled => {}
        () = entered => {}
    }
}

/// Completes on SIGINT or SIGTERM.
pub(super) async fn interrupted() {
    stop_signal().await;
}

/// Waits for SIGINT or SIGTERM, and returns the one that arrived.
pub(super) async fn stop_signal() -> SignalKind {
    let Ok(mut ended) = signal(SignalKind::terminate()) else { return std::future::pending().await };
    tokio::select! {
        _ = ended.recv() => SignalKind::terminate(),
        _ = tokio::signal::ctrl_c() => SignalKind::interrupt(),
    }
}

/// From now on, SIGINT and SIGTERM run `clean_up` and then end the process, with 128 plus the signal's number
/// as in a shell. That happens on another thread, so it works while the command is blocked.
#[expect(clippy::disallowed_methods, reason = "a command's own thread; no simulation runs this")]
pub(super) fn exit_on_signal(clean_up: fn()) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let (mut interrupt, mut terminate) = runtime.block_on(async {
        std::io::Result::Ok((signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?))
    })?;
    let wait = move || {
        let number = runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => libc::SIGINT,
                _ = terminate.recv() => libc::SIGTERM,
            }
        });
        clean_up();
        std::process::exit(128 + number);
    };
    std::thread::Builder::new().name("keelson-signals".to_owned()).spawn::<_, ()>(wait).map(drop)
}
