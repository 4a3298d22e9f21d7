//! Keeps a watch stream from blocking its shard on history or previous values that are not in the page cache.
//!
//! After a miss, a disk reader thread does the same read and passes its result to the stream, which therefore
//! advances even if the cache keeps nothing.
//!
//! After each prefetch the stream must wait for its shard to schedule it again, which takes tens of
//! milliseconds under load. So previous values are prefetched for many responses at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::state::KeyChange;
use crate::types::request::KeyValue;
use crate::types::{Error, Held, Result};
use crate::watch::piece::Piece;
use crate::watch::sources::{Sources, before};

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
/// Bytes of previous values that one disk reader returns. It only loads its other values into the caches.
const BYTES_PER_READER: usize = 128 << 10;

/// A disk reader thread's read of the history from revision `from` on.
pub(super) struct HistoryPrefetch {
    pub(super) from: i64,
    pub(super) piece: oneshot::Receiver<Result<Arc<Piece>>>,
}

/// The outcome of a [`HistoryPrefetch`].
pub(super) struct Prefetched {
    pub(super) from: i64,
    pub(super) piece: Result<Arc<Piece>>,
}

impl HistoryPrefetch {
    /// Waits for the read in `running`, if any, and removes it. Cancel safe.
    pub(super) async fn wait(running: &mut Option<HistoryPrefetch>) -> Option<Prefetched> {
        let piece = (&mut running.as_mut()?.piece).await.unwrap_or(Err(Error::Stopped));
        Some(Prefetched { from: running.take()?.from, piece })
    }
}

/// The previous key-value pair of a change, with its share of the memory budget.
struct Previous {
    pair: Result<Option<KeyValue>>,
    _held: Held,
}

/// Previous key-value pairs, by the revision and key of their changes.
type Pairs = BTreeMap<(i64, Bytes), Previous>;

/// The background disk reads that prefetch a stream's previous values.
#[derive(Default)]
pub(super) struct PreviousPrefetch {
    running: Vec<oneshot::Receiver<Pairs>>,
    /// The results for the covered changes.
    pairs: Pairs,
    /// How many of the stream's next changes the prefetch covers.
    covered: usize,
    /// How many of the [`HISTORY_STEPS`] catch-up steps are left for this prefetch.
    history_steps: usize,
}

impl PreviousPrefetch {
    /// Starts prefetching previous values. `queued` are the stream's next changes, each with whether its
    /// previous value is wanted. The one at position `missed` has missed the page cache.
    pub(super) fn start<'a>(
        &mut self,
        sources: &Arc<Sources>,
        queued: impl Iterator<Item = (&'a KeyChange, bool)>,
        missed: usize,
    ) {
        let (mut wanted, mut pairs, mut covered, mut revision) = (Vec::new(), Pairs::new(), 0, 0);
        for (change, is_wanted) in queued {
            if covered >= missed + CHANGES_AHEAD && change.revision != revision {
                break;
            }
            let id = (change.revision, change.key.clone());
            pairs.extend(self.pairs.remove_entry(&id));
            if covered >= missed && is_wanted && change.previous.is_none() && !pairs.contains_key(&id) {
                wanted.push(change.clone());
            }
            (covered, revision) = (covered + 1, change.revision);
        }
        let parts = wanted.chunks(wanted.len().div_ceil(READERS_MAX).max(VALUES_PER_READER_MIN));
        let running = parts.map(<[_]>::to_vec).map(|part| {
            let shared = Arc::clone(sources);
            sources.disk.start(move || read_previous(&shared, part))
        });
        *self = PreviousPrefetch { running: running.collect(), pairs, covered, history_steps: HISTORY_STEPS };
    }

    /// The previous key-value pair of `change`, if a disk reader has returned it.
    pub(super) fn get(&self, change: &KeyChange) -> Option<Result<Option<KeyValue>>> {
        if self.pairs.is_empty() {
            return None;
        }
        self.pairs.get(&(change.revision, change.key.clone())).map(|previous| previous.pair.clone())
    }

    /// Whether the stream's next change is among those of the last prefetch.
    pub(super) fn covers_next(&self) -> bool {
        self.covered > 0
    }

    /// Records that the stream has sent or dropped its next `count` changes.
    pub(super) fn advance(&mut self, count: usize) {
        self.covered = self.covered.saturating_sub(count);
        if self.covered == 0 {
            self.pairs.clear();
        }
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
    ///
    /// # Errors
    /// [`Error::Stopped`] if the readers have ended.
    pub(super) async fn wait(&mut self) -> Result<()> {
        while let Some(done) = self.running.last_mut() {
            let pairs = done.await;
            self.running.pop();
            self.pairs.append(&mut pairs.map_err(|_| Error::Stopped)?);
        }
        Ok(())
    }
}

/// Reads the previous pairs of `changes`, and returns the first ones; only one if memory is short. Blocks on the
/// disk.
fn read_previous(sources: &Sources, changes: Vec<KeyChange>) -> Pairs {
    let (budget, mut pairs, mut total_bytes) = (&sources.config.answers, Pairs::new(), 0);
    for change in changes {
        let pair = before(sources, &change);
        if pairs.is_empty() || total_bytes < BYTES_PER_READER && budget.allows_read_ahead() {
            let value_bytes = pair.iter().flatten().map(|pair| pair.value.len()).sum::<usize>();
            let bytes = size_of::<Previous>() + change.key.len() + value_bytes;
            total_bytes += bytes;
            pairs.insert((change.revision, change.key), Previous { pair, _held: budget.hold(bytes) });
        }
    }
    pairs
}
