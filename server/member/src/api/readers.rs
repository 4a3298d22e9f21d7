//! The job queue for long reads: snapshots, hashes and large responses. They are CPU-bound, so they run on a
//! dedicated thread, where they do not delay other requests.
//!
//! At most [`JOBS_MAX`] jobs wait or run at once; further requests are rejected before they have any effect.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// Maximum number of queued or running jobs, apart from spools and those of [`Readers::finish`].
/// Three API servers have up to 1,800 requests in flight.
const JOBS_MAX: usize = 2048;

type Reading = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A handle to the job queue for long reads. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Readers {
    jobs: mpsc::UnboundedSender<Reading>,
    slots: Arc<Semaphore>,
    /// Counts a rejected job.
    note_shed: Arc<dyn Fn() + Send + Sync>,
}

/// A permit for one of the [`JOBS_MAX`] jobs; released when dropped.
pub(super) type Slot = OwnedSemaphorePermit;

impl std::fmt::Debug for Readers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Readers").finish_non_exhaustive()
    }
}

impl Readers {
    /// Returns the handle and the worker future, which runs until all handles are dropped.
    pub(crate) fn new(
        note_shed: impl Fn() + Send + Sync + 'static,
    ) -> (Readers, impl Future<Output = ()> + Send + 'static) {
        let (begun, mut waiting) = mpsc::unbounded_channel::<Reading>();
        let keeper = async move {
            let mut under_way = FuturesUnordered::new();
            loop {
                tokio::select! {
                    reading = waiting.recv() => match reading {
                        Some(reading) => under_way.push(reading),
                        None => return,
                    },
                    Some(()) = under_way.next() => {}
                }
            }
        };
        (
            Readers {
                jobs: begun,
                slots: Arc::new(Semaphore::new(JOBS_MAX)),
                note_shed: Arc::new(note_shed),
            },
            keeper,
        )
    }

    /// Reserves a slot for a job.
    ///
    /// # Errors
    /// [`raft::Error::TooManyRequests`].
    pub(super) fn reserve(&self) -> raft::Result<Slot> {
        Arc::clone(&self.slots)
            .try_acquire_owned()
            .inspect_err(|_| (self.note_shed)())
            .map_err(|_| raft::Error::TooManyRequests)
    }

    /// Starts a job, which holds `slot` until it ends. The job is cancelled if the worker exits.
    pub(super) fn begin(&self, slot: Option<Slot>, reading: impl Future<Output = ()> + Send + 'static) {
        // If the worker has exited, the job is dropped, and the caller sees its channel close.
        let _ = self.jobs.send(Box::pin(reading.map(move |()| drop(slot))));
    }

    /// Runs `reading` as a job, and returns its result. Dropping the future cancels the job.
    ///
    /// # Errors
    /// Those of `reading`; [`raft::Error::TooManyRequests`]; [`raft::Error::Stopped`] if the worker has
    /// exited.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        reading: impl Future<Output = raft::Result<T>> + Send + 'static,
    ) -> raft::Result<T> {
        self.run(Some(self.reserve()?), reading).await
    }

    /// Like [`Readers::read`], but never rejected: for the response to a request that has already taken
    /// effect.
    ///
    /// # Errors
    /// Those of `reading`; [`raft::Error::Stopped`].
    pub(crate) async fn finish<T: Send + 'static>(
        &self,
        reading: impl Future<Output = raft::Result<T>> + Send + 'static,
    ) -> raft::Result<T> {
        self.run(None, reading).await
    }

    async fn run<T: Send + 'static>(
        &self,
        slot: Option<Slot>,
        reading: impl Future<Output = raft::Result<T>> + Send + 'static,
    ) -> raft::Result<T> {
        let (mut answer, answered) = oneshot::channel();
        self.begin(slot, async move {
            tokio::select! {
                // Check for cancellation first: even the first poll of the job may be slow.
                biased;
                () = answer.closed() => {}
                read = reading => drop(answer.send(read)),
            }
        });
        answered.await.unwrap_or(Err(raft::Error::Stopped))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn what_was_given_up_is_not_begun() {
        let (readers, keeper) = Readers::new(|| {});
        let begun = Arc::new(AtomicUsize::new(0));
        for _ in 0..50 {
            let begun = Arc::clone(&begun);
            let reading = async move {
                begun.fetch_add(1, Ordering::Relaxed);
                Ok(())
            };
            assert!(readers.read(reading).now_or_never().is_none(), "the keeper rests");
        }
        tokio::select! {
            () = keeper => {}
            read = readers.read(async { Ok(()) }) => read.expect("read"),
        }
        assert_eq!(begun.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn jobs_beyond_the_limit_are_rejected_until_others_end() {
        let (readers, keeper) = Readers::new(|| {});
        tokio::spawn(keeper);
        let job = || Box::pin(readers.read(std::future::pending::<raft::Result<()>>()));
        let mut jobs: Vec<_> = std::iter::repeat_with(job).take(JOBS_MAX).collect();
        assert!(jobs.iter_mut().all(|job| job.now_or_never().is_none()), "all are admitted");
        assert!(matches!(job().await, Err(raft::Error::TooManyRequests)));
        readers.finish(async { Ok(()) }).await.expect("a response needs no slot");
        drop(jobs);
        let all = readers.slots.acquire_many(JOBS_MAX as u32).await;
        drop(all.expect("abandoned jobs release their slots"));
        readers.read(async { Ok(()) }).await.expect("admitted again");
    }
}
