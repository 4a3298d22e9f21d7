//! Tracks the progress of each raft group other than home: how far its log is committed, assigned revisions,
//! and flushed.

use std::collections::VecDeque;
use std::sync::Arc;

use engine::log::GroupId;
use parking_lot::Mutex;
use sorted::VecMap;
use tokio::sync::{Notify, watch};

use super::registry::Registry;
use super::reported::Reported;
use super::reports::{Report, Reports};
use crate::state::{HomeState, Order, Place};
use crate::types::{HOME, Reply, Response};

/// A log position (term and raft index) for each group. The home group sorts first, so states are ordered by
/// their home positions.
pub type Position = VecMap<GroupId, (u64, u64)>;

/// The last applied entry in `state` for the home group and each group of its member's replica set.
pub fn position_of(state: &HomeState) -> Position {
    let others = state
        .groups
        .iter()
        .filter(|(id, _)| state.is_local(**id))
        .map(|(id, group)| (*id, (group.numbered.term, group.numbered.index)));
    others.chain([(HOME, (state.term, state.index))]).collect()
}

/// The progress of all groups other than home. A member has every group of its set.
#[derive(Default)]
pub struct OtherGroups {
    pub progress: Registry<GroupProgress>,
    /// Commit reports from the groups of all sets.
    pub reports: Reports,
    /// Signalled when any of these groups commits. The home evaluator waits for it.
    pub commits: Notify,
}

/// The progress of one group other than home.
pub struct GroupProgress {
    /// The commit position, as far as this member knows.
    pub committed: watch::Sender<Place>,
    /// The commit position that the group's leader has reported.
    pub reported: Reported,
    /// Signalled when the group's log changes on this member. The home state machine waits for it.
    pub appended: Notify,
    /// The log position up to which the group's entries have revisions, and a counter that lock releases and
    /// range moves increment. The group's evaluator waits for changes of either.
    pub numbered: watch::Sender<(Place, u64)>,
    /// Raft index up to which the engine's tables hold the group's entries.
    pub flushed: watch::Sender<u64>,
    /// Raft index up to which every member has the log.
    pub log_floor: watch::Sender<u64>,
    /// This member's proposed batches without revisions, oldest first.
    pub pending: Mutex<VecDeque<Unnumbered>>,
    /// The entry of this group that the home state machine is waiting for, if any.
    pub awaited: Mutex<Option<Place>>,
    /// Raft index of the home entry that retired the group.
    retired_at: watch::Sender<Option<u64>>,
}

/// A batch that this member has proposed and that has no revisions yet.
pub struct Unnumbered {
    pub order: Order,
    /// The waiting requests: reply channel, evaluated response, and the transaction's number within the
    /// batch.
    pub replies: Vec<(Reply, Response, u32)>,
    /// The batch's values before compression. The batch has no revisions yet, so each `Revision` holds a
    /// transaction number instead.
    pub originals: Vec<(engine::Revision, bytes::Bytes)>,
}

impl OtherGroups {
    /// Records the commit position that a group's leader reports.
    pub fn report(&self, report: &Report) {
        self.reports.record(report);
        if let Some(progress) = self.progress.get(report.group) {
            progress.reported.record(report.committed);
        }
        self.commits.notify_one();
    }

    pub fn is_empty(&self) -> bool {
        self.progress.is_empty()
    }
}

impl GroupProgress {
    /// Creates a group's progress. `numbered` is the last entry that has a revision.
    pub fn new(numbered: Place, flushed: u64, log_floor: u64) -> GroupProgress {
        GroupProgress {
            committed: watch::Sender::new(numbered),
            reported: Reported::default(),
            appended: Notify::new(),
            numbered: watch::Sender::new((numbered, 0)),
            flushed: watch::Sender::new(flushed),
            log_floor: watch::Sender::new(log_floor),
            pending: Mutex::default(),
            awaited: Mutex::default(),
            retired_at: watch::Sender::new(None),
        }
    }

    /// Reports that the home entry at raft index `at` has retired the group.
    pub fn retire(&self, at: u64) {
        // No cut will pass these batches. Their dropped replies make the routers retry.
        self.pending.lock().clear();
        self.retired_at.send_replace(Some(at));
    }

    /// Waits until the group is retired, which may be never; returns the raft index of the home entry. Cancel
    /// safe.
    pub async fn until_retired(&self) -> u64 {
        let at = *self.retired_at.subscribe().wait_for(Option::is_some).await.expect("`self` has the sender");
        at.expect("waited for")
    }
}

/// Runs `task` until it ends or its group is retired. `progress` is `None` for the home group, which is never
/// retired.
pub async fn unless_retired(progress: Option<Arc<GroupProgress>>, task: impl Future<Output = ()>) {
    let Some(progress) = progress else { return task.await };
    tokio::select! {
        biased;
        _ = progress.until_retired() => {}
        () = task => {}
    }
}
