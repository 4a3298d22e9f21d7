//! One linearizable read: `confirm`, `group::read_index` and `group::quorum` of `raft/replication/src/consensus/`.

use super::replication::Response;
use super::world::{OWN, Round, World};
use super::{Bug, Rules, Scenario, Step};

/// The follower at which a read may start.
pub(super) const READER: usize = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Request {
    is_at_follower: bool,
    /// The read index, once the leader has chosen it.
    index: u8,
    /// Used only by the checker: the index that the read must see, and whether it counted a follower whose
    /// restore is undetectable.
    visible: u8,
    is_excused: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) enum Read {
    #[default]
    NotStarted,
    /// The request is on its way to the leader, from a follower that confirms the leader's term.
    Sent(Request),
    InRound(Request, Round),
    Confirmed(Request),
    Served {
        is_stale: bool,
        is_excused: bool,
    },
}

impl Read {
    pub(super) fn is_at_follower(self) -> bool {
        matches!(self, Read::Sent(request) | Read::InRound(request, _) | Read::Confirmed(request) if request.is_at_follower)
    }
}

impl World {
    pub(super) fn read_steps(&self, rules: Rules, step: &mut Step) {
        match self.read {
            Read::NotStarted => {
                let request = Request { visible: self.visible(), ..Request::default() };
                step(&|world| world.start_round(request));
                step(&|world| world.request_index(Request { is_at_follower: true, ..request }, rules));
            }
            Read::Sent(request) => step(&|world| world.serve_confirmation(request, rules)),
            Read::InRound(request, round) if !round.has_quorum => {
                (0..2).for_each(|n| step(&|world| world.poll(n, request, rules)));
            }
            Read::InRound(request, _) if self.applied >= request.index => {
                step(&|world| world.confirm(Request { index: world.applied, ..request }, rules));
            }
            Read::Confirmed(request) => step(&|world| world.serve(request, rules)),
            Read::InRound(..) | Read::Served { .. } => {}
        }
    }

    /// Whether the reader has all entries up to its read index, and lacks only a notice that is not due.
    pub(super) fn read_waits_for_timer(&self) -> bool {
        let Read::Confirmed(Request { index, .. }) = self.read else { return false };
        let (follower, progress) = (self.followers[READER], self.progress[READER]);
        follower.applied < index && index <= follower.log && progress.awaited <= progress.sent_commit
    }

    fn request_index(&mut self, request: Request, rules: Rules) {
        let follower = self.followers[READER];
        if (!follower.is_in_next_term || rules.has(Bug::RequesterTermIgnored))
            && (!follower.is_unmatched || rules.has(Bug::UnmatchedRequesterCounts))
        {
            self.read = Read::Sent(request);
        } else {
            self.start_round(request);
        }
    }

    fn serve_confirmation(&mut self, request: Request, rules: Rules) {
        if (self.applied >= OWN || rules.has(Bug::NoEntryOfOwnTerm))
            && (!self.progress[READER].is_quarantined || rules.has(Bug::QuarantinedRequesterCounts))
        {
            let index = if rules.has(Bug::AppliedIndexAsReadIndex) { self.applied } else { self.committed };
            self.confirm(
                Request { index, is_excused: self.followers[READER].is_undetectable, ..request },
                rules,
            );
        } else {
            self.start_round(request);
        }
    }

    fn start_round(&mut self, request: Request) {
        self.read = Read::InRound(Request { index: self.committed.max(OWN), ..request }, Round::default());
    }

    fn poll(&mut self, n: usize, request: Request, rules: Rules) {
        let response = self.heartbeat(n, rules);
        if response == Response::Trusted
            || response == Response::Quarantined && rules.has(Bug::RoundCountsQuarantined)
        {
            let request = Request { is_excused: self.followers[n].is_undetectable, ..request };
            self.read = Read::InRound(request, Round { has_quorum: true, ..Round::default() });
        }
    }

    fn confirm(&mut self, request: Request, rules: Rules) {
        if !request.is_at_follower {
            return self.serve_at(request, self.applied);
        }
        if !rules.has(Bug::NoticeNotReleased) {
            self.progress[READER].awaited = request.index;
        }
        self.read = Read::Confirmed(request);
    }

    fn serve(&mut self, request: Request, rules: Rules) {
        let applied = self.followers[READER].applied;
        if applied >= request.index || rules.has(Bug::ReadBeforeApply) {
            self.serve_at(request, applied);
        } else if rules.scenario != Scenario::Notices
            && self.followers.iter().any(|follower| follower.log >= request.index)
        {
            // Assume the worst case: one of the two leaders brings the reader up to the read index, and no
            // further.
            self.serve_at(request, request.index);
        }
    }

    fn serve_at(&mut self, request: Request, applied: u8) {
        self.read = Read::Served { is_stale: applied < request.visible, is_excused: request.is_excused };
    }
}
