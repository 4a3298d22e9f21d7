//! Refreshes a group evaluator's copy of the applied state. This text explains why the evaluator can safely
//! read that state while the state machine changes it on another thread.
//!
//! The state machine changes the STATE entry by entry. Later it publishes several entries at once, in this
//! order: permissions, the engine's index, dictionaries, ranges, the applied index, the group's `numbered`
//! (its last entry that has revisions). The evaluator does not pause the state machine, so each read may see
//! a later moment than the one before, and the state may be ahead of the index. The state holds only
//! committed entries.
//!
//! CLAIM: when a write is evaluated, the index or `pending` (the group's writes that have no revision yet)
//! has every earlier change of its keys, and no other change of them can come before its own. Such a change
//! has one of three origins:
//! * This group. Its rows are in `pending` until `numbered`, which is published after the index, has passed
//!   it. A new leader first waits until `numbered` has passed its first batch (its fence).
//! * The home leader, while this group owns the keys. The home leader must first lock the keys, or their lease,
//!   in this group.
//!   The evaluator keeps a lock until the applied index has reached the entry that ends it: see
//!   [`GroupEvaluator::refresh`]. A new leader takes over the locks listed in the state. It then waits for
//!   the applied index to catch up, because the state may have dropped locks whose writes are not in the
//!   index yet.
//! * An earlier owner. Ranges are published after the index, and ownership is checked before the index is
//!   read. A range is given away only under a lock, and ranges are published before the applied index: so the
//!   evaluator knows of the loss before it drops the lock.
//!
//! So a write's keys are pending, or the same at every revision from the ownership check on, and it does not
//! matter which of those revisions the engine's view has. If a compaction passes that revision meanwhile, the
//! read fails and the write is routed again.
//!
//! Permissions change under a lock of all keys, and are published first. Whether a lease is open (this group
//! may attach keys to it) is read from the state, ahead of the index. That is safe: an open lease ends only
//! under a lock of this group, which holds back puts with the lease, and the state has closed the lease
//! before the evaluator drops that lock. Alarms and versions may be ahead as well, since they say nothing of
//! a key's contents.
//!
//! Quota usage is published before `numbered`. Between the two a batch counts twice, but none of its
//! responses has been sent yet.

use sorted::VecSet;

use super::GroupEvaluator;
use crate::types::TxnId;
use crate::types::request::Alarm;

/// A copy of the applied state that every write needs. It is taken once per evaluator turn, since the state
/// machine holds the state's lock for whole batches.
#[derive(Default)]
pub(super) struct Visible {
    pub(super) alarms: VecSet<Alarm>,
    /// The compaction revision; −1 before the first compaction.
    pub(super) compacted: i64,
    /// The applied index. The compressor uses no dictionary that was superseded by then.
    pub(super) index: u64,
}

impl GroupEvaluator {
    /// Starts a turn: drops the locks of transactions that have ended, and copies [`Visible`].
    ///
    /// Waits only if a lock has ended in entries that are still being published. The index to wait for is
    /// fixed at the start, so later entries cannot prolong the wait.
    pub(super) async fn refresh(&mut self) {
        let applied = &self.io.applied;
        if !self.locks.is_empty() {
            let ended: Vec<TxnId> = {
                let locks = applied.locks();
                self.locks.keys().copied().filter(|txn| locks.is_over(*txn)).collect()
            };
            if !ended.is_empty() {
                applied.until_index(applied.position().1).await;
                for txn in &ended {
                    self.locks.remove(txn);
                    self.locked_leases.remove(txn);
                }
            }
        }
        let frozen = self
            .locked_leases
            .iter()
            .filter(|(txn, _)| self.locks.get(txn).is_some_and(|lock| lock.keys.is_empty()));
        self.frozen_leases = frozen.map(|(_, lease)| *lease).collect();
        let summary = applied.summary();
        self.visible = Visible {
            alarms: summary.alarms.into_iter().collect(),
            compacted: summary.compacted,
            index: applied.index(),
        };
    }
}
