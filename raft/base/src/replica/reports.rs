//! Holds the home leader's knowledge of other groups' logs: the commit positions that groups of other replica
//! sets report, and the raft indexes of the committed locks of cross-group transactions. From these it builds
//! cuts, the home log records that assign revisions to those groups' entries.
//!
//! INVARIANT: when a commit position is recorded here, so is every lock up to that position, unless an
//! applied cut already covers the lock.

use engine::log::GroupId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sorted::VecMap;

use crate::state::{Cut, Place};
use crate::types::TxnId;

/// A commit report from a group's leader to the home leader.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    pub group: GroupId,
    pub committed: Place,
    /// The committed locks that have no cut yet, each with its raft index.
    pub locks: Vec<(u64, TxnId)>,
}

/// The reported commit position and the locks of each group.
#[derive(Default)]
pub struct Reports {
    groups: Mutex<VecMap<GroupId, Known>>,
}

#[derive(Default)]
struct Known {
    committed: Place,
    /// Transactions' locks, by raft index; an entry may have several.
    locks: std::collections::BTreeSet<(u64, TxnId)>,
}

impl Reports {
    /// Merges a report into its group's known commit position and locks. Reports may arrive late and in any
    /// order.
    pub fn record(&self, report: &Report) {
        let mut groups = self.groups.lock();
        let known = groups.entry(report.group).or_default();
        known.locks.extend(&report.locks);
        if report.committed.index > known.committed.index {
            known.committed = report.committed;
        }
    }

    /// Whether a leader of a later term than `report`'s has reported for the same group. A former leader with
    /// a stalled disk repeats its last report for as long as the stall lasts.
    pub fn is_superseded(&self, report: &Report) -> bool {
        self.committed(report.group).is_some_and(|known| known.term > report.committed.term)
    }

    /// Records a committed lock from this member's copy of a group's log.
    pub fn add_lock(&self, group: GroupId, index: u64, txn: TxnId) {
        self.groups.lock().entry(group).or_default().locks.insert((index, txn));
    }

    /// The term and index of the highest committed entry reported for `group`.
    pub fn committed(&self, group: GroupId) -> Option<Place> {
        self.groups.lock().get(&group).map(|known| known.committed)
    }

    pub fn locks(&self, group: GroupId) -> Vec<(u64, TxnId)> {
        self.groups.lock().get(&group).into_iter().flat_map(|known| known.locks.iter().copied()).collect()
    }

    /// The transactions that have a lock in the entries that `cut` covers.
    pub fn locks_in(&self, cut: &Cut) -> impl Iterator<Item = TxnId> + use<> {
        let passed = cut.from.index + 1..=cut.to.index;
        self.locks(cut.group).into_iter().filter(move |(index, _)| passed.contains(index)).map(|(_, txn)| txn)
    }

    /// Forgets the locks up to the end of `cut`, which has been applied.
    pub fn forget(&self, cut: &Cut) {
        if let Some(known) = self.groups.lock().get_mut(&cut.group) {
            known.locks.retain(|(index, _)| *index > cut.to.index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_report_moves_nothing_back_and_each_lock_is_in_one_cut() {
        let reports = Reports::default();
        let place = |index| Place { index, ..Place::default() };
        let lock = |index| (index, TxnId { number: index, ..TxnId::default() });
        reports.record(&Report { group: 2, committed: place(9), locks: vec![lock(8)] });
        reports.record(&Report { group: 2, committed: place(5), locks: vec![lock(5)] });
        assert_eq!(reports.committed(2), Some(place(9)));
        for (from, to, want) in [(0, 5, 5), (5, 9, 8)] {
            let cut = Cut { group: 2, from: place(from), to: place(to) };
            assert_eq!(Vec::from_iter(reports.locks_in(&cut).map(|txn| txn.number)), [want]);
        }
    }
}
