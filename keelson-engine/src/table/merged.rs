//! Merges the visible versions of several sources into one scan.
//!
//! Sources are cut by time, so a key gets the version of the newest source that has it. A source advances
//! only when the scan needs another key.

use std::cmp::Ordering;

use super::key::head;
use super::visible::{Next, Question, Visible};
use super::{Direction, Version};
use crate::error::Result;

/// A merging iterator over memtables and tables that yields each key's newest version at the read revision.
#[derive(Debug)]
pub(crate) struct MergedVisible {
    pub(crate) question: Question,
    /// The memtable and table iterators, each with its next item, newest first.
    sources: Vec<(Visible, Next)>,
    /// The sources that have not ended, sorted by [`MergedVisible::order`].
    queue: Vec<Queued>,
    /// Whether the key at the front of `queue` has already been returned.
    has_returned: bool,
}

#[derive(Debug, Clone, Copy)]
struct Queued {
    /// The [`head`] of the source's next key; inverted in a backward scan.
    head: u64,
    source: usize,
}

impl MergedVisible {
    /// Creates an empty scan. `sources` is the number of sources to reserve capacity for.
    pub(crate) fn new(question: Question, sources: usize) -> Self {
        let (sources, queue) = (Vec::with_capacity(sources), Vec::with_capacity(sources));
        MergedVisible { question, sources, queue, has_returned: false }
    }

    /// Adds a source. Sources must be added from newest to oldest, before the scan starts.
    pub(crate) fn add(&mut self, source: Visible) -> Result<()> {
        self.queue.insert(0, Queued { head: 0, source: self.sources.len() });
        self.sources.push((source, Next::default()));
        self.advance(0)
    }

    /// Moves to the next key, and returns its version, which may be a tombstone. An error ends the scan.
    #[inline(always)] // Spares a scan one copy of each version.
    pub(crate) fn next(&mut self) -> Result<Option<Version>> {
        if std::mem::take(&mut self.has_returned) {
            while let [first, second, ..] = self.queue[..]
                && first.head == second.head
                && self.sources[first.source].1.key == self.sources[second.source].1.key
            {
                self.advance(1)?;
            }
        }
        while let Some(first) = self.queue.first() {
            let version = &mut self.sources[first.source].1.version;
            if version.is_some() {
                self.has_returned = true;
                return Ok(version.take());
            }
            self.advance(0)?;
        }
        Ok(None)
    }

    /// The key of the version that [`MergedVisible::next`] has just returned.
    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        &self.sources[self.queue[0].source].1.key
    }

    /// Advances the source at position `at` of the queue, and restores the queue's order.
    fn advance(&mut self, mut at: usize) -> Result<()> {
        let mut moved = self.queue[at];
        let (source, next) = &mut self.sources[moved.source];
        if !source.advance(&self.question, next)? {
            self.queue.remove(at);
            return Ok(());
        }
        moved.head = match self.question.direction {
            Direction::Forward => head(&next.key),
            Direction::Backward => !head(&next.key),
        };
        while let Some(&other) = self.queue.get(at + 1).filter(|other| self.order(**other, moved).is_lt()) {
            self.queue[at] = other;
            at += 1;
        }
        self.queue[at] = moved;
        Ok(())
    }

    /// Orders sources by their next key. On equal keys, sources that have not found a visible version yet
    /// come first, then the rest from newest to oldest.
    #[inline]
    fn order(&self, a: Queued, b: Queued) -> Ordering {
        a.head.cmp(&b.head).then_with(|| {
            let (of_a, of_b) = (&self.sources[a.source].1, &self.sources[b.source].1);
            let keys = match self.question.direction {
                Direction::Forward => of_a.key.cmp(&of_b.key),
                Direction::Backward => of_b.key.cmp(&of_a.key),
            };
            keys.then_with(|| (of_a.version.is_some(), a.source).cmp(&(of_b.version.is_some(), b.source)))
        })
    }
}
