//! Makes a leader's stalled disk show as a stalled sync, which is the only kind that `fitness` measures.
//!
//! A leader whose disk hangs in a read or a flush may have nothing left to sync: its followers wait for entries
//! that it cannot read, or its writes wait before they are proposed. Its heartbeats would then keep it in office
//! for good. A slow read is no proof of a stall, so the leader starts a sync, and that decides.
//!
//! INVARIANT: while a leader's progress waits for its disk, a sync of its log is pending, or starts at the next
//! check. A leader that waits for nothing writes nothing.

use std::sync::Arc;

use engine::Engine;

use crate::consensus::GroupSet;
use crate::replica::DiskReads;

/// Starts a sync on a leader that waits for its disk.
pub(crate) struct DiskProbe {
    pub(crate) engine: Arc<Engine>,
    pub(crate) reads: DiskReads,
}

impl DiskProbe {
    pub(super) fn check(&self, groups: &GroupSet) {
        let is_waiting =
            groups.home.is_reading_log() || self.reads.delays_writes() || self.engine.is_flush_overdue();
        // A leader with a full disk hands over anyway.
        if !is_waiting || self.engine.is_short_of_space() {
            return;
        }
        let all = groups.all();
        if let Some(led) = all.iter().find(|it| it.leads_in().is_some() && !it.standing().decides_alone) {
            led.start_sync();
        }
    }
}
