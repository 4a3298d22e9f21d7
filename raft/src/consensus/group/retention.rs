//! How much of a group's log is kept.
//!
//! The leader computes the LOG FLOOR, up to which no member needs the log, and replicates it. Each member purges what is both below the
//! floor and in its own tables.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use engine::Engine;
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;

use super::Group;
use crate::consensus::snapshots::Snapshots;
use crate::consensus::types::position;
use crate::replica::{AppliedState, Holds, OtherGroups};

/// How long a raft snapshot, which is only a position, may take.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(5);

/// Computes log floors on a leader.
#[derive(Clone)]
pub(crate) struct Retention {
    pub(crate) engine: Arc<Engine>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) other_groups: Arc<OtherGroups>,
    pub(crate) holds: Arc<Holds>,
    /// Bytes of log that are kept only for members that are down.
    pub(crate) kept_log_bytes: u64,
}

impl Retention {
    /// A higher log floor than the replicated one, but at most `useful`, beyond which no member could purge yet.
    pub(crate) fn next_floor(&self, group: &Group, useful: u64) -> Option<u64> {
        let known = self.applied.log_floor(group.id());
        if useful <= known {
            return None;
        }
        self.floor(group).map(|floor| floor.min(useful)).filter(|floor| *floor > known)
    }

    /// Raft index up to which every member has the log, durably, and no member that installs a store needs it. `None` if this member
    /// does not lead, or does not know the progress of all.
    ///
    /// With one group, a member that has been down for too long does not count; nor does one that installs a store, once the disk is
    /// nearly full. With several groups both count: a member may hold the last copy of what it acknowledged in another group, and must
    /// not have to discard its store.
    fn floor(&self, group: &Group) -> Option<u64> {
        let mut members = self.applied.member_ids();
        members.extend(group.configuration().members());
        let is_only_group = self.other_groups.is_empty();
        if is_only_group && self.engine.log_held_bytes() > self.kept_log_bytes {
            members.retain(|member| !self.is_abandoned(group, *member));
        }
        let replicated = replicated_to(group, &members)?;
        if is_only_group && self.engine.is_short_of_space() {
            return Some(replicated);
        }
        Some(replicated.min(self.holds.floor(group.id())))
    }

    /// Whether a member is down, and lacks more of the log than may be kept for it.
    fn is_abandoned(&self, group: &Group, member: u64) -> bool {
        let progress = group.progress(member);
        let has = progress.map_or(0, |progress| progress.has);
        member != group.member
            && !progress.is_some_and(|progress| progress.is_active)
            && self.engine.log().bytes_behind(group.id(), has) > self.kept_log_bytes
    }
}

/// Raft index up to which each of `members` has the log, durably.
fn replicated_to(group: &Group, members: &BTreeSet<u64>) -> Option<u64> {
    let data = group.data.borrow_watched();
    let matched = data.replication.as_ref()?;
    members.iter().map(|member| matched.get(member)?.as_ref().map(|id| position(id).1)).min().flatten()
}

/// Purges the entries that this member's tables hold and that every member has, including members that have not started yet.
pub(super) async fn purge(
    group: Group,
    applied: Arc<AppliedState>,
    snapshots: Snapshots,
    mut flushed: watch::Receiver<u64>,
    mut floor: watch::Receiver<u64>,
) {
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
        if snapshots.newest().is_none() {
            // openraft would end if it asked for one. Outside the home group, raft may learn of a commit later than a cut does.
            continue;
        }
        let trigger = group.raft.trigger();
        if trigger.snapshot().await.is_err() {
            return;
        }
        // openraft keeps what no snapshot covers, and builds the snapshot in the background.
        let mut metrics = group.raft.metrics();
        while metrics.borrow_watched().snapshot.is_none_or(|covered| covered.index() < upto) {
            match tokio::time::timeout(SNAPSHOT_WAIT, metrics.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return,
                // What an earlier snapshot covers is purged now, the rest after the next flush.
                Err(_) => break,
            }
        }
        if trigger.purge_log(upto).await.is_err() {
            return;
        }
    }
}
