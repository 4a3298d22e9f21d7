//! Starts and stops a thread with a tokio runtime for each shard other than the home shard (shard 0).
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

/// The threads of all shards but the home shard. Dropping it drops their tasks, and joins the threads.
#[derive(Debug)]
pub(crate) struct ShardThreads {
    shards: Vec<Shard>,
}

#[derive(Debug)]
struct Shard {
    /// The executor for client connections and watches, which end before the store does.
    clients: Executor,
    /// Runs raft groups and their peer connections.
    groups: Executor,
    runtime: Handle,
    keeps_running: oneshot::Sender<Infallible>,
    thread: JoinHandle<()>,
}

/// The runtime of a shard.
///
/// # Errors
/// [`ServeError::Thread`].
pub(crate) fn runtime() -> Result<Runtime, ServeError> {
    let built = Builder::new_current_thread().enable_all().build();
    built.map_err(|source| ServeError::Thread { what: "a runtime".to_owned(), source })
}

impl ShardThreads {
    /// Starts one thread per shard, except for the home shard, which runs in `home`. There is one shard per
    /// core, up to `shards_max`.
    ///
    /// # Errors
    /// [`ServeError::Thread`]; [`ServeError::Config`] if [`FORCED_SHARDS`] is invalid.
    pub(crate) fn start(home: &Handle, shards_max: usize) -> Result<ShardThreads, ServeError> {
        let forced = forced_shards()?;
        let cores = forced.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
        let runtimes = (1..cores.min(shards_max)).map(|_| runtime()).collect::<Result<Vec<_>, _>>()?;
        let handles = runtimes.iter().map(Runtime::handle).chain([home]).cloned();
        let placement = if forced.is_some() { Placement::always_spread } else { Placement::new };
        let placement = Arc::new(placement(handles.collect()));
        let mut threads = ShardThreads { shards: Vec::new() };
        for (n, runtime) in (1..).zip(runtimes) {
            let executor =
                || Executor::movable(Arc::clone(&placement), home.clone(), runtime.handle().clone());
            let (clients, groups, handle) = (executor(), executor(), runtime.handle().clone());
            let (keeps_running, ended) = oneshot::channel();
            let thread = thread::start(&format!("keelson-shard-{n}"), move || _ = runtime.block_on(ended))?;
            threads.shards.push(Shard { clients, groups, runtime: handle, keeps_running, thread });
        }
        Ok(threads)
    }

    /// The executor for the clients of each shard, and the runtime of its thread.
    pub(crate) fn for_clients(&self) -> impl Iterator<Item = (Executor, &Handle)> {
        self.shards.iter().map(|shard| (shard.clients.clone(), &shard.runtime))
    }

    /// The spawner for the raft groups of each shard.
    pub(crate) fn for_groups(&self) -> Vec<Spawner> {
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
        self.shards.iter().flat_map(|shard| [&shard.clients, &shard.groups]).for_each(Executor::end);
        for Shard { keeps_running, thread, .. } in self.shards.drain(..) {
            drop(keeps_running);
            // The panic hook has reported a panic.
            let _ = thread.join();
        }
    }
}
