//! Keeps a stream from blocking its shard on history or previous values that are not in the page cache.
//!
//! After a miss, a disk reader does the same read and discards the result. The stream then repeats it, and sees any error itself. That
//! second attempt may block, so the stream advances even if the cache keeps nothing.

use tokio::sync::oneshot;

use crate::replica::DiskReads;
use crate::types::Result;

/// The state of one kind of read.
#[derive(Default)]
pub(super) enum Prefetch {
    #[default]
    Idle,
    Running(oneshot::Receiver<()>),
    Done,
}

impl Prefetch {
    /// Waits for a running prefetch. Cancel safe.
    pub(super) async fn wait(&mut self) {
        if let Prefetch::Running(done) = self {
            // An error means that the readers have ended.
            let _ = done.await;
            *self = Prefetch::Done;
        }
    }

    /// Runs `read`. `None` if it needs a prefetch.
    pub(super) fn attempt<T>(&self, disk: &DiskReads, read: impl FnOnce() -> Result<T>) -> Option<Result<T>> {
        if matches!(self, Prefetch::Done) { Some(read()) } else { disk.try_cached(read) }
    }
}
