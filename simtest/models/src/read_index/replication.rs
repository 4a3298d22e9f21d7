//! Appends, commit notices, heartbeats and quarantines: `network`, `notices` and `reversions` of
//! `raft/replication/src/consensus/`, and openraft.

use super::read::Read;
use super::world::{LAST, OWN, Readmission, Round, World};
use super::{Bug, Rules, Scenario, Step};

/// The response to a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Response {
    /// The follower has a higher vote. A real leader would step down; the model's continues as if the
    /// response were lost.
    HigherVote,
    Quarantined,
    Trusted,
}

impl World {
    pub(super) fn replication_steps(&self, rules: Rules, step: &mut Step) {
        if self.applied < self.committed {
            step(&|world| world.applied += 1);
        }
        for (n, progress) in self.progress.iter().enumerate() {
            if progress.sent < LAST {
                step(&|world| world.append(n, rules));
            }
            if progress.matching < progress.sent {
                step(&|world| world.receive_acknowledgement(n, rules));
            }
            if progress.sent_commit < self.committed {
                // The leader sends a commit notice, which gets no response.
                step(&|world| _ = world.send(n, progress.sent, rules));
            }
            step(&|world| world.openraft_heartbeat(n, rules));
        }
        self.readmission_steps(rules, step);
    }

    /// Sends a round's heartbeat to follower `n`. It has no commit index, and openraft does not see the
    /// response.
    pub(super) fn heartbeat(&mut self, n: usize, rules: Rules) -> Response {
        if self.followers[n].is_in_next_term {
            return Response::HigherVote;
        }
        let previous = if rules.has(Bug::HeartbeatWithoutLogId) { 0 } else { self.progress[n].matching };
        let is_match = self.deliver(n, previous);
        if self.admits(n, previous, is_match, rules) { Response::Trusted } else { Response::Quarantined }
    }

    fn openraft_heartbeat(&mut self, n: usize, rules: Rules) {
        if self.heartbeat(n, rules) != Response::Trusted {
            return;
        }
        let progress = &mut self.progress[n];
        if self.followers[n].log < progress.matching {
            // As with openraft's `allow_log_reversion`, replication to this follower starts over.
            (progress.matching, progress.sent) = (0, 0);
        } else if rules.scenario == Scenario::Notices {
            self.followers[n].applied = self.committed.min(self.followers[n].log);
        }
    }

    /// Whether the follower accepts a request that follows `previous`.
    fn deliver(&mut self, n: usize, previous: u8) -> bool {
        let follower = &mut self.followers[n];
        let is_match = !follower.is_in_next_term && previous <= follower.log;
        follower.is_unmatched &= !is_match;
        is_match
    }

    /// Sends the entries up to `last`, if any, and the commit index. Returns whether the follower accepts
    /// them.
    fn send(&mut self, n: usize, last: u8, rules: Rules) -> bool {
        if !self.deliver(n, self.progress[n].sent) {
            return false;
        }
        self.followers[n].log = self.followers[n].log.max(last);
        self.progress[n].sent = last;
        if rules.scenario == Scenario::Notices {
            self.progress[n].sent_commit = self.committed;
            self.followers[n].applied = self.committed.min(last);
        }
        true
    }

    /// Sends follower `n` its next entry. A conflict is ignored here, since the next heartbeat finds it too.
    fn append(&mut self, n: usize, rules: Rules) {
        if self.send(n, self.progress[n].sent + 1, rules) && rules.scenario == Scenario::TwoRestores {
            self.receive_acknowledgement(n, rules);
        }
    }

    fn receive_acknowledgement(&mut self, n: usize, rules: Rules) {
        let index = self.progress[n].matching + 1;
        if !self.admits(n, index, true, rules) {
            self.progress[n].sent = index - 1;
            return;
        }
        self.progress[n].matching = index;
        let commits = index >= OWN && index > self.committed;
        if commits {
            self.committed = index;
            if rules.scenario != Scenario::Notices {
                self.applied = index;
            }
        }
        let (sent, is_undetectable) =
            (self.progress.map(|progress| progress.sent), self.followers[n].is_undetectable);
        if let Some(round) = self.round_by_heartbeat_time(rules) {
            // With the bug, a response is dated by the last queued request that ends at or before its log id.
            round.has_quorum |= round.notice_after[n] == index && !is_undetectable;
            if commits {
                round.notice_after = sent;
            }
        }
    }

    fn round_by_heartbeat_time(&mut self, rules: Rules) -> Option<&mut Round> {
        match (rules.bug?, &mut self.read) {
            (Bug::ReadByHeartbeatTime, Read::InRound(_, round)) => Some(round),
            (Bug::ReadmitByHeartbeatTime, _) => Some(&mut self.readmission.as_mut()?.round),
            _ => None,
        }
    }

    /// Models `Reversions::admits` for a response that reports a match or a conflict at `index`.
    fn admits(&mut self, n: usize, index: u8, is_match: bool, rules: Rules) -> bool {
        let progress = &mut self.progress[n];
        if progress.is_quarantined {
            return false;
        }
        if is_match {
            progress.acknowledged = progress.acknowledged.max(index);
        } else if index <= progress.acknowledged && !rules.has(Bug::NoQuarantine) {
            progress.is_quarantined = true;
            self.followers[n].is_undetectable = false;
        }
        !progress.is_quarantined
    }

    fn readmission_steps(&self, rules: Rules, step: &mut Step) {
        let quarantined = self.progress.map(|progress| progress.is_quarantined);
        if quarantined.contains(&true) {
            // Start a readmission round. It replaces any running round, as after a timeout.
            step(&|world| {
                world.readmission = Some(Readmission { waiting: quarantined, ..Readmission::default() })
            });
        }
        let Some(readmission) = self.readmission else { return };
        if readmission.round.has_quorum
            || readmission.accepted == [true; 2]
            || rules.has(Bug::ReadmitCountsQuarantined) && readmission.accepted.contains(&true)
            || rules.has(Bug::ReadmitWithoutQuorum) && readmission.waiting == [true; 2]
        {
            let members = if rules.has(Bug::ReadmitLatecomers) { quarantined } else { readmission.waiting };
            step(&|world| world.readmit(members));
            return;
        }
        for n in 0..2 {
            step(&|world| {
                let mut readmission = readmission;
                match world.heartbeat(n, rules) {
                    Response::HigherVote => {}
                    Response::Quarantined => readmission.accepted[n] = true,
                    Response::Trusted => readmission.round.has_quorum = true,
                }
                world.readmission = Some(readmission);
            });
        }
    }

    fn readmit(&mut self, members: [bool; 2]) {
        self.readmission = None;
        for (progress, _) in self.progress.iter_mut().zip(members).filter(|(_, is_member)| *is_member) {
            (progress.is_quarantined, progress.is_readmitted) = (false, true);
            // Responses to earlier requests are dropped.
            (progress.acknowledged, progress.sent) = (0, progress.matching);
        }
    }
}
