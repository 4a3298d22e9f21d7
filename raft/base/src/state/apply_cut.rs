//! Applies cuts, which assign revisions to the transactions that other groups have committed.

use engine::Revision;
use engine::batch::Malformed;
use engine::log::Entry;

use super::effects::{BodyAt, Effects};
use super::groups::Cut;
use super::home::{GroupState, HomeState};
use super::numbering::{CutCursor, GroupItem, Numbering, next_group_item};

impl HomeState {
    /// Assigns revisions to the transactions that other groups have committed.
    pub(super) fn cut(&mut self, cuts: Vec<Cut>) -> Result<Numbering, Malformed> {
        let after = self.revision;
        for cut in &cuts {
            if self.follows_keys_alone {
                // A replay from the middle of the log learns the end of the previous cut only from this one.
                let group = || GroupState { numbered: cut.from, ..GroupState::default() };
                self.groups.entry(cut.group).or_insert_with(group);
            }
            let group = self.groups.get_mut(&cut.group).ok_or(Malformed("cut of an unknown group"))?;
            if group.numbered != cut.from {
                return Err(Malformed("cut does not start where the previous one ended"));
            }
            group.numbered = cut.to;
            self.revision += cut.revisions();
            self.history_bytes += cut.to.bytes - cut.from.bytes;
        }
        Ok(Numbering { after, cuts })
    }

    /// Applies the `entry` at [`CutCursor::next_index`]. Returns whether it is a valid batch.
    ///
    /// # Errors
    /// [`Malformed`] if the batch has an item that is invalid in such a group's log.
    pub fn number(
        &mut self,
        cursor: &mut CutCursor,
        entry: &Entry,
        want_events: bool,
        effects: &mut Effects,
    ) -> Result<bool, Malformed> {
        let Some(mut batch) = cursor.place.pass((entry.term, entry.index), &entry.body)? else {
            return Ok(false);
        };
        let (group, at, mut ops) = (cursor.cut.group, BodyAt::of(entry), Vec::new());
        effects.dictionaries |= self.dictionaries.pass(group, batch.header().s0_seen);
        while let Some(item) = next_group_item(&mut batch, &mut cursor.revision, &mut ops)? {
            match item {
                GroupItem::Txn => {
                    for (sub, op) in ops.iter().enumerate() {
                        let sub = u32::try_from(sub)
                            .map_err(|_| Malformed("too many operations in a transaction"))?;
                        effects.write(Revision { main: cursor.revision, sub }, op, at, want_events);
                    }
                }
                GroupItem::Rows { txn, modified } => effects.rows(txn, &modified, &ops, at)?,
                GroupItem::Lock(_) | GroupItem::LeaseLock { .. } if self.follows_keys_alone => {}
                GroupItem::Lock(lock) => self.locks.stand(group, lock, &self.order),
                GroupItem::LeaseLock { txn, id } => self.locks.stand_on_lease(group, txn, id, &self.order),
            }
        }
        Ok(true)
    }
}
