//! Defines the cursor of a range read: the keys that remain to be scanned, at one revision and in one
//! direction.

use std::sync::Arc;

use engine::{Direction, KeyRange, Space};

use crate::eval::{EngineView, Row, RowFilter, after, key_range};
use crate::remote::{Page, Remote};
use crate::types::request::{Range, SortOrder};
use crate::types::sets::SentRow;
use crate::types::{Boxed, Result, boxed};

/// A cursor over the remaining rows of a range, in ascending or descending key order.
#[derive(Clone)]
pub(super) struct Cursor {
    pub(super) remote: Arc<Remote>,
    /// The value of `AppliedState::division` when the read began. If it changes, keys may have moved to
    /// another set.
    division: Option<u64>,
    /// The keys that are not scanned yet.
    left: KeyRange,
    direction: Direction,
    revision: i64,
    filter: RowFilter,
    /// Whether `left` has no more rows.
    ended: bool,
}

impl Cursor {
    pub(super) fn new(remote: Arc<Remote>, request: &Range, revision: i64) -> Self {
        let descends = request.sort_order == SortOrder::Descend;
        Cursor {
            division: remote.applied.division(),
            remote,
            left: key_range(&request.key, &request.range_end),
            direction: if descends { Direction::Backward } else { Direction::Forward },
            revision,
            filter: RowFilter::of(request),
            ended: false,
        }
    }

    /// Whether this member's own index has all rows. Once false, it stays false.
    pub(super) fn is_local(&self) -> bool {
        self.division.is_some() && self.remote.applied.division() == self.division
    }

    /// Fetches the next page from the replica set that holds the next keys, and returns the rows that pass
    /// the filter. It may scan fewer keys than `page` allows.
    pub(super) fn fetch(&mut self, page: Page) -> Boxed<'_, Result<Vec<SentRow>>> {
        boxed(async move {
            let page = Page { is_descending: self.direction == Direction::Backward, ..page };
            let (mut rows, rest) = self.remote.page(&self.left, self.revision, page).await?;
            match rest {
                Some(rest) => self.left = rest,
                None => (self.left.end, self.ended) = (Some(self.left.start.clone()), true),
            }
            rows.retain(|row| self.filter.admits(row.modified.0, row.create));
            Ok(rows)
        })
    }

    /// Whether the filter may skip rows.
    pub(super) fn is_filtered(&self) -> bool {
        !self.filter.is_open()
    }

    /// Whether all rows were returned.
    pub(super) fn has_ended(&self) -> bool {
        self.ended
    }

    /// Scans `keys` more keys, and appends those that pass the filter to `out`. Reads table blocks.
    ///
    /// The scan has no effect unless [`Cursor::is_local`] still holds afterwards. The caller must already
    /// hold a view, so that the rows' values are not moved.
    pub(super) fn step(&mut self, view: &EngineView<'_>, keys: usize, out: &mut Vec<Row>) -> Result<()> {
        let mut found = Vec::with_capacity(keys);
        let engine = view.engine();
        engine.scan(Space::Kv, &self.left, self.revision, self.direction, keys, &mut found)?;
        if !self.is_local() {
            return Ok(());
        }
        self.ended = found.len() < keys;
        if let Some(last) = found.last() {
            self.move_behind(&last.key.clone());
        }
        out.reserve(found.len());
        out.extend(found.into_iter().map(Row::from).filter(|row| self.filter.passes(row)));
        Ok(())
    }

    /// The prefix range that ends where this cursor's range does, if the remaining keys are all within it. A
    /// later page of a list has such a range.
    pub(super) fn enclosing_prefix(&self) -> Option<KeyRange> {
        let len = self.left.end.as_ref()?.len();
        Some(KeyRange::prefix(self.left.start.get(..len)?)).filter(|prefix| prefix.end == self.left.end)
    }

    /// Positions the cursor right after `key`, even if that moves it back.
    pub(super) fn go_behind(&mut self, key: &bytes::Bytes) {
        self.ended = false;
        self.move_behind(key);
    }

    fn move_behind(&mut self, key: &bytes::Bytes) {
        match self.direction {
            Direction::Forward => self.left.start = after(key),
            Direction::Backward => self.left.end = Some(key.clone()),
        }
    }
}
