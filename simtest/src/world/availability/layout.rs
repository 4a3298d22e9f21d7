//! Where the keys of the availability phase lie in a world with replica sets. The home leader arranges them
//! before the clients start.
//!
//! The timed keys are divided between the first set and the last. If the last is to be lost, it gets only
//! [`LOST`], and a move of timed keys to it is queued, which starts once it is lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raft::Store;
use raft::request::RangeChange;
use raft::sets::{MovePace, SetStatus};
use server_base::util::flag::Flag;

use super::has_default_policies;
use crate::world::member::TELL_MS;

/// Prefixes that start out in different raft groups. Of the earlier phases, only the rounds write below them.
pub(super) const PREFIXES: [&str; 4] = ["a~", "b~", "c~", "/registry/pods/~"];
/// The start and the end of the watched keys, which are in the first priority class.
pub(super) const HEARTBEATS: [&str; 2] = ["/registry/leases/~/", "/registry/leases/~0"];
/// The prefix in the set that is lost.
pub(super) const LOST: &str = "z~";

/// The layout's state, shared by the world and its members.
#[derive(Default)]
pub(in crate::world) struct Layout {
    pub(super) loses_set: bool,
    pub(super) is_arranged: AtomicBool,
    /// Whether this phase has paused moves to queue its last one. Any earlier pause or rate limit is left over
    /// from a previous phase.
    pub(super) has_paused: AtomicBool,
    pub(super) has_lost_set: AtomicBool,
}

impl Layout {
    /// Arranges the layout whenever this member leads. Runs in the member's process until `stop` is raised.
    pub(in crate::world) async fn run(self: Arc<Self>, store: Store, mut stop: Flag) {
        while tokio::time::timeout(Duration::from_millis(TELL_MS), stop.raised()).await.is_err() {
            if store.leader() == Some(store.member_id()) && has_default_policies(&store) {
                // After a failure the next check tries again.
                let _ = self.step(&store).await;
            }
        }
    }

    async fn step(&self, store: &Store) -> raft::Result<()> {
        let status = store.sets_without_figures().answer;
        if self.is_arranged.load(Ordering::Relaxed) {
            if status.pace.paused && self.has_lost_set.load(Ordering::Relaxed) {
                store.pace_moves(Some(false), None).await?;
            }
            return Ok(());
        }
        if status.pace != MovePace::default() && !self.has_paused.load(Ordering::Relaxed) {
            return store.pace_moves(Some(false), Some(MovePace::default().bytes_per_second)).await;
        }
        let group = |set: Option<&SetStatus>| set.and_then(|set| set.groups.last().copied());
        let Some((first, last)) = group(status.sets.first()).zip(group(status.sets.last())) else {
            return Ok(());
        };
        if !status.moves.is_empty() {
            self.is_arranged.store(status.pace.paused, Ordering::Relaxed);
            return Ok(());
        }
        let other = if self.loses_set { first } else { last };
        let owners = PREFIXES.into_iter().zip([first, other, other, first]);
        let mut is_arranged = true;
        for (prefix, group) in owners.chain([(HEARTBEATS[0], other), (LOST, last)]) {
            is_arranged &= place(store, prefix, group).await?;
        }
        if is_arranged && self.loses_set {
            self.has_paused.store(true, Ordering::Relaxed);
            store.pace_moves(Some(true), None).await?;
            return place(store, PREFIXES[0], last).await.map(drop);
        }
        self.is_arranged.store(is_arranged, Ordering::Relaxed);
        Ok(())
    }
}

/// Whether `group` owns all of `prefix`. If not, splits at the prefix's ends and starts the move of one range
/// between them. There may be several, since the rounds' keys can have caused splits.
async fn place(store: &Store, prefix: &'static str, group: u32) -> raft::Result<bool> {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().expect("no prefix is empty") += 1;
    let ranges = store.ranges()?;
    let first = ranges.iter().rposition(|range| range.start <= prefix).unwrap_or(0);
    let mut overlapping = ranges[first..].iter().take_while(|range| range.start < end);
    let Some(misplaced) = overlapping.find(|range| range.group != group) else { return Ok(true) };
    tracing::info!(prefix, start = ?misplaced.start, from = misplaced.group, to = group, "placing a range");
    let key = misplaced.start.clone().max(prefix.into());
    for key in [prefix.as_bytes().to_vec(), end] {
        if !ranges.iter().any(|range| range.start == key) {
            store.range_change(RangeChange::Split(key.into())).await?;
        }
    }
    store.range_change(RangeChange::Move { key, to: group }).await.map(|_| false)
}
