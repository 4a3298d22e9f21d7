//! Applies the logged changes (notes) of replica sets to the replicated state. The home evaluator applies
//! them to its own copies with the same functions.

use bytes::Bytes;
use engine::batch::{Change, Malformed, Op, StoredOp};
use engine::log::GroupId;
use engine::{KeyRange, Revision};

use super::{MoveJob, Moved, SetNote, SetState, Sets, Slice};
use crate::state::effects::{BodyAt, Effects, Transfer};
use crate::state::groups::{OpenLeases, Ranges};
use crate::state::home::HomeState;
use crate::types::sets::FIRST_SET;
use crate::types::{Lock, TxnId};

/// Assigns keys to a group of the set that holds them. Outside the first set, the group inherits the previous
/// owners' open leases.
pub fn assign(
    sets: &Sets,
    ranges: &mut Ranges,
    open_leases: &mut OpenLeases,
    keys: &KeyRange,
    group: GroupId,
) {
    if sets.of_group(group) != FIRST_SET {
        for (_, owner) in ranges.parts(keys) {
            open_leases.inherit(owner, group);
        }
    }
    ranges.assign(keys, group);
}

impl Sets {
    /// Applies, at `revision`, a note that changes only the sets' own state: any note except `Slice`,
    /// `Locked` and `Rows`.
    pub fn apply(&mut self, note: &SetNote, revision: i64) {
        let was_divided = self.is_divided();
        match *note {
            SetNote::Add(set) => {
                self.others.insert(set, SetState::default());
                self.highest = self.highest.max(set);
            }
            SetNote::Member { member, set } => _ = self.members.insert(member, set),
            SetNote::Group { group, set } => _ = self.groups.insert(group, set),
            SetNote::Drain { set, is_draining } => {
                if let Some(set) = self.others.get_mut(&set) {
                    set.is_draining = is_draining;
                }
            }
            SetNote::Remove(set) => {
                self.others.remove(&set);
                self.abandoned.remove(&set);
                self.members.retain(|_, of| *of != set);
            }
            SetNote::Queue { ref keys, to } => {
                self.abandoned.remove(&self.of_group(to));
                self.jobs.push_back(MoveJob {
                    keys: keys.clone(),
                    rest: keys.clone(),
                    to,
                    moved_keys: 0,
                    moved_bytes: 0,
                    made_boundary: false,
                });
            }
            SetNote::Abandon(ref reason) => {
                if let Some(job) = self.jobs.pop_front() {
                    self.abandoned.insert(self.of_group(job.to), reason.clone());
                }
            }
            SetNote::Cancel { count } => drop(self.jobs.drain(..self.jobs.len().min(count as usize))),
            SetNote::Defer => self.jobs.rotate_left(self.jobs.len().min(1)),
            SetNote::Pace(pace) => self.pace = pace,
            SetNote::Slice(_) | SetNote::Locked { .. } | SetNote::Rows { .. } => {
                unreachable!("{note:?} concerns more than the sets")
            }
        }
        if self.is_divided() != was_divided {
            self.division += 1;
            if !was_divided {
                self.divided_at = revision;
            }
        }
    }

