//! The clock of the load tool: the one file that reads real time. Everything else is handed instants or asks here.

use std::cell::Cell;
use std::time::{Duration, Instant};

thread_local! {
    /// The start and the factor of this thread's [`SlowMotion`].
    static SLOW: Cell<Option<(Instant, u32)>> = const { Cell::new(None) };
}

/// Slows [`now`] on this thread. When it is dropped, the time jumps forward to real time.
pub(crate) struct SlowMotion(());

impl SlowMotion {
    pub(crate) fn start(factor: u32) -> SlowMotion {
        assert!(SLOW.replace(Some((now(), factor))).is_none(), "slow motion does not nest");
        SlowMotion(())
    }
}

impl Drop for SlowMotion {
    fn drop(&mut self) {
        SLOW.set(None);
    }
}

/// The monotonic time now.
#[expect(
    clippy::disallowed_methods,
    reason = "a load tool measures real time; nothing here runs under simtest"
)]
pub(crate) fn now() -> Instant {
    let real = Instant::now();
    SLOW.get().map_or(real, |(start, factor)| start + (real - start) / factor)
}

/// The real time in which [`now`] advances by `duration`. tokio's timers run in real time.
pub(crate) fn real(duration: Duration) -> Duration {
    SLOW.get().map_or(duration, |(_, factor)| duration * factor)
}

/// Waits until [`now`] has reached `deadline`.
pub(crate) async fn sleep_until(deadline: Instant) {
    let deadline = SLOW.get().map_or(deadline, |(start, _)| start + real(deadline - start));
    tokio::time::sleep_until(deadline.into()).await;
}

/// Nanoseconds from `from` to `to`; 0 if `to` is not later.
pub(crate) fn nanos_between(from: Instant, to: Instant) -> u64 {
    u64::try_from(to.saturating_duration_since(from).as_nanos()).unwrap_or(u64::MAX)
}
