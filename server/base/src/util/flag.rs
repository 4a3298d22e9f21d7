//! A boolean signal that many tasks can wait for, such as shutdown or the loss of the leader.

use std::sync::Arc;

use tokio::sync::watch;

/// Raises and lowers a flag. Clones control the same flag.
#[derive(Debug, Clone)]
pub struct FlagPole(Arc<watch::Sender<bool>>);

/// The read side of a flag, on which a task can wait. A `FlagPole` sets it.
#[derive(Debug, Clone)]
pub struct Flag(watch::Receiver<bool>);

impl FlagPole {
    /// Creates a flag that is not raised.
    #[must_use]
    pub fn new() -> Self {
        FlagPole(Arc::new(watch::Sender::new(false)))
    }

    /// Raises or lowers the flag. Waiters are woken only if the value changes.
    pub fn set(&self, up: bool) {
        self.0.send_if_modified(|set| std::mem::replace(set, up) != up);
    }

    /// A view of the flag.
    #[must_use]
    pub fn flag(&self) -> Flag {
        Flag(self.0.subscribe())
    }
}

impl Default for FlagPole {
    fn default() -> Self {
        Self::new()
    }
}

impl Flag {
    /// Waits until the flag is raised, or every clone of its `FlagPole` is dropped. Cancel-safe.
    pub async fn raised(&mut self) {
        // An error means that all poles are dropped, so the server has stopped.
        let _ = self.0.wait_for(|up| *up).await;
    }

    /// Waits until the flag is lowered, or every clone of its `FlagPole` is dropped.
    pub async fn lowered(&mut self) {
        let _ = self.0.wait_for(|up| !*up).await;
    }

    #[inline]
    pub fn is_raised(&self) -> bool {
        *self.0.borrow()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn a_flag_is_seen_when_it_is_up() {
        let pole = FlagPole::new();
        let (mut early, mut late) = (pole.flag(), pole.flag());
        assert!(early.raised().now_or_never().is_none(), "down at first");
        pole.set(true);
        early.raised().await;
        late.raised().await;
        pole.set(false);
        assert!(late.raised().now_or_never().is_none(), "down again");
        drop(pole);
        late.raised().await;
    }
}
