//! Applies cuts, which assign revisions to the transactions that other groups have committed.

use engine::Revision;
use engine::batch::{Decoder, Item, Malformed};
use engine::log::GroupId;

use super::effects::{BodyAt, Effects, Numbering};
use super::groups::Cut;
use super::home::{GroupState, HomeState};
use super::note::Note;
use super::sets::SetNote;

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

    /// Applies a batch of another group, whose transactions get the revisions after `revision`. Returns the last revision.
    ///
    /// # Errors
    /// [`Malformed`] if the batch has an item that is invalid in such a group's log.
    pub fn number(
        &mut self,
        group: GroupId,
        mut batch: Decoder,
        mut revision: i64,
        at: BodyAt,
        want_events: bool,
        effects: &mut Effects,
    ) -> Result<i64, Malformed> {
        effects.dictionaries |= self.dictionaries.pass(group, batch.header().s0_seen);
        let mut ops = Vec::new();
        while let Some(item) = batch.next_stored(&mut ops)? {
            match item {
                Item::Txn => {
                    revision += 1;
                    for (sub, op) in ops.iter().enumerate() {
                        let sub = u32::try_from(sub)
                            .map_err(|_| Malformed("too many operations in a transaction"))?;
                        effects.write(Revision { main: revision, sub }, op, at, want_events);
                    }
                }
                Item::Note(bytes) => match Note::decode(&bytes)? {
                    Note::Fence | Note::Mark => {}
                    Note::Lock(_) | Note::LeaseLock { .. } if self.follows_keys_alone => {}
                    Note::Lock(lock) => self.locks.stand(group, lock, &self.order),
                    Note::LeaseLock { txn, id } => self.locks.stand_on_lease(group, txn, id, &self.order),
                    Note::Set(SetNote::Rows { txn, modified }) => {
                        batch.next_stored(&mut ops)?;
                        effects.rows(txn, &modified, &ops, at)?;
                    }
                    _ => return Err(Malformed("note is valid only in the home group")),
                },
            }
        }
        Ok(revision)
    }
}