    /// Applies a slice at `revision`.
    ///
    /// # Errors
    /// [`Malformed`] if the slice does not continue the first queued move.
    pub fn apply_slice(
        &mut self,
        slice: &Slice,
        ranges: &mut Ranges,
        open_leases: &mut OpenLeases,
        revision: i64,
    ) -> Result<(), Malformed> {
        let is_next = |job: &mut MoveJob| job.rest.start == slice.keys.start && job.to == slice.group;
        let job = self.jobs.pop_front_if(is_next).filter(|_| slice.epoch == self.epoch);
        let mut job = job.ok_or(Malformed("slice does not continue the first move"))?;
        let next = slice.keys.end.clone().filter(|end| job.rest.contains(end));
        let makes_boundary = next.as_ref().is_some_and(|next| ranges.around(next).start != next);
        if slice.from == slice.to {
            assign(self, ranges, open_leases, &slice.keys, slice.group);
        } else {
            ranges.assign(&slice.keys, slice.group);
            for (_, lease) in slice.live.iter().filter(|(_, lease)| *lease != 0) {
                open_leases.open(*lease, slice.group);
            }
            self.epoch += 1;
            // Without writes no compaction shortens the list, so it must not grow with each slice.
            let continues = |last: &mut Moved| {
                (last.from, last.to, last.revision) == (slice.from, slice.to, revision)
                    && last.keys.end.as_ref() == Some(&slice.keys.start)
            };
            let start = self
                .moved
                .pop_back_if(continues)
                .map_or_else(|| slice.keys.start.clone(), |last| last.keys.start);
            let keys = KeyRange { start, end: slice.keys.end.clone() };
            self.moved.push_back(Moved { keys, from: slice.from, to: slice.to, revision, epoch: self.epoch });
        }
        if job.made_boundary {
            // It fails if the previous slice has moved on meanwhile. The boundary is needed then.
            let _ = ranges.merge(&slice.keys.start);
        }
        if let Some(next) = next {
            job.rest.start = next;
            job.made_boundary = makes_boundary;
            job.moved_keys += slice.live.len() as u64;
            job.moved_bytes += slice.bytes;
            self.jobs.push_front(job);
        }
        Ok(())
    }

    /// Forgets the moves that no read and no watch can reach any more. Returns whether there were any.
    pub fn compact(&mut self, revision: i64) -> bool {
        let passed = self.moved.partition_point(|moved| moved.revision < revision);
        self.moved.drain(..passed);
        passed > 0
    }
}

impl HomeState {
    /// Whether this member has a group's log.
    pub fn is_local(&self, group: GroupId) -> bool {
        group == crate::types::HOME || self.sets.of_group(group) == self.own_set
    }

    /// Whether this member indexes a change of `key` made right after `revision`: its set must hold the key
    /// at `revision`.
    pub(in crate::state) fn indexes(&self, key: &[u8], revision: i64) -> bool {
        self.sets.highest == FIRST_SET || self.sets.holder(&self.ranges, key, revision) == self.own_set
    }

    /// Applies a replica set note from the home log. A `Slice` note is returned instead, since it takes
    /// effect only at the end of the batch.
    pub(in crate::state) fn set_note(
        &mut self,
        note: SetNote,
        effects: &mut Effects,
    ) -> Result<Option<Box<Slice>>, Malformed> {
        match note {
            SetNote::Slice(slice) => return Ok(Some(slice)),
            SetNote::Rows { .. } => return Err(Malformed("rows of a slice in the home group's log")),
            // The members of the group's set find the lock itself.
            SetNote::Locked { group, .. } if self.is_local(group) => {}
            SetNote::Locked { group, txn } => {
                self.locks.stand(group, Lock { txn, keys: Vec::new() }, &self.order)
            }
            note => {
                self.sets.apply(&note, self.revision);
                (effects.sets, effects.ranges, effects.members) = (true, true, true);
            }
        }
        Ok(None)
    }

    /// Applies a batch's slice, which takes effect at the end of the batch.
    pub(in crate::state) fn slice(&mut self, slice: &Slice, effects: &mut Effects) -> Result<(), Malformed> {
        if !self.follows_keys_alone {
            self.sets.apply_slice(slice, &mut self.ranges, &mut self.open_leases, self.revision)?;
        }
        (effects.sets, effects.ranges) = (true, true);
        if !slice.has_transfers() {
            return Ok(());
        }
        let sub = Revision::FIRST_TRANSFER_SUB.checked_add(slice.epoch).ok_or(Malformed("too many moves"))?;
        let at = Revision { main: self.revision, sub };
        if self.own_set == slice.to {
            effects.transfer = Some(Transfer { at, adopts: Some(slice.txn), writes: Vec::new() });
        } else if self.own_set == slice.from {
            let mut released = Effects::default();
            for (key, lease) in &slice.live {
                let op = Op { key: Bytes::clone(key), old_lease: *lease, change: Change::Delete };
                released.write(
                    at,
                    &StoredOp { op, compression: None },
                    BodyAt { segment: 0, offset: 0 },
                    false,
                );
            }
            effects.transfer = Some(Transfer { at, adopts: None, writes: released.writes });
        }
        Ok(())
    }
}

