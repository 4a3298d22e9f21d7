//! Implements [`Host`] for the real server, as opposed to the simulator. Each background loop of the storage
//! (a *keeper*) gets its own thread and scheduling priority.

use raft::Spawner;
use tokio::runtime::Builder;

use super::storage::{Host, Keeper, Urgency};
use crate::errors::ServeError;
use crate::runtime::thread::start;

/// Priority of threads behind all others: while a core is wanted by others too, they get about a tenth of it.
const BEHIND: i32 = 10;

/// Nanoseconds for which Linux lets the log's thread have a core before others get theirs, the least that there is. Whoever asks for
/// little is given a core at once when the disk has answered, and all who wait for their writes wait for this thread.
const LOG_SLICE_NANOS: u64 = 100_000;

/// Gives each keeper of the storage a thread: it blocks on the disk.
#[derive(Debug)]
pub(crate) struct Threads {
    /// Those of the shards other than home.
    pub(crate) spawners: Vec<Spawner>,
    /// Each thread holds a clone until it ends. Nothing is sent.
    pub(crate) running: crossbeam_channel::Sender<()>,
}

impl Host for Threads {
    fn run(&self, name: &'static str, urgency: Urgency, keeper: Keeper) -> Result<(), ServeError> {
        let built = Builder::new_current_thread().enable_time().build();
        let runtime = built.map_err(|source| ServeError::Thread { what: name.to_owned(), source })?;
        let running = self.running.clone();
        let run = move || {
            let heard = match urgency {
                Urgency::Prompt => platform::set_thread_slice(LOG_SLICE_NANOS),
                Urgency::Usual => Ok(()),
                Urgency::Behind => platform::set_thread_nice(BEHIND),
            };
            if let Err(error) = heard {
                tracing::warn!(name, ?urgency, %error, "failed to set thread priority");
            }
            runtime.block_on(keeper);
            drop((runtime, running));
        };
        start(name, run).map(drop)
    }

    fn spawners(&self) -> Vec<Spawner> {
        self.spawners.clone()
    }
}
