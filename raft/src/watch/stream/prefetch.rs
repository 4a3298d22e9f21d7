//! Keeps a watch stream from blocking its shard on history or previous values that are not in the page cache.
//!
//! After a miss, a disk reader thread does the same read and discards the result. The stream then repeats it,
//! and sees any error itself. That second attempt may block, so the stream advances even if the cache keeps
//! nothing.
//!
//! After each prefetch the stream must wait for its shard to schedule it again, which takes tens of
//! milliseconds under load. So previous values are prefetched for many responses at once.

use std::sync::Arc;

use engine::Space;
use tokio::sync::oneshot;

use crate::replica::DiskReads;
use crate::state::KeyChange;
use crate::types::Result;
use crate::watch::sources::Sources;

/// Number of changes whose previous values are prefetched after a page cache miss. The prefetch extends to
/// the end of a revision.
const CHANGES_AHEAD: usize = 256;
/// Maximum number of catch-up steps while a prefetch runs. They queue the changes that the next prefetch
/// covers.
const HISTORY_STEPS: usize = 32;
/// Maximum number of concurrent disk readers for one stream.
const READERS_MAX: usize = 4;
/// Minimum number of values that a disk reader gets before another reader is used. The last reader may get
/// fewer.
const VALUES_PER_READER_MIN: usize = 8;

/// The state of a background disk read that brings watch history into the page cache.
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

    /// Runs `read` from the page cache only, and returns `None` on a miss. Once the prefetch has completed,
    /// `read` may also block on the disk.
    pub(super) fn attempt<T>(&self, disk: &DiskReads, read: impl FnOnce() -> Result<T>) -> Option<Result<T>> {
        if matches!(self, Prefetch::Done) { Some(read()) } else { disk.try_cached(read) }
    }
}

/// The background disk reads that prefetch a stream's previous values.
#[derive(Default)]
pub(super) struct PreviousPrefetch {
    running: Vec<oneshot::Receiver<()>>,
    /// How many of the stream's next changes the prefetch covers.
    pub(super) covered: usize,
    /// How many of the [`HISTORY_STEPS`] catch-up steps are left for this prefetch.
    history_steps: usize,
}

impl PreviousPrefetch {
    /// Starts prefetching previous values. `queued` are the stream's next changes, each with whether its
    /// previous value is wanted. The one at position `missed` has missed the page cache.
    pub(super) fn start<'a>(
        sources: &Sources,
        queued: impl Iterator<Item = (&'a KeyChange, bool)>,
        missed: usize,
    ) -> Self {
        let (mut wanted, mut covered, mut revision) = (Vec::new(), 0, 0);
        for (change, is_wanted) in queued {
            if covered >= missed + CHANGES_AHEAD && change.revision != revision {
                break;
            }
            if covered >= missed && is_wanted && change.previous.is_none() {
                wanted.push((change.key.clone(), change.revision - 1));
            }
            (covered, revision) = (covered + 1, change.revision);
        }
        let parts = wanted.chunks(wanted.len().div_ceil(READERS_MAX).max(VALUES_PER_READER_MIN));
        let running = parts.map(<[_]>::to_vec).map(|part| {
            let engine = Arc::clone(&sources.engine);
            sources.disk.start(move || {
                let _pin = engine.pin();
                for (key, revision) in part {
                    if let Ok(Some(meta)) = engine.get(Space::Kv, &key, revision) {
                        drop(engine.stored_values(meta.value.iter()));
                    }
                }
            })
        });
        PreviousPrefetch { running: running.collect(), covered, history_steps: HISTORY_STEPS }
    }

    pub(super) fn is_running(&self) -> bool {
        !self.running.is_empty()
    }

    /// Whether the stream should read another step of history before it waits for the prefetch. If so, counts
    /// that step.
    pub(super) fn take_history_step(&mut self) -> bool {
        let is_due = self.is_running() && self.history_steps > 0;
        self.history_steps -= usize::from(is_due);
        is_due
    }

    /// Waits for the running reads. Cancel safe.
    pub(super) async fn wait(&mut self) {
        while let Some(done) = self.running.last_mut() {
            // An error means that the readers have ended.
            let _ = done.await;
            self.running.pop();
        }
    }
}
