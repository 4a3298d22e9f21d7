//! Starts and stops a thread with a tokio runtime for each shard other than the home shard (shard 0), and on a
//! large machine the TLS threads, which encrypt for the shards' bulk connections.
//!
//! These threads start before the store opens and end after it has shut down, since raft groups run on them.
//! They all end before the home shard's runtime does, because their tasks may hold timers of that runtime.

use std::convert::Infallible;
use std::sync::Arc;
use std::thread::JoinHandle;

use raft::Spawner;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

use super::executor::Executor;
use super::placement::Placement;
use super::thread;
use crate::errors::ServeError;

/// For benchmarks: a variable with a number of shards, which then stay on their own threads whatever the
/// cores and the load. It lets a small machine measure how a large one would divide the work.
const FORCED_SHARDS: &str = "BENCH_KEELSON_SHARDS";
const FORCED_SHARDS_MAX: usize = 1024;
/// The number of shards from which there are TLS threads. With fewer cores, a member's total CPU time limits it
/// before any one connection does.
const TLS_SHARDS_MIN: usize = 6;
/// Maximum number of TLS threads. Each encrypts several gigabits a second, and takes some file descriptors.
const TLS_THREADS_MAX: usize = 16;

/// The threads of all shards but the home shard, and the TLS threads. Dropping it drops their tasks, and joins the threads.
#[derive(Debug)]
pub struct ShardThreads {
    shards: Vec<Shard>,
    tls: Vec<Executor>,
    /// Each thread ends when its sender is dropped.
    threads: Vec<(oneshot::Sender<Infallible>, JoinHandle<()>)>,
}

#[derive(Debug)]
struct Shard {
    /// The executor for client connections and watches, which end before the store does.
    clients: Executor,
    /// Runs raft groups and their peer connections.
    groups: Executor,
    runtime: Handle,
}

/// The runtime of a shard.
///
/// # Errors
/// [`ServeError::Thread`].
pub fn runtime() -> Result<Runtime, ServeError> {
    let built = Builder::new_current_thread().enable_all().build();
    built.map_err(|source| ServeError::Thread { what: "a runtime".to_owned(), source })
}

impl ShardThreads {
    /// Starts one thread per shard, except for the home shard, which runs in `home`. There is one shard per
    /// core, up to `shards_max`.
    ///
    /// # Errors
    /// [`ServeError::Thread`]; [`ServeError::Config`] if `FORCED_SHARDS` is invalid.
    pub fn start(home: &Handle, shards_max: usize) -> Result<ShardThreads, ServeError> {
        let forced = forced_shards()?;
        let cores = forced.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
        let shards = cores.min(shards_max);
        let tls = if shards >= TLS_SHARDS_MIN { TLS_THREADS_MAX.min(shards - 1) } else { 0 };
        let runtimes = (1..shards + tls).map(|_| runtime()).collect::<Result<Vec<_>, _>>()?;
        let handles = runtimes.iter().map(Runtime::handle).chain([home]).cloned();
        let placement = if forced.is_some() { Placement::always_spread } else { Placement::new };
        let placement = Arc::new(placement(handles.collect()));
        let mut threads = ShardThreads { shards: Vec::new(), tls: Vec::new(), threads: Vec::new() };
        for (n, runtime) in (1..).zip(runtimes) {
            let executor =
                || Executor::movable(Arc::clone(&placement), home.clone(), runtime.handle().clone());
            let name = if n < shards {
                let runtime = runtime.handle().clone();
                threads.shards.push(Shard { clients: executor(), groups: executor(), runtime });
                format!("keelson-shard-{n}")
            } else {
                threads.tls.push(executor());
                format!("keelson-tls-{}", threads.tls.len())
            };
            let (keeps_running, ended) = oneshot::channel();
            threads.threads.push((keeps_running, thread::start(&name, move || _ = runtime.block_on(ended))?));
        }
        Ok(threads)
    }

    /// The executor for the clients of each shard, and the runtime of its thread.
    pub fn for_clients(&self) -> impl Iterator<Item = (Executor, &Handle)> {
        self.shards.iter().map(|shard| (shard.clients.clone(), &shard.runtime))
    }

    /// The executor of the TLS thread for the shard at `position` in [`ShardThreads::for_clients`], if there are
    /// any.
    pub fn for_tls(&self, position: usize) -> Option<Executor> {
        Some(self.tls[position.checked_rem(self.tls.len())?].clone())
    }

    /// The spawner for the raft groups of each shard.
    pub fn for_groups(&self) -> Vec<Spawner> {
        let executors = self.shards.iter().map(|shard| shard.groups.clone());
        executors.map(|executor| Spawner::new(move |task| executor.spawn(task))).collect()
    }
}

fn forced_shards() -> Result<Option<usize>, ServeError> {
    let Some(text) = std::env::var_os(FORCED_SHARDS).filter(|text| !text.is_empty()) else { return Ok(None) };
    match text.to_str().and_then(|text| text.parse().ok()) {
        Some(shards @ 1..=FORCED_SHARDS_MAX) => Ok(Some(shards)),
        _ => Err(ServeError::Config(format!(
            "{FORCED_SHARDS} must be a number from 1 to {FORCED_SHARDS_MAX}, not {text:?}"
        ))),
    }
}

impl Drop for ShardThreads {
    fn drop(&mut self) {
        // All of them first: a task may hold a timer of any thread.
        let of_shards = self.shards.iter().flat_map(|shard| [&shard.clients, &shard.groups]);
        of_shards.chain(&self.tls).for_each(Executor::end);
        for (keeps_running, thread) in self.threads.drain(..) {
            drop(keeps_running);
            // The panic hook has reported a panic.
            let _ = thread.join();
        }
    }
}
