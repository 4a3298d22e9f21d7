//! Handles leases with keys in groups other than home: opens a lease for a group, which lets that group
//! attach keys to it, and determines the locks that a revocation needs.
//!
//! The first put with a lease in a group runs here, as a transaction over several groups, and opens the lease
//! for that group. From then on the group attaches keys by itself. Any group may detach or delete its keys.
//!
//! A revocation locks the attached keys, and the lease itself in the groups that it is open for. Once those
//! locks are held, all attachments are applied here and no more can follow. If a key was attached meanwhile
//! and is not locked, a second phase locks it, while the first phase's locks remain held.
//!
//! A LARGE REVOCATION, of more keys than fit into a batch, never lists them. It locks only the lease, in every
//! group that may have one of its keys. Those groups then hold back the writes that touch a key of the lease,
//! and the keys are read part by part as they are deleted.

use engine::KeyRange;
use engine::log::GroupId;

use super::HomeEvaluator;
use super::machines::Transaction;
use crate::state::Note;
use crate::types::{HOME, Result};

impl HomeEvaluator {
    /// Lets a group attach keys to those of `leases` that exist.
    pub(super) fn open_leases_for(&mut self, group: GroupId, leases: &[i64], notes: &mut Vec<Note>) {
        for &id in leases {
            if self.lessor.exists(id) && self.layout.open_leases.open(id, group) {
                notes.push(Note::LeaseOpen { id, group });
            }
        }
    }

    /// The keys that the revocation of `lease` must lock, in order: the whole key space for a large
    /// revocation, and `None` if it concerns only the home group. No batch in flight from this evaluator may
    /// change the lease's attachments.
    pub(super) fn keys_of_revocation(&self, lease: i64) -> Result<Option<Vec<KeyRange>>> {
        if self.layout.groups.is_empty() {
            return Ok(None);
        }
        let keys = self.attached_ranges(lease)?;
        let is_open = self.layout.open_leases.groups(lease).next().is_some();
        let needs_locks = is_open || keys.iter().any(|keys| self.layout.ranges.owner_of(keys) != Some(HOME));
        // Lock the home group's keys too, so that they do not move meanwhile.
        Ok((needs_locks || keys == [KeyRange::all()]).then_some(keys))
    }

    /// The keys of a lease in order, or the whole key space if they are too many for one batch.
    fn attached_ranges(&self, lease: i64) -> Result<Vec<KeyRange>> {
        if self.attached_count(lease)? > self.io.config.part_keys as u64 {
            return Ok(vec![KeyRange::all()]);
        }
        Ok(self.attached_keys(lease)?.iter().map(|key| KeyRange::single(key)).collect())
    }

    /// The keys that a revocation must lock in a further phase, if the lease has keys or open groups that are
    /// not locked.
    pub(super) fn keys_of_next_phase(
        &self,
        lease: i64,
        running: &Transaction,
    ) -> Result<Option<Vec<KeyRange>>> {
        if running.is_large_revocation() {
            return Ok(None);
        }
        let is_locked = |key: &KeyRange| {
            running.keys.binary_search_by_key(&(&key.start, &key.end), |of| (&of.start, &of.end)).is_ok()
        };
        // A move may have opened it for another group.
        let is_closed =
            self.layout.open_leases.groups(lease).all(|group| running.lease_locks.contains(&group));
        // Even the home group's keys need a claim, since a large deletion may have taken them into a part.
        let attached = self.attached_ranges(lease)?;
        Ok((!is_closed || !attached.iter().all(is_locked)).then_some(attached))
    }
}
