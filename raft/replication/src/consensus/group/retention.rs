//! Log retention: decides how far a group's raft log may be purged.
//!
//! The leader computes the LOG FLOOR, up to which no member needs the log, and replicates it. Each member
//! purges the entries that are both below the floor and flushed to its own tables.
//!
//! A member that costs too much log (see `log_costs`) is ABANDONED: the floor passes it, and it must replace its
//! store (`transfer::install`). An unavailable member is abandoned at the limit. One that responds may exceed
//! the limit by the allowance for its backlog (`replica::backlogs`), as long as the disk has room. After a copy
//! of the store, its hold retains the log until it has caught up (`replica::holds`).
//!
//! INVARIANT: a voter is abandoned only while the remaining voters that respond are a majority.
//!
//! INVARIANT: with several groups, the floor passes an abandoned member only up to a position that a majority
//! has applied (see `majority`). Everything that the member has applied, in any group, precedes that
//! position. So a majority has those entries without the member, which can safely discard its store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engine::Engine;
use openraft::async_runtime::WatchReceiver as _;
use sorted::VecMap;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Group;
use crate::consensus::log_costs::LogCosts;
use crate::consensus::majority::Majority;
use crate::consensus::snapshots::Snapshots;
use crate::consensus::types::position;
use crate::replica::{AppliedState, Holds, OtherGroups};
use crate::types::sets::FIRST_SET;
use crate::types::{HOME, is_majority};

/// Timeout for openraft to build its snapshot, which is only a log position.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(5);
/// Pause before the snapshot is requested again.
const SNAPSHOT_RETRY: Duration = Duration::from_millis(20);

/// Computes log floors on a leader.
#[derive(Clone)]
pub struct Retention {
    pub engine: Arc<Engine>,
    pub applied: Arc<AppliedState>,
    pub other_groups: Arc<OtherGroups>,
    pub holds: Arc<Holds>,
    pub majority: Arc<Majority>,
    pub costs: Arc<LogCosts>,
}

/// A member's progress in one group, as its leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Replica {
    is_active: bool,
    /// Raft index up to which the member has the log.
    has: u64,
}

impl Retention {
    /// The next log floor to propose, if it can advance. It is at most `useful`, beyond which no member could
    /// purge yet.
    pub fn next_floor(&self, group: &Group, useful: u64) -> Option<u64> {
        let (known, term) = (self.applied.log_floor(group.id()), group.leads_in()?);
        let mut members = self.applied.replicas_of(group.id());
        members.extend(group.configuration().members());
        let replicas: VecMap<_, _> = members.iter().map(|id| (*id, self.replica(group, term, *id))).collect();
        for (&member, &Replica { has, .. }) in &replicas {
            // An index of 0 is also that of a member that has not responded.
            let has_caught_up = has >= useful.max(1);
            self.holds.note_progress(member, group.id(), if has_caught_up { u64::MAX } else { has });
            if has_caught_up {
                self.holds.backlogs.clear(member, group.id());
            }
        }
        if useful <= known {
            return None;
        }
        let abandoned = self.abandoned(group, term, &replicas, useful);
        let floor =
            Some(self.floor(group, &members, &abandoned)?.min(useful)).filter(|floor| *floor > known)?;
        for member in abandoned.iter().filter(|member| (known..floor).contains(&replicas[*member].has)) {
            tracing::warn!(
                peer = %format_args!("{member:x}"),
                group = group.id(),
                is_active = replicas[member].is_active,
                "peer is too far behind; no longer retaining the log for it"
            );
        }
        Some(floor)
    }

    /// The log floor: the raft index up to which all `members` have the log durably, and no member that is
    /// installing a snapshot needs entries. `None` if this member does not know every member's progress.
    ///
    /// The floor ignores the `abandoned` members. Once the disk is nearly full, it also ignores members that
    /// are installing a snapshot.
    fn floor(&self, group: &Group, members: &BTreeSet<u64>, abandoned: &BTreeSet<u64>) -> Option<u64> {
        let mut floor = replicated_to(group, members);
        let without = replicated_to(group, &(members - abandoned));
        if without > floor {
            let applied = if self.is_only_group() { u64::MAX } else { self.majority.index(group.id()) };
            floor = floor.max(without.min(Some(applied)));
        }
        if self.engine.is_short_of_space() {
            return floor;
        }
        Some(floor?.min(self.holds.floor(group.id())))
    }

    /// The members that cost too much log, and that no quorum needs. Those that have reached the raft index
    /// `useful` cost nothing.
    fn abandoned(
        &self,
        group: &Group,
        term: u64,
        replicas: &VecMap<u64, Replica>,
        useful: u64,
    ) -> BTreeSet<u64> {
        let (backlogs, limit, mut abandoned) =
            (&self.holds.backlogs, self.costs.kept_log_bytes, BTreeSet::new());
        let floor = self.applied.log_floor(group.id());
        let held = |member| self.holds.reached(member, group.id(), floor);
        let needs = replicas.iter().map(|(member, it)| (*member, held(*member).unwrap_or(it.has)));
        let lagging = needs.filter(|(member, after)| *member != group.member && *after < useful).collect();
        for (member, cost) in self.costs.highest(group.id(), &lagging) {
            let Replica { is_active, has } = replicas[&member];
            if cost.lacked_bytes <= limit {
                // The backlog of a member that the floor has passed shrinks with each purge.
                if has >= floor {
                    backlogs.clear(member, group.id());
                }
                continue;
            }
            let is_within_allowance =
                is_active && backlogs.excess(member, (group.id(), term), has, cost.lacked_bytes) <= limit;
            // The member without room revokes a hold too, but this one sets the floor.
            if cost.is_out_of_room && held(member).is_some() {
                self.holds.revoke(member);
            }
            if cost.is_out_of_room || cost.is_over_limit && !is_within_allowance {
                abandoned.insert(member);
            }
        }
        keep_quorum(&group.configuration().voters, replicas, &mut abandoned);
        // The voters of the other sets are learners here, but apply nothing without the home log.
        if group.id() == HOME && self.applied.is_divided() {
            for set in self.applied.sets_with_groups().into_iter().filter(|set| *set != FIRST_SET) {
                keep_quorum(&self.applied.voters_of(set), replicas, &mut abandoned);
            }
        }
        abandoned
    }

