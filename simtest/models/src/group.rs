//! The evaluator of a group other than home.
//!
//! It evaluates on its member's applied state and its own pending rows, which have no revision yet. A request
//! waits if it needs such a revision, has no effects on pending rows, or names a key or a lease that is
//! locked. So do all later requests for the same keys.

use std::collections::VecDeque;

use crate::entry::{Group, Item, Lock};
use crate::log::Log;
use crate::planted::Bug;
use crate::probe::Probe;
use crate::request::{Command, Op, Request};
use crate::set::Set;
use crate::state::State;
use crate::tally::Event;
use crate::world::Stage;

pub(crate) struct GroupEvaluator {
    group: Group,
    pub(crate) inbox: Vec<Request>,
    /// The locks that this group has proposed or already holds.
    locks: Vec<Lock>,
    /// The number and the effects of each batch that no cut has passed.
    uncut: VecDeque<(u32, Vec<Op>)>,
}

impl GroupEvaluator {
    /// Starts once a cut has passed the leader's fence: all writes and locks of its predecessors are applied
    /// then.
    pub(crate) fn begin(group: Group, log: &Log, applied: &State, probe: &Probe) -> Option<GroupEvaluator> {
        let passed = if probe.has(Bug::BeginsBeforeCut) { log.committed() } else { applied.applied[group] };
        (passed.order == log.leader.as_ref()?.order).then(|| {
            let is_known = |lock: &Lock| lock.group == group && !probe.has(Bug::LocksForgotten);
            let locks = applied.standing.iter().copied().filter(is_known).collect();
            GroupEvaluator { group, inbox: Vec::new(), locks, uncut: VecDeque::new() }
        })
    }

    /// Proposes `lock`, unless it is a duplicate or its transaction is over.
    pub(crate) fn lock(&mut self, lock: Lock, log: &mut Log, applied: &State, probe: &mut Probe) {
        if applied.is_over(lock.txn) {
            probe.count(Event::LateLockRequest);
        } else if !self.locks.contains(&lock) {
            self.locks.push(lock);
            self.uncut.push_back((log.propose(vec![Item::Lock(lock)]), Vec::new()));
        }
    }

    /// Evaluates the requests that need not wait into one batch. Returns those that go back to their senders.
    pub(crate) fn turn(
        &mut self,
        log: &mut Log,
        applied: &State,
        probe: &mut Probe,
    ) -> Vec<(Request, Stage)> {
        let cut = applied.applied[self.group].order;
        let is_own = log.leader.as_ref().is_some_and(|leader| leader.order.fence() == cut.fence());
        self.uncut.retain(|(seq, _)| !is_own || *seq > cut.seq);
        self.locks.retain(|lock| !applied.is_over(lock.txn));
        // Requests accumulate until the last batch is cut, unless there are many. The model replaces that
        // threshold with a random choice.
        if self.inbox.is_empty() || !self.uncut.is_empty() && probe.chance(70) {
            return Vec::new();
        }
        let mut held = self.locks.iter().fold(Set::EMPTY, |held, lock| held | lock.keys);
        let (mut rows, mut pending) = (applied.rows, Set::EMPTY);
        if !probe.has(Bug::UncutKeysEvaluated) {
            for (key, row) in self.uncut.iter().flat_map(|(_, ops)| ops) {
                rows[*key] = *row;
                pending.add(*key);
            }
        }
        let (mut items, mut changed, mut returned) = (Vec::new(), Vec::new(), Vec::new());
        for request in std::mem::take(&mut self.inbox) {
            let Command::Write(write) = request.command else { unreachable!("only writes are routed here") };
            let is_lease_locked =
                write.lease().is_some() && self.locks.iter().any(|lock| lock.lease == write.lease());
            let ops = write.evaluate(request.id, &rows, applied.permitted);
            let needs_cut = write.compares(pending)
                || write.follows_pending_creation(&rows)
                || ops.is_empty() && write.keys.meets(pending);
            if write.keys.meets(held) || needs_cut || is_lease_locked && !probe.has(Bug::LeaseLockIgnored) {
                probe.count(if is_lease_locked { Event::WaitsForLease } else { Event::WaitsForKey });
                held = held | write.keys;
                self.inbox.push(request);
                continue;
            }
            let is_usable = |lease| match probe.has(Bug::AttachesUnopened) {
                true => Option::is_some(&applied.leases[lease]),
                false => applied.open(lease).has(self.group),
            };
            if applied.owners_of(write.keys) != Set::of(self.group) && !probe.has(Bug::GroupIgnoresOwners) {
                returned.push((request, Stage::Route));
            } else if !write.lease().is_none_or(is_usable) {
                returned.push((request, Stage::Across));
            } else if ops.is_empty() {
                returned.push((request, Stage::Confirm));
            } else {
                probe.tally.add_to(Event::GroupAttaches, u64::from(write.lease().is_some()));
                for (key, row) in &ops {
                    rows[*key] = *row;
                    pending.add(*key);
                }
                changed.extend_from_slice(&ops);
                items.push(Item::Txn { request, ops, revision: None });
            }
        }
        if !items.is_empty() {
            self.uncut.push_back((log.propose(items), changed));
        }
        returned
    }
}
