//! The [`Host`] of a real process: one thread for each keeper, with its scheduling priority.

use std::io;

use raft::Spawner;
use rustix::process::setpriority_process;
use tokio::runtime::Builder;

use super::storage::{Host, Keeper, Urgency};
use crate::errors::ServeError;
use crate::runtime::thread::start;

/// Priority of threads behind all others: while a core is wanted by others too, they get about a tenth of it.
const BEHIND: i32 = 10;

/// Nanoseconds for which Linux lets the log's thread have a core before others get theirs, the least that there is. Whoever asks for
/// little is given a core at once when the disk has answered, and all who wait for their writes wait for this thread.
const LOG_SLICE_NANOS: u64 = 100_000;

/// Lets the calling thread be served promptly and briefly. Linux before 6.12 takes no notice.
fn be_prompt() -> io::Result<()> {
    const SIZE: u32 = size_of::<libc::sched_attr>() as u32;
    // SAFETY: numbers alone, for which zeros are right.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    // SAFETY: the system writes so many bytes at most, and 0 is the calling thread.
    if unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, SIZE, 0) } != 0 {
        return Err(io::Error::last_os_error());
    }
    attributes.size = SIZE;
    attributes.sched_runtime = LOG_SLICE_NANOS;
    // SAFETY: the system reads as many bytes as `size` says.
    if unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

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
            // Linux takes either for the calling thread alone.
            let heard = match urgency {
                Urgency::Prompt => be_prompt(),
                Urgency::Usual => Ok(()),
                Urgency::Behind => setpriority_process(None, BEHIND).map_err(io::Error::from),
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
