//! The state of the model, and its faults: an election that the leader misses, and restores.

use super::read::{READER, Read};
use super::{Rules, Scenario, Step};

/// The index of a write that the previous leader applied. All members have it, and none knows yet that it is
/// committed.
const INHERITED: u8 = 1;
/// The leader's first entry.
pub(super) const OWN: u8 = 2;
/// The leader's last entry.
pub(super) const LAST: u8 = 3;
/// Stands for the write of the next leader.
pub(super) const NEW: u8 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Follower {
    /// The last index of the leader's log that this follower has.
    pub(super) log: u8,
    pub(super) applied: u8,
    pub(super) is_in_next_term: bool,
    /// No request of the leader has matched this follower's log since the follower started.
    pub(super) is_unmatched: bool,
    is_restored: bool,
    /// Used only by the checker. The follower forgot a vote, but no entry whose acknowledgement the leader
    /// had received, and was not quarantined since. It and the leader cannot distinguish that from a restart
    /// with the third member down, after which they must serve.
    pub(super) is_undetectable: bool,
}

/// What the leader knows of a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Progress {
    /// openraft's matching index. The acknowledgements of `matching + 1..=sent` are in flight.
    pub(super) matching: u8,
    pub(super) sent: u8,
    /// The highest index that the follower has acknowledged since its readmission.
    pub(super) acknowledged: u8,
    pub(super) is_quarantined: bool,
    pub(super) is_readmitted: bool,
    /// The commit index in the last append or notice. A notice is held while the leader's is higher.
    pub(super) sent_commit: u8,
    /// The highest read index that the follower was given.
    pub(super) awaited: u8,
}

/// The state of one round of heartbeats to the followers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Round {
    /// A follower that counts has responded: with the leader, that is a quorum.
    pub(super) has_quorum: bool,
    /// Only for the bugs that use openraft's times: the index that a notice follows, if it was queued during
    /// the round.
    pub(super) notice_after: [u8; 2],
}

/// The round that ends quarantines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Readmission {
    pub(super) round: Round,
    /// The followers that were quarantined when the round started.
    pub(super) waiting: [bool; 2],
    /// The followers that have accepted a heartbeat while quarantined.
    pub(super) accepted: [bool; 2],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct World {
    pub(super) followers: [Follower; 2],
    pub(super) progress: [Progress; 2],
    /// The leader's commit index. Invariant: applied <= committed.
    pub(super) committed: u8,
    pub(super) applied: u8,
    pub(super) readmission: Option<Readmission>,
    pub(super) read: Read,
}

impl World {
    pub(super) fn new() -> World {
        let progress =
            Progress { matching: INHERITED, sent: INHERITED, acknowledged: INHERITED, ..Progress::default() };
        World {
            followers: [Follower { log: INHERITED, ..Follower::default() }; 2],
            progress: [progress; 2],
            ..World::default()
        }
    }

    /// The newest write that a client may have seen.
    pub(super) fn visible(&self) -> u8 {
        if self.is_deposed() {
            return NEW;
        }
        self.followers.iter().map(|follower| follower.applied).fold(self.applied.max(INHERITED), u8::max)
    }

    pub(super) fn is_deposed(&self) -> bool {
        self.followers.iter().any(|follower| follower.is_in_next_term)
    }

    pub(super) fn fault_steps(&self, rules: Rules, step: &mut Step) {
        let restorable = match rules.scenario {
            Scenario::Notices => return,
            Scenario::OneRestore => 1,
            Scenario::TwoRestores => 2,
        };
        if !self.is_deposed() {
            // The follower with the longer log wins, and commits its write.
            step(&|world| world.followers.iter_mut().for_each(|follower| follower.is_in_next_term = true));
        }
        for (n, follower) in self.followers.iter().enumerate().take(restorable) {
            let has_last_copy = follower.is_in_next_term && !self.followers[1 - n].is_in_next_term;
            if !follower.is_restored && !has_last_copy {
                (0..=follower.log).for_each(|log| step(&|world| world.restore(n, log)));
            }
        }
    }

    /// Restarts a follower on a copy from the leader's term. Acknowledgements that it has sent may still
    /// arrive.
    fn restore(&mut self, n: usize, log: u8) {
        let is_undetectable = self.followers[n].is_in_next_term && log >= self.progress[n].acknowledged;
        self.followers[n] =
            Follower { log, is_unmatched: true, is_restored: true, is_undetectable, ..Follower::default() };
        if n == READER && self.read.is_at_follower() {
            self.read = Read::NotStarted;
        }
    }
}