    fn replica(&self, group: &Group, term: u64, member: u64) -> Replica {
        let progress = group.progress(member);
        // A new leader has yet to hear from its followers.
        let is_active = member == group.member
            || progress.is_some_and(|progress| progress.is_active)
            || group.since_elected(term) < group.election;
        Replica { is_active, has: progress.map_or(0, |progress| progress.has) }
    }

    fn is_only_group(&self) -> bool {
        self.other_groups.is_empty()
    }
}

/// Removes from `abandoned` the `voters` that a majority needs: first the active ones, and among those the
/// ones that lag least.
fn keep_quorum(voters: &BTreeSet<u64>, replicas: &VecMap<u64, Replica>, abandoned: &mut BTreeSet<u64>) {
    let is_active = |voter| replicas.get(&voter).is_some_and(|replica| replica.is_active);
    while !is_majority(voters, |voter| is_active(voter) && !abandoned.contains(&voter))
        && let Some(best) = voters.intersection(abandoned).copied().max_by_key(|voter| replicas[voter])
    {
        abandoned.remove(&best);
    }
}

/// Raft index up to which each of `members` has the log, durably.
fn replicated_to(group: &Group, members: &BTreeSet<u64>) -> Option<u64> {
    let data = group.data.borrow_watched();
    let matched = data.replication.as_ref()?;
    members.iter().map(|member| matched.get(member)?.as_ref().map(|id| position(id).1)).min().flatten()
}

/// Purges the entries that this member's tables hold and that every member has, including members that have
/// not started yet.
pub(super) async fn purge(
    group: Group,
    applied: Arc<AppliedState>,
    snapshots: Snapshots,
    mut flushed: watch::Receiver<u64>,
    mut floor: watch::Receiver<u64>,
) {
    let Ok(purged) = group.raft.with_raft_state(|state| state.log_ids.purged().copied()).await else {
        return;
    };
    snapshots.note_purge(purged);
    loop {
        let changed = tokio::select! {
            changed = flushed.changed() => changed,
            changed = floor.changed() => changed,
        };
        let upto = *flushed.borrow_and_update();
        // A member that was added before this flush is known by now.
        let is_alone = group.standing().is_alone && applied.member_ids().len() <= 1;
        let upto = if is_alone { upto } else { upto.min(*floor.borrow_and_update()) };
        if changed.is_err() {
            return;
        }
        // openraft counts from 0.
        let Some(upto) = upto.checked_sub(1) else { continue };
        // openraft keeps the entries that no snapshot covers. Outside the home group it may learn of a commit
        // later than a cut does, and its snapshot then ends at an earlier flush. After the deadline, the rest
        // is purged with the next flush.
        let (trigger, metrics) = (group.raft.trigger(), group.raft.metrics());
        let deadline = Instant::now() + SNAPSHOT_WAIT;
        while metrics.borrow_watched().snapshot.is_none_or(|covered| covered.index() < upto)
            && Instant::now() < deadline
        {
            // openraft would end if it asked for a snapshot and got none.
            if snapshots.newest().is_some() && trigger.snapshot().await.is_err() {
                return;
            }
            tokio::time::sleep(SNAPSHOT_RETRY).await;
        }
        let Ok(last) = group.raft.with_raft_state(move |state| state.log_ids.get(upto)).await else { return };
        snapshots.note_purge(last);
        let covered = metrics.borrow_watched().snapshot.map_or(0, |covered| covered.index().min(upto) + 1);
        if trigger.purge_log(upto).await.is_err() {
            return;
        }
        group.quorum.network.purge_index.fetch_max(covered, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_that_the_quorum_needs_is_not_abandoned() {
        let [up, down] = [true, false].map(|is_active| move |has| Replica { is_active, has });
        for (replicas, lagging, want, why) in [
            (&[up(9), up(9), up(1)][..], &[3][..], &[3][..], "the others are a majority"),
            (&[up(9), down(9), up(1)], &[3], &[], "another voter is down"),
            (&[up(9), down(2), up(1)], &[2, 3], &[2], "only the active one helps"),
            (&[up(9), up(2), up(1)], &[2, 3], &[3], "the one that lags least is enough"),
            (&[up(9), down(2), down(1)], &[2, 3], &[], "either may return first"),
            (&[up(9), up(1)], &[2], &[], "one of two"),
            (&[up(9), up(9), up(9), up(1), down(1)], &[4, 5], &[4, 5], "three of five"),
        ] {
            let replicas: VecMap<u64, Replica> = (1..).zip(replicas.iter().copied()).collect();
            let mut abandoned = lagging.iter().copied().collect();
            keep_quorum(&replicas.keys().copied().collect(), &replicas, &mut abandoned);
            assert_eq!(Vec::from_iter(abandoned), want, "{why}");
        }
    }
}
