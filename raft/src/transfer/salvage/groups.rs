//! Replays the logs of the raft groups other than home during a salvage.
//!
//! Their entries are normally ordered by cuts: records in the home group's log that assign revisions to them.
//! An entry without a surviving cut is ordered by the index up to which its leader had applied the home log.
//! That keeps the changes of each key in order, because a key passes from one group's log to another's only
//! through an entry of the home log.

use engine::Revision;
use engine::batch::Decoder;
use engine::log::GroupId;

use super::replay::{Cursor, Replay, malformed};
use super::rows::Row;
use crate::state::{Cut, GroupItem, Slice, next_group_item};
use crate::types::{HOME, Result};

impl Replay {
    /// Positions each group's cursor at the last flush, which is at index `flushed` of the home log. Groups
    /// that were retired before the flush get no cursor.
    pub(super) fn start_groups(&mut self, flushed: u64) {
        self.cursors.retain(|group, _| *group == HOME);
        for (group, log) in self.entries.groups.iter().filter(|(group, _)| **group != HOME) {
            let stored =
                self.home.groups.get(group).filter(|_| self.home.index == flushed).map(|it| it.numbered);
            let index = stored.map(|it| it.index).or_else(|| self.index.applied.groups.get(group).copied());
            if index.is_some() || log.home_seen > flushed {
                self.cursors
                    .insert(*group, Cursor { index: index.unwrap_or(0), order: stored.map(|it| it.order) });
            }
        }
    }

    pub(super) fn apply_cut(&mut self, cut: &Cut, slice: Option<&Slice>) -> Result<()> {
        let (Cut { group, from, to }, end) = (*cut, self.revision + cut.revisions());
        if to.index > from.index && (self.is_own(group) || self.entries.groups.contains_key(&group)) {
            self.cursors.insert(group, Cursor { index: from.index, order: Some(from.order) });
            let last = self.entries.seek(group, to.index)?;
            if cut.revisions() == 0 && slice.is_none() {
                // Its entries change no key, so they need not be intact.
            } else if last
                .is_some_and(|last| last.term < to.term || last.index == to.index && last.term != to.term)
            {
                // This member has uncommitted entries in their place.
                self.gap(group, from.index + 1..=to.index)?;
            } else {
                self.advance(group, to.index, slice)?;
            }
            self.cursors.insert(group, Cursor { index: to.index, order: Some(to.order) });
            if self.revision < end {
                self.restart_overlap();
            }
        }
        self.revision = self.revision.max(end);
        Ok(())
    }

    /// Applies the group entries that no cut covers, and that were proposed when their leader's applied home
    /// index was at most `home_index`.
    pub(super) fn apply_uncut(&mut self, home_index: u64) -> Result<()> {
        loop {
            let mut next = Vec::new();
            for (&group, cursor) in self.cursors.iter().filter(|(group, _)| **group != HOME) {
                let last = self.entries.last(group);
                match self.entries.seek(group, cursor.index + 1)? {
                    Some(entry) => {
                        let batch = Decoder::new(entry.body).ok();
                        let has_txns = batch.as_ref().is_some_and(|it| !it.is_at_note());
                        next.push((batch.map_or(0, |it| it.header().s0_seen), group, entry.index, has_txns));
                    }
                    None if cursor.index < last => next.push((u64::MAX, group, last, false)),
                    None => {}
                }
            }
            let first = next.into_iter().min().filter(|(seen, ..)| *seen <= home_index);
            let Some((_, group, index, has_txns)) = first else { return Ok(()) };
            if has_txns {
                self.renumber();
            }
            self.advance(group, index, None)?;
        }
    }

    pub(super) fn apply_group(
        &mut self,
        entry: (GroupId, u64),
        mut batch: Decoder,
        slice: Option<&Slice>,
    ) -> Result<()> {
        let (mut ops, failed) = (Vec::new(), malformed(entry));
        while let Some(item) = next_group_item(&mut batch, &mut self.revision, &mut ops).map_err(failed)? {
            let (txn, modified) = match item {
                GroupItem::Rows { txn, modified } => (txn, modified),
                GroupItem::Txn => {
                    self.apply_txn(entry, &ops);
                    continue;
                }
                GroupItem::Lock(_) | GroupItem::LeaseLock { .. } => continue,
            };
            // A lost home entry may have had their slice.
            let is_adopted = slice.is_some_and(|slice| slice.txn == txn);
            if is_adopted || self.report.is_state_incomplete {
                for (stored, (main, sub)) in ops.iter().zip(modified) {
                    // At position 0, every hole makes the row possibly stale.
                    let position = Revision { main: if is_adopted { self.revision } else { 0 }, sub: 0 };
                    let mut row = Row::logged(stored, position, entry);
                    row.origin = Some(Revision { main, sub });
                    self.insert(&stored.op.key, row);
                }
            }
        }
        Ok(())
    }
}
