//! Elections and replication, with the check of each append against the applied entries.

use super::Bug;
use super::checker::Violation;
use super::world::{Role, Vote, World, last};

impl World {
    pub(super) fn campaign(&mut self, n: usize) {
        let votes = (0..self.members.len()).map(|voter| voter == n).collect();
        let member = &mut self.members[n];
        if member.is_running() {
            (member.term, member.vote, member.role) = (member.term + 1, Vote::For(n), Role::Candidate(votes));
        }
    }

    pub(super) fn request_vote(&mut self, n: usize, peer: usize) -> Result<(), Violation> {
        if !matches!(self.members[n].role, Role::Candidate(_)) || !self.accepts_term(n, peer) {
            return Ok(());
        }
        let [candidate, voter] = self.members.get_disjoint_mut([n, peer]).expect("two members");
        let Role::Candidate(votes) = &mut candidate.role else { return Ok(()) };
        if voter.vote == Vote::Open && last(&candidate.log) >= last(&voter.log) {
            (voter.vote, votes[peer]) = (Vote::For(n), true);
        }
        let granted = votes.iter().filter(|vote| **vote).count();
        if !self.is_majority(granted) {
            return Ok(());
        }
        self.note_election(n)?;
        self.members[n].role = Role::Leader(vec![0; self.members.len()]);
        self.propose(n)
    }

    pub(super) fn propose(&mut self, n: usize) -> Result<(), Violation> {
        let leader = &mut self.members[n];
        let Role::Leader(acknowledged) = &mut leader.role else { return Ok(()) };
        leader.log.push(leader.term);
        acknowledged[n] = leader.log.len();
        self.check_proposal(n)
    }

    pub(super) fn append(&mut self, n: usize, peer: usize) {
        if !matches!(self.members[n].role, Role::Leader(_)) || !self.accepts_term(n, peer) {
            return;
        }
        let checks_conflicts = !self.has(Bug::NoConflictCheck);
        let [leader, follower] = self.members.get_disjoint_mut([n, peer]).expect("two members");
        (follower.role, follower.vote) = (Role::Follower, Vote::For(n));
        let mut matching = leader.log.iter().zip(&follower.log).take_while(|(a, b)| a == b).count();
        if matching < leader.log.len() && !leader.corrupt.contains(&(matching + 1)) {
            if matching < follower.state.len() && checks_conflicts {
                follower.has_diverged = true;
                return self.stop(peer);
            }
            follower.corrupt.retain(|index| *index <= matching);
            matching += 1;
            follower.log = leader.log[..matching].to_vec();
        }
        let committed = leader.state.len().min(matching);
        follower.state.extend(leader.state[..committed].iter().skip(follower.state.len()));

        let Role::Leader(acknowledged) = &mut leader.role else { return };
        acknowledged[peer] = acknowledged[peer].max(matching);
        let copies = acknowledged.iter().filter(|index| **index >= matching).count();
        if copies > acknowledged.len() / 2
            && matching > leader.state.len()
            && leader.log[matching - 1] == leader.term
        {
            leader.state = leader.log[..matching].to_vec();
            self.checker.commits.push(leader.state.clone());
        }
    }

    /// Whether `peer` accepts a request from member `n`. If `n` has a higher term, `peer` first adopts it and
    /// becomes a follower.
    fn accepts_term(&mut self, n: usize, peer: usize) -> bool {
        let term = self.members[n].term;
        let receiver = &mut self.members[peer];
        if n == peer || !receiver.is_running() {
            return false;
        }
        if term > receiver.term {
            (receiver.term, receiver.vote, receiver.role) = (term, Vote::Open, Role::Follower);
        }
        term == receiver.term
    }
}
