//! Implements [`Host`] for the real server, as opposed to the simulator. Each background loop of the storage
//! (a *keeper*) gets its own thread and scheduling priority.

use raft::Spawner;
use tokio::runtime::Builder;

use super::storage::{Host, Keeper, Urgency};
use crate::errors::ServeError;
use crate::runtime::thread::start;

/// The nice value of low-priority threads, which get about a tenth of a contended core. That also holds
/// against other processes, so it suits only work that no client waits for.
const BEHIND: i32 = 10;

/// The log thread's scheduler time slice, in nanoseconds: the minimum that Linux allows. A thread with a
/// short slice is scheduled at once when its I/O completes, and every write waits for this thread.
const LOG_SLICE_NANOS: u64 = 100_000;

/// The time slice of a batch thread, in nanoseconds: several times the default, so that any other thread that
/// wakes up preempts it.
const BATCH_SLICE_NANOS: u64 = 10_000_000;

/// Runs each keeper of the storage on its own thread, since keepers block on the disk.
#[derive(Debug)]
pub(crate) struct Threads {
    /// The spawners of the shards other than home.
    pub(crate) spawners: Vec<Spawner>,
    /// Each thread holds a clone until it ends. Nothing is sent.
    pub(crate) running: crossbeam_channel::Sender<()>,
}

impl Host for Threads {
    fn run(&self, name: &'static str, urgency: Urgency, keeper: Keeper) -> Result<(), ServeError> {
        self.start(name, keeper, move || match urgency {
            Urgency::Prompt => platform::set_thread_slice(LOG_SLICE_NANOS),
            Urgency::Usual => Ok(()),
            Urgency::Behind => platform::set_thread_nice(BEHIND),
        })
    }

    fn run_batch(&self, name: &'static str, keeper: Keeper) -> Result<(), ServeError> {
        self.start(name, keeper, || platform::set_thread_slice(BATCH_SLICE_NANOS))
    }

    fn spawners(&self) -> Vec<Spawner> {
        self.spawners.clone()
    }
}

impl Threads {
    fn start(
        &self,
        name: &'static str,
        keeper: Keeper,
        set_priority: impl FnOnce() -> std::io::Result<()> + Send + 'static,
    ) -> Result<(), ServeError> {
        let built = Builder::new_current_thread().enable_time().build();
        let runtime = built.map_err(|source| ServeError::Thread { what: name.to_owned(), source })?;
        let running = self.running.clone();
        let run = move || {
            if let Err(error) = set_priority() {
                tracing::warn!(name, %error, "failed to set thread priority");
            }
            runtime.block_on(keeper);
            drop((runtime, running));
        };
        start(name, run).map(drop)
    }
}
