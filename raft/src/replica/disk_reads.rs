//! Moves the steps of long reads that miss the page cache to threads that serve no requests.
//!
//! The owner of the store provides the threads. Until it does, such a step blocks its caller. The queue holds
//! a few jobs for each long read, and admission control limits the number of long reads.

use std::sync::{Arc, OnceLock};

use tokio::sync::{Mutex, mpsc, oneshot};

use crate::types::{Error, Result};

type Job = Box<dyn FnOnce() + Send>;

/// The sending end of the queue of blocking disk reads. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct DiskReads(Arc<OnceLock<mpsc::UnboundedSender<Job>>>);

/// The receiving end of the queue of blocking disk reads; see [`crate::Store::disk_reader`]. Clones share the
/// queue.
#[derive(Debug, Clone)]
pub struct DiskReader(Arc<Mutex<mpsc::UnboundedReceiver<Job>>>);

impl DiskReader {
    /// The next job, which blocks on the disk; `None` once the store is dropped. Cancel safe.
    pub async fn next(&self) -> Option<Box<dyn FnOnce() + Send>> {
        self.0.lock().await.recv().await
    }
}

impl DiskReads {
    /// Creates the queue and returns its receiving end; `None` after the first call.
    pub(crate) fn reader(&self) -> Option<DiskReader> {
        let (sender, jobs) = mpsc::unbounded_channel();
        self.0.set(sender).ok().map(|()| DiskReader(Arc::new(Mutex::new(jobs))))
    }

    /// Runs `read` on this thread. `None` if it failed because it needs the disk.
    pub(crate) fn try_cached<T>(&self, read: impl FnOnce() -> Result<T>) -> Option<Result<T>> {
        if self.0.get().is_some() { engine::cached_only(read) } else { Some(read()) }
    }

    /// Queues `read` for a disk reader thread, or runs it at once if there is no queue. A queued read is
    /// skipped if the returned receiver has been dropped.
    pub(crate) fn start<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, result) = oneshot::channel();
        let job = move || {
            if !sender.is_closed() {
                drop(sender.send(read()));
            }
        };
        match self.0.get() {
            // If the readers have ended, the receiver reports it.
            Some(jobs) => drop(jobs.send(Box::new(job))),
            None => job(),
        }
        result
    }

    /// Runs `read` on a reader's thread.
    ///
    /// # Errors
    /// Those of `read`; [`Error::Stopped`] if the readers have ended.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.start(read).await.unwrap_or(Err(Error::Stopped))
    }

    /// Tries `read` on this thread, from the caches only. If it needs the disk, drops `turn` and reruns it on
    /// a disk reader thread.
    ///
    /// # Errors
    /// As [`DiskReads::run`].
    pub(crate) async fn step<T: Send + 'static>(
        &self,
        turn: impl Send,
        read: impl Fn() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        if let Some(result) = self.try_cached(&read) {
            return result;
        }
        drop(turn);
        self.run(read).await
    }
}
