//! Starts, monitors and stops the background loops (*keepers*) of a member's storage.
//!
//! The [`Host`] decides where they run. The server gives each a thread. The simulator runs them as tasks, and
//! advances virtual time before each step, since its disk has no latency.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use raft::{Committer, LogReads, Spawner, Store};
use tokio::sync::oneshot;

use super::keepers::{self, Bell};
use super::open::{OpenEngine, open_store};
use super::scrubber;
use crate::errors::ServeError;
use crate::metrics::Metrics;
use crate::settings::Settings;

/// Number of threads for reads that miss the page cache. One list request occupies at most half of them.
const DISK_READERS: usize = 8;

/// The CPU scheduling priority of a background loop (`Keeper`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// Scheduled at once: its steps are short, and requests wait for them.
    Prompt,
    /// Normal priority.
    Usual,
    /// Low priority.
    Behind,
}

/// Runs a member's background loops: on threads in the server, and as tasks in the simulator.
pub trait Host: Send + Sync + 'static {
    /// Runs the background loop `keeper` to completion, in a runtime that has timers. The loop's steps block
    /// on the disk.
    ///
    /// # Errors
    /// [`ServeError::Thread`] if its thread or runtime cannot be created.
    fn run(&self, name: &'static str, urgency: Urgency, keeper: Keeper) -> Result<(), ServeError>;

    /// Runs a background loop whose steps take much CPU time while a client waits. The loop gets its fair
    /// share of a busy host, but should yield its core at once to a thread that wakes up.
    ///
    /// # Errors
    /// As [`Host::run`].
    fn run_batch(&self, name: &'static str, keeper: Keeper) -> Result<(), ServeError> {
        self.run(name, Urgency::Usual, keeper)
    }

    /// The simulated disk latency of one storage step; zero for a real disk.
    fn step_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns spawners for the shards that run the raft groups other than the home group. If there are none,
    /// all groups run on the home shard.
    fn spawners(&self) -> Vec<Spawner> {
        Vec::new()
    }
}

/// One background loop of the storage, as a future.
pub type Keeper = Pin<Box<dyn Future<Output = ()> + Send>>;

type Ended = oneshot::Receiver<Result<(), ServeError>>;

/// The background loops of one member's storage: their wake-up signals, and their results.
pub(super) struct Storage {
    host: Arc<dyn Host>,
    log_bell: Arc<Bell>,
    upkeep_bell: Arc<Bell>,
    scrub_bell: Arc<Bell>,
    reads_bell: Arc<Bell>,
    log: Option<Ended>,
    upkeep: Option<Ended>,
    scrub: Option<Ended>,
    reads: Option<Ended>,
    disk_readers: Vec<(Arc<Bell>, Ended)>,
}

impl Storage {
    pub(super) fn new(host: Arc<dyn Host>) -> Self {
        Storage {
            host,
            log_bell: Arc::default(),
            upkeep_bell: Arc::default(),
            scrub_bell: Arc::default(),
            reads_bell: Arc::default(),
            log: None,
            upkeep: None,
            scrub: None,
            reads: None,
            disk_readers: Vec::new(),
        }
    }

