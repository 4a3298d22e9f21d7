//! Scans the keys of a range that exist at a revision.
//!
//! The scan steps over short stretches of tombstones. In a long one, such as the consumed part of a queue, it
//! finds the next live key by a binary search on key counts, and seeks there. At most one block per table, or
//! one leaf per memtable, then remains to be scanned.

use bytes::Bytes;

use super::view::View;
use crate::error::Result;
use crate::table::merged::MergedVisible;
use crate::table::visible::Question;
use crate::table::{Direction, KeyRange, Version};

/// Number of consecutive tombstones after which a scan binary-searches for the next live key. Iterating over
/// this many costs about as much as the search.
const TOMBSTONES_WALKED: u64 = 256;

/// A range scan that returns only live keys, skipping tombstones.
#[derive(Debug)]
pub(crate) struct LiveKeys {
    merged: MergedVisible,
    /// Whether key counts may be used to skip tombstones; `false` once a scrub has found them wrong.
    trusts_counts: bool,
    /// Number of tombstones that the scan has iterated over so far.
    pub(crate) tombstones: u64,
}

impl LiveKeys {
    /// Starts a scan. `expected_keys` is only a sizing hint, not a limit.
    pub(crate) fn new(
        view: &View,
        question: Question,
        expected_keys: usize,
        trusts_counts: bool,
    ) -> Result<Self> {
        Ok(LiveKeys { merged: view.visible(question, expected_keys)?, trusts_counts, tombstones: 0 })
    }

    /// The scan's parameters. Their range shrinks when the scan skips tombstones.
    pub(crate) fn question(&self) -> &Question {
        &self.merged.question
    }

    /// The key of the version that [`LiveKeys::next`] has just returned.
    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        self.merged.key()
    }

    /// The version of the next live key. `view` must be the view that the scan was started in.
    #[inline(always)] // Spares a scan one copy of each version.
    pub(crate) fn next(&mut self, view: &View) -> Result<Option<Version>> {
        let skip_at = self.tombstones + TOMBSTONES_WALKED;
        loop {
            match self.merged.next()? {
                Some(version) if version.is_tombstone() => {
                    self.tombstones += 1;
                    if self.tombstones == skip_at && self.trusts_counts {
                        self.skip(view)?;
                    }
                }
                next => return Ok(next),
            }
        }
    }

    /// Seeks to shortly before the first live key after the current one.
    #[cold]
    fn skip(&mut self, view: &View) -> Result<()> {
        let Question { space, direction, .. } = *self.question();
        let rest = self.question().range.after(self.key(), direction);
        let mut search = Bisection { view, question: self.question(), window: rest.clone() };
        for row in view.tables.meeting(space, &rest) {
            // Only the first table can start in another space.
            search.narrow(|window| window.middle(&row[1..], |table| &table.footer().first.1))?;
            for index in row.iter().map(|table| table.index()) {
                search.narrow(|window| {
                    window.middle(&index.blocks[index.of(space)], |block| &block.first_key)
                })?;
            }
        }
        for memtable in view.memtables() {
            search.narrow(|window| memtable.middle(space, window))?;
        }
        let range = match direction {
            Direction::Forward => KeyRange { start: search.window.start, ..rest },
            Direction::Backward => KeyRange { end: search.window.end, ..rest },
        };
        self.merged = view.visible(Question { range, ..*self.question() }, usize::MAX)?;
        Ok(())
    }
}

struct Bisection<'a> {
    view: &'a View,
    question: &'a Question,
    /// The key range that contains the next live key, if there is one.
    window: KeyRange,
}

impl Bisection<'_> {
    /// Halves the window for as long as `middle` finds a key to split it at.
    fn narrow(&mut self, middle: impl Fn(&KeyRange) -> Option<Bytes>) -> Result<()> {
        let Question { space, main, direction, .. } = *self.question;
        while let Some(middle) = middle(&self.window) {
            let lower = KeyRange { start: self.window.start.clone(), end: Some(middle.clone()) };
            let upper = KeyRange { start: middle, end: self.window.end.clone() };
            let (near, far) = match direction {
                Direction::Forward => (lower, upper),
                Direction::Backward => (upper, lower),
            };
            self.window = if self.view.count(space, &near, main)? == 0 { far } else { near };
        }
        Ok(())
    }
}
