//! The coverage counters of the model of replica sets.

use super::Probe;

// Each event is followed by its minimum count per 1,000 runs.
crate::tally::events! {
    Revision 10_000,
    HomeElection 3_000,
    GroupElection 9_000,
    Crash 2_000,
    Compaction 3_000,
    GroupWrite 7_000,
    CrossSetWrite 1_000,
    TimedOut 2_000,
    PermissionChange 300,
    Revoke 4_000,
    FurtherPhase 300,
    FurtherGroup 90,
    Slice 4_000,
    MoveWithinSet 1_000,
    MoveBackAtOneRevision 300,
    CompactionAtMove 1_000,
    UnusedRows 10_000,
    List 7_000,
    Count 9_000,
    StaleEpoch 3_000,
    ReadCompacted 5_000,
    WatchEvent 7_000,
    MergedRevision 500,
    Progress 4_000,
    WatchCompacted 3_000,
    Install 8_000,
    TransferReplayed 6_000,
    StateCopied 1_000,
    Compared 20_000,
    Restored 40_000,
    SetAdded 400,
    SetRemoved 100,
    OldBinaryRefuses 300,
    StuckRevoke 400,
}

impl Probe {
    pub(super) fn count(&mut self, event: Event) {
        self.tally.add_to(event, 1);
    }
}