    /// Opens the store, and starts its keepers. `seed` must differ from one opening to the next.
    ///
    /// # Errors
    /// As [`open_store`], and [`ServeError::Thread`]. [`Storage::end`] must be called even then.
    pub(super) async fn open(
        &mut self,
        settings: &Settings,
        engine: OpenEngine,
        seed: u64,
        metrics: &Arc<Metrics>,
    ) -> Result<Store, ServeError> {
        let bell = Arc::clone(&self.log_bell);
        let wake = Arc::new(move || bell.ring());
        let mut started = Ok(());
        let store = open_store(settings, engine, seed, self.host.spawners(), wake, |committer, reads| {
            started = self.keep_log(committer, reads, metrics);
        });
        let store = store.await;
        started?;
        let store = store?;
        let (bell, disk) = (Arc::clone(&self.upkeep_bell), Arc::clone(&metrics.disk));
        let keeper = keepers::keep_engine(bell, store.clone(), disk, Arc::clone(&self.host));
        self.upkeep = Some(self.start("keelson-maintain", Urgency::Usual, keeper)?);
        let (bell, disk) = (Arc::clone(&self.scrub_bell), Arc::clone(&metrics.disk));
        let keeper = scrubber::keep_scrubbed(
            bell,
            store.clone(),
            settings.scrub_interval,
            disk,
            Arc::clone(&self.host),
        );
        self.scrub = Some(self.start("keelson-scrub", Urgency::Usual, async move {
            keeper.await;
            Ok(())
        })?);
        let reader = store.disk_reader().expect("the store is new");
        for _ in 0..DISK_READERS {
            let bell = Arc::<Bell>::default();
            let keeper = keepers::keep_disk_reads(Arc::clone(&bell), reader.clone(), Arc::clone(&self.host));
            let ended = self.start("keelson-disk", Urgency::Prompt, keeper.map(Ok))?;
            self.disk_readers.push((bell, ended));
        }
        Ok(store)
    }

    fn keep_log(
        &mut self,
        committer: Arc<Committer>,
        reads: LogReads,
        metrics: &Metrics,
    ) -> Result<(), ServeError> {
        let (bell, disk) = (Arc::clone(&self.log_bell), Arc::clone(&metrics.disk));
        let keeper = keepers::keep_log(bell, committer, disk, Arc::clone(&self.host));
        self.log = Some(self.start("keelson-log", Urgency::Prompt, keeper)?);
        let keeper = keepers::keep_reads(Arc::clone(&self.reads_bell), reads, Arc::clone(&self.host));
        self.reads = Some(self.start("keelson-reads", Urgency::Usual, keeper)?);
        Ok(())
    }

    /// Waits until a keeper exits unexpectedly, and returns its result. Cancel-safe.
    pub(super) async fn failed(&mut self) -> Result<(), ServeError> {
        tokio::select! {
            biased;
            result = ended(&mut self.log) => result,
            result = ended(&mut self.upkeep) => result,
            result = ended(&mut self.reads) => result,
        }
    }

    /// Flushes pending writes, and stops the keepers.
    ///
    /// # Errors
    /// The error of a keeper that failed, unless it was already reported.
    pub(super) async fn end(&mut self) -> Result<(), ServeError> {
        self.log_bell.end();
        self.upkeep_bell.end();
        self.scrub_bell.end();
        self.reads_bell.end();
        self.disk_readers.iter().for_each(|(bell, _)| bell.end());
        let log = if self.log.is_some() { ended(&mut self.log).await } else { Ok(()) };
        let upkeep = if self.upkeep.is_some() { ended(&mut self.upkeep).await } else { Ok(()) };
        let scrub = if self.scrub.is_some() { ended(&mut self.scrub).await } else { Ok(()) };
        let reads = if self.reads.is_some() { ended(&mut self.reads).await } else { Ok(()) };
        let mut result = log.and(upkeep).and(scrub).and(reads);
        for (_, reader) in self.disk_readers.drain(..) {
            result = result.and(ended(&mut Some(reader)).await);
        }
        result
    }

    fn start(
        &self,
        name: &'static str,
        urgency: Urgency,
        keeper: impl Future<Output = Result<(), ServeError>> + Send + 'static,
    ) -> Result<Ended, ServeError> {
        let (end, ended) = oneshot::channel();
        // `ended` reports the keeper's exit, even after a panic.
        self.host.run(name, urgency, Box::pin(async move { drop(end.send(keeper.await)) }))?;
        Ok(ended)
    }
}

/// Waits for a keeper to exit; forever if it has not started or its exit was already reported. A panic counts
/// as a failure.
async fn ended(keeper: &mut Option<Ended>) -> Result<(), ServeError> {
    let Some(running) = keeper else { return std::future::pending().await };
    let result = running.await;
    *keeper = None;
    result.unwrap_or_else(|_| {
        Err(raft::Error::Storage("a storage maintenance thread panicked".to_owned()).into())
    })
}
