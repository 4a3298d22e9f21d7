//! Runs the blocking disk I/O of a rebuild: on the log read thread while the member is running, and otherwise
//! on the calling thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use engine::check::Damage;
use engine::{Engine, ReadBack};

use crate::consensus::Group;
use crate::types::Result;

/// Number of bytes that one step of a rebuild's blocking I/O reads or writes.
pub(super) const STEP_BYTES: u64 = 4 << 20;

/// Where a rebuild's blocking I/O runs.
#[derive(Clone)]
pub(in crate::transfer) enum Io {
    /// Blocking I/O runs on the calling thread, which must not be serving clients.
    Inline,
    /// Blocking I/O runs on the running member's thread for log reads.
    ReadThread(Arc<Group>),
}

impl Io {
    /// Runs one bounded step, and yields to other tasks.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if the member has stopped.
    pub(in crate::transfer) async fn run<T: Send + 'static>(
        &self,
        step: impl FnOnce() -> T + Send + Sync + 'static,
    ) -> Result<T> {
        match self {
            Io::ReadThread(home) => home.run_blocking(step).await,
            Io::Inline => {
                tokio::task::yield_now().await;
                Ok(step())
            }
        }
    }

    /// Runs the scrub `round`, and returns the first corruption that it finds. Adds the bytes read to `read_bytes`.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] for a failed read that shows no corruption.
    pub(in crate::transfer) async fn read_back(
        &self,
        engine: &Arc<Engine>,
        round: ReadBack,
        read_bytes: &AtomicU64,
    ) -> Result<Option<Damage>> {
        let round = Arc::new(parking_lot::Mutex::new(round));
        loop {
            let (engine, round) = (Arc::clone(engine), Arc::clone(&round));
            let step = self.run(move || round.lock().step(&engine, STEP_BYTES)).await??;
            read_bytes.fetch_add(step.bytes, Ordering::Relaxed);
            if step.round_ended || !step.damages.is_empty() {
                return Ok(step.damages.into_iter().next());
            }
        }
    }
}
