//! The newest changes, in memory, shared by all shards. With several replica sets, only those that this member's set held.
//!
//! INVARIANT: batches follow each other without a gap: each begins where the one before it ended.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::RwLock;
use tokio::sync::Notify;

use super::batch::Batch;
use super::lazy_batch::LazyBatch;
use crate::state::{LargeChange, StoredChanges};

/// Maximum bytes of keys and values in the tail.
const TAIL_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The result of [`Tail::read`].
#[derive(Debug)]
pub enum Recent {
    /// The batches after the requested revision; empty if there is nothing newer.
    Batches(Vec<Arc<LazyBatch>>),
    /// The tail no longer has the requested changes: those up to this revision must be read from the log.
    Gone(i64),
}

/// An in-memory cache of the newest changes, for watches.
#[derive(Debug)]
pub struct Tail {
    /// Number of shards that have watchers. While it is 0 nothing is cached, unless the cluster has several replica sets.
    wanted: AtomicUsize,
    kept: RwLock<Kept>,
    grown: Notify,
}

#[derive(Debug)]
struct Kept {
    /// The revision before the oldest batch.
    after: i64,
    last: i64,
    bytes: usize,
    batches: VecDeque<Arc<LazyBatch>>,
}

impl Tail {
    /// A tail that begins after `revision`.
    pub fn new(revision: i64) -> Self {
        let kept = Kept { after: revision, last: revision, bytes: 0, batches: VecDeque::new() };
        Tail { wanted: AtomicUsize::new(0), kept: RwLock::new(kept), grown: Notify::new() }
    }

    /// Whether any shard has watchers.
    pub fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::SeqCst) > 0
    }

    pub fn want(&self) {
        self.wanted.fetch_add(1, Ordering::SeqCst);
    }

    /// The newest revision that may be sent to watchers: all revisions up to it can be read from the log.
    pub fn last(&self) -> i64 {
        self.kept.read().last
    }

    /// Waits until [`Tail::last`] has reached `revision`.
    pub async fn until(&self, revision: i64) {
        loop {
            let grown = self.grown.notified();
            if self.last() >= revision {
                return;
            }
            grown.await;
        }
    }

    /// The revision after which all changes are still cached.
    pub fn after(&self) -> i64 {
        self.kept.read().after
    }

    pub fn unwant(&self) {
        self.wanted.fetch_sub(1, Ordering::SeqCst);
    }

    /// Appends the applied changes up to `revision`. `changes` is `None` if they were not collected. Returns whether the tail has advanced.
    pub fn push(&self, revision: i64, changes: Option<StoredChanges>) -> bool {
        self.push_any(revision, changes.map(|changes| (changes, None)))
    }

    /// Appends a revision that consists of one large change. Returns whether the tail has advanced.
    pub fn push_large(&self, change: LargeChange) -> bool {
        self.push_any(change.revision, Some((StoredChanges::default(), Some(change))))
    }

    fn push_any(&self, revision: i64, changes: Option<(StoredChanges, Option<LargeChange>)>) -> bool {
        let mut kept = self.kept.write();
        if revision == kept.last {
            return false;
        }
        assert!(revision > kept.last, "revision {revision} applied after {}", kept.last);
        let mut after = std::mem::replace(&mut kept.last, revision);
        self.grown.notify_waiters();
        let Some((StoredChanges { changes, compressed }, large)) = changes else {
            *kept = Kept { after: revision, last: revision, bytes: 0, batches: VecDeque::new() };
            return true;
        };
        // The revisions of other sets take no bytes, so they must not take a batch each.
        let is_empty = |batch: &mut Arc<LazyBatch>| batch.bytes == 0 && batch.outline().large.is_none();
        if let Some(empty) = kept.batches.pop_back_if(is_empty) {
            after = empty.outline().after;
        }
        let batch =
            LazyBatch::new(Batch { after, last: revision, changes, large, ..Batch::default() }, compressed);
        kept.bytes += batch.bytes;
        kept.batches.push_back(Arc::new(batch));
        while kept.bytes > TAIL_BYTES_MAX && kept.batches.len() > 1 {
            let oldest = kept.batches.pop_front().expect("more than one");
            kept.bytes -= oldest.bytes;
            kept.after = oldest.outline().last;
        }
        true
    }

    /// The batches with revisions above `after`.
    pub fn read(&self, after: i64) -> Recent {
        let kept = self.kept.read();
        if after >= kept.last {
            return Recent::Batches(Vec::new());
        }
        if after < kept.after {
            return Recent::Gone(kept.after);
        }
        // Scan from the end: a hub usually needs the last batch, and a binary search would cause a dozen cache misses.
        let newer = kept.batches.iter().rev().take_while(|batch| batch.outline().last > after).count();
        Recent::Batches(kept.batches.range(kept.batches.len() - newer..).cloned().collect())
    }

    /// The first `count` batches with revisions above `after`.
    pub fn read_first(&self, after: i64, count: usize) -> Recent {
        let kept = self.kept.read();
        if after < kept.after {
            return Recent::Gone(kept.after);
        }
        let first = kept.batches.partition_point(|batch| batch.outline().last <= after);
        Recent::Batches(kept.batches.range(first..).take(count).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::state::{KeyChange, PutChange};

    fn change(revision: i64, bytes: usize) -> KeyChange {
        let put = PutChange { create: revision, version: 1, lease: 0, value: Bytes::from(vec![0; bytes]) };
        KeyChange { revision, sub: 0, key: Bytes::from_static(b"k"), put: Some(put), previous: None }
    }

    fn lasts(recent: Recent) -> Result<Vec<i64>, i64> {
        match recent {
            Recent::Batches(batches) => Ok(batches.iter().map(|batch| batch.outline().last).collect()),
            Recent::Gone(upto) => Err(upto),
        }
    }

    #[test]
    fn what_is_kept_is_bounded_and_has_no_gap() {
        let tail = Tail::new(1);
        assert!(tail.push(3, Some(vec![change(2, 10), change(3, 10)].into())));
        assert!(!tail.push(3, Some(Vec::new().into())), "nothing new");
        assert!(tail.push(4, Some(vec![change(4, 10)].into())));
        for (after, want, why) in [
            (0, Err(1), "before the tail began"),
            (1, Ok(vec![3, 4]), "all of it"),
            (2, Ok(vec![3, 4]), "from the middle of a batch"),
            (3, Ok(vec![4]), "the rest"),
            (4, Ok(vec![]), "nothing newer"),
        ] {
            assert_eq!(lasts(tail.read(after)), want, "{why}");
        }
        tail.push(5, Some(vec![change(5, TAIL_BYTES_MAX)].into()));
        assert_eq!(lasts(tail.read(3)), Err(4), "older batches gave way");
        assert_eq!(lasts(tail.read(4)), Ok(vec![5]), "the newest batch stays, whatever its size");
        tail.push(6, None);
        assert_eq!(lasts(tail.read(5)), Err(6), "changes that were not gathered are in the log only");
    }

    #[test]
    fn revisions_without_changes_take_one_batch() {
        let tail = Tail::new(1);
        tail.push(2, Some(vec![change(2, 10)].into()));
        (3..100).for_each(|revision| _ = tail.push(revision, Some(Vec::new().into())));
        assert_eq!(lasts(tail.read(1)), Ok(vec![2, 99]));
        assert_eq!(lasts(tail.read_first(1, 1)), Ok(vec![2]));
        assert_eq!(lasts(tail.read_first(50, 1)), Ok(vec![99]));
    }
}