impl Effects {
    /// Adds a slice's rows to the pending transfer. Ignores them unless this member adopts the rows of `txn`
    /// in this batch.
    pub(in crate::state) fn rows(
        &mut self,
        txn: TxnId,
        modified: &[(i64, u32)],
        ops: &[StoredOp],
        at: BodyAt,
    ) -> Result<(), Malformed> {
        if ops.len() != modified.len() || ops.iter().any(|stored| stored.op.change == Change::Delete) {
            return Err(Malformed("rows of a slice do not match their revisions"));
        }
        let Some(transfer) = self.transfer.as_mut().filter(|transfer| transfer.adopts == Some(txn)) else {
            return Ok(());
        };
        let mut adopted = Effects::default();
        for (op, &(main, sub)) in ops.iter().zip(modified) {
            adopted.write(Revision { main, sub }, op, at, false);
        }
        // Each is new to this index, whatever its version.
        adopted.writes.iter_mut().for_each(|write| write.weight = 1);
        transfer.writes = adopted.writes;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn txn(number: u64) -> TxnId {
        TxnId { number, ..TxnId::default() }
    }

    /// A member of set 1, which has groups 2 and 3, after transaction 1 has moved all keys to group 2 at
    /// revision 5. The only key has lease 7, which was open for no group.
    fn moved() -> (HomeState, Effects) {
        let (mut state, mut effects) = (HomeState::default(), Effects::default());
        state.sets.groups.extend([(2, 1), (3, 1)]);
        (state.own_set, state.revision) = (1, 5);
        state.sets.apply(&SetNote::Queue { keys: KeyRange::all(), to: 2 }, 5);
        let (keys, live) = (KeyRange::all(), vec![("a".into(), 7)]);
        let slice = Slice { txn: txn(1), keys, group: 2, from: 0, to: 1, epoch: 0, live, bytes: 1 };
        state.slice(&slice, &mut effects).expect("it is the next slice");
        (state, effects)
    }

    #[test]
    fn a_lease_is_open_wherever_its_keys_move_outside_the_first_set() {
        let (mut state, _) = moved();
        assert!(state.open_leases.is_open(7, 2), "between sets, by the leases of the rows");
        assign(&state.sets, &mut state.ranges, &mut state.open_leases, &KeyRange::all(), 3);
        assert!(state.open_leases.is_open(7, 3), "within a set, by those of the previous owner");
    }

    #[test]
    fn the_rows_of_an_earlier_attempt_are_not_adopted() {
        let (_, mut effects) = moved();
        let value = Bytes::new();
        let change = Change::Put { create: Some(2), version: 1, lease: 0, value, value_crc: 0, value_at: 0 };
        let rows = [StoredOp { op: Op { key: "a".into(), old_lease: 0, change }, compression: None }];
        for (number, adopted) in [(0, 0), (1, 1)] {
            effects
                .rows(txn(number), &[(2, 0)], &rows, BodyAt { segment: 0, offset: 0 })
                .expect("they match");
            assert_eq!(effects.transfer.as_ref().expect("it adopts").writes.len(), adopted);
        }
    }

    #[test]
    fn a_move_is_listed_until_a_compaction_above_its_revision() {
        let (mut state, _) = moved();
        assert_eq!([5, 6].map(|revision| state.sets.compact(revision)), [false, true]);
    }
}
