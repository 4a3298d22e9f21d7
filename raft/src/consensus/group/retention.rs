//! Log retention: decides how far a group's raft log may be purged.
//!
//! The leader computes the LOG FLOOR, up to which no member needs the log, and replicates it. Each member
//! purges the entries that are both below the floor and flushed to its own tables.
//!
//! A member that is unavailable for too long is ABANDONED: the floor passes it, and it must replace its store
//! when it returns (`transfer::install`). All groups share the log's segments, so the limit on the log
//! retained for such a member counts the bytes of all groups together, and every group's leader checks that
//! same total. A standby is abandoned at that limit even while it responds, since a slow one may never
//! catch up. After a copy, the limit counts from the least that the standby has lacked since.
//!
//! INVARIANT: with several groups, the floor passes an abandoned member only up to a position that a majority
//! has applied (see `majority`). Everything that the member has applied, in any group, precedes that
//! position. So a majority has those entries without the member, which can safely discard its store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use engine::Engine;
use engine::log::{GroupId, SegmentInfo};
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Group;
use crate::consensus::majority::Majority;
use crate::consensus::snapshots::Snapshots;
use crate::consensus::types::position;
use crate::replica::{AppliedState, Holds, OtherGroups};
use crate::types::FormatVersion;

/// Timeout for openraft to build its snapshot, which is only a log position.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(5);
/// Pause before the snapshot is requested again.
const SNAPSHOT_RETRY: Duration = Duration::from_millis(20);

/// Computes log floors on a leader.
#[derive(Clone)]
pub(crate) struct Retention {
    pub(crate) engine: Arc<Engine>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) other_groups: Arc<OtherGroups>,
    pub(crate) holds: Arc<Holds>,
    pub(crate) majority: Arc<Majority>,
    /// Maximum bytes of log, over all groups, that are retained only for members that are down.
    pub(crate) kept_log_bytes: u64,
}

impl Retention {
    /// The next log floor to propose, if it can advance. It is at most `useful`, beyond which no member could
    /// purge yet.
    pub(crate) fn next_floor(&self, group: &Group, useful: u64) -> Option<u64> {
        let known = self.applied.log_floor(group.id());
        if useful <= known {
            return None;
        }
        self.floor(group).map(|floor| floor.min(useful)).filter(|floor| *floor > known)
    }

    /// The log floor: the raft index up to which every member has the log durably, and no member that is
    /// installing a snapshot needs entries. `None` if this member does not lead, or does not know every
    /// member's progress.
    ///
    /// The floor ignores a member that is too far behind (see `is_abandoned`). Once the disk is
    /// nearly full, it also ignores members that are installing a snapshot. Neither exception applies with
    /// several groups below cluster version 3, where a member cannot carry entries over to a new store.
    fn floor(&self, group: &Group) -> Option<u64> {
        let mut members = self.applied.replicas_of(group.id());
        members.extend(group.configuration().members());
        let is_only_group = self.other_groups.is_empty();
        let may_abandon = is_only_group || self.applied.cluster_version() >= FormatVersion::V3;
        let mut floor = replicated_to(group, &members);
        members.retain(|member| !self.is_abandoned(group, *member));
        if may_abandon && self.engine.log_held_bytes() > self.kept_log_bytes {
            let without = replicated_to(group, &members);
            if without > floor {
                let applied = if is_only_group { u64::MAX } else { self.majority.index(group.id()) };
                floor = floor.max(without.min(Some(applied)));
            }
        }
        if may_abandon && self.engine.is_short_of_space() {
            return floor;
        }
        Some(floor?.min(self.holds.floor(group.id())))
    }

    /// Whether `member` is a standby or an inactive peer in this group, and the sealed segments from its first
    /// missing entry onward exceed `kept_log_bytes`. A standby that responds may also lack the rest of the log
    /// that was written during its copy.
    fn is_abandoned(&self, group: &Group, member: u64) -> bool {
        let progress = group.progress(member);
        let is_active = progress.is_some_and(|progress| progress.is_active);
        if member == group.member || is_active && !self.applied.is_standby(member) {
            return false;
        }
        let (sealed, has) = (self.engine.log().sealed(), progress.map_or(0, |progress| progress.has));
        let bytes_after = |index| bytes_since(&sealed, group.id(), index);
        let lacked = if is_active {
            self.holds.excess_backlog(member, (group.id(), has), bytes_after)
        } else {
            bytes_after(has)
        };
        lacked > self.kept_log_bytes
    }
}

/// Total bytes of the sealed segments, starting at the first segment with an entry of `group` after raft
/// index `has`. Other groups' entries count too: a nearly idle group retains a whole segment with each entry,
/// and the total can exceed the limit even if no single group's segments do.
pub(crate) fn bytes_since(sealed: &[SegmentInfo], group: GroupId, has: u64) -> u64 {
    let is_lacked =
        |segment: &SegmentInfo| segment.groups.iter().any(|(of, _, last)| *of == group && *last > has);
    sealed.iter().skip_while(|segment| !is_lacked(segment)).map(|segment| segment.bytes).sum()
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
        if trigger.purge_log(upto).await.is_err() {
            return;
        }
    }
}
