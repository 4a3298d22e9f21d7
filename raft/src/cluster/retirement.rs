//! Stops a retired (removed) raft group on this member, and then lets the engine free its log.
//!
//! A group is retired only once every member has acknowledged its log, except for a standby that is down. If
//! such a standby returns, or a member loses some of the acknowledged entries, it blocks on the cut (the home
//! log record that assigns their revisions), and the group has no leader left to detect the loss. The blocked
//! member therefore queries its peers, and replaces its store with a peer's copy if they have retired the
//! group.
//!
//! INVARIANT: the log and the vote of a retired group are kept until the retirement is part of the flushed
//! state. Until then a restart opens the group again.

use std::sync::Arc;
use std::time::Duration;

use engine::Engine;
use engine::log::GroupId;

use crate::consensus::{Group, GroupSet, lacks};
use crate::leader::Queue;
use crate::replica::{AppliedState, Flushes, GroupProgress, Lifecycle, OtherGroups, Registry, Replacement};
use crate::state::HomeState;
use crate::transfer::{Piece, Want, fetch};
use crate::transport::Links;
use crate::types::Error;

/// Stops retired groups on this member.
pub(crate) struct GroupRetirer {
    pub(crate) election: Duration,
    pub(crate) engine: Arc<Engine>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) other_groups: Arc<OtherGroups>,
    pub(crate) flushes: Arc<Flushes>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) groups: Arc<GroupSet>,
    pub(crate) queues: Arc<Registry<Queue>>,
    pub(crate) links: Arc<Links>,
}

impl GroupRetirer {
    /// Waits until a group is retired, which may be never, and ends it on this member.
    pub(crate) async fn run(&self, group: Group, progress: Arc<GroupProgress>) {
        let id = group.id();
        let at = loop {
            match tokio::time::timeout(self.election, progress.until_retired()).await {
                Ok(at) => break at,
                Err(_) => self.check_left_behind(&group, &progress).await,
            }
        };
        // The evaluator ends with its queue and its raft. It drops the replies of waiting requests, so their
        // routers retry.
        self.queues.remove(id);
        group.shutdown().await;
        self.groups.others.remove(id);
        self.other_groups.progress.remove(id);
        self.links.close_group(id);
        drop((group, progress));
        tracing::info!(group = id, "retired raft group");
        // The sender lives as long as `self`.
        let _ = self.flushes.flushed.subscribe().wait_for(|flushed| *flushed >= at).await;
        self.engine.log().end_group(id);
    }

    /// Triggers a rebuild of this member's store if it waits for entries of a group that its peers have
    /// retired.
    async fn check_left_behind(&self, group: &Group, progress: &GroupProgress) {
        let Some(awaited) = *progress.awaited.lock() else { return };
        let id = group.id();
        let is_missing = || lacks(self.engine.log(), id, (awaited.term, awaited.index));
        if group.status().leader != 0 || !is_missing() {
            return;
        }
        for peer in self.applied.members().into_iter().map(|member| member.id) {
            if peer == group.member() {
                continue;
            }
            let response = fetch(&self.links, peer, &Want::HasEnded(id), self.election).await;
            // The entry may have arrived, and the group been retired, since the first check.
            if response == Some(Piece::HasEnded(true)) && is_missing() {
                tracing::warn!(
                    group = id,
                    index = awaited.index,
                    "peers have retired a raft group whose entries this member lacks"
                );
                let (term, index) = (awaited.term, awaited.index);
                return self
                    .lifecycle
                    .replace_store(Error::Behind { term, index }, Replacement::behind(id, (term, index)));
            }
        }
    }
}

/// Notifies a newly opened engine of the groups in its log that have ended, according to the state of its
/// last flush.
pub(crate) fn end_retired_groups(engine: &Engine, flushed: &HomeState) {
    let ended = |group: &GroupId| flushed.has_ended(*group);
    for group in engine.log().groups().into_iter().filter(ended) {
        engine.log().end_group(group);
        if !flushed.retired.contains_key(&group) {
            engine.set_history_floor(group, u64::MAX);
        }
    }
}
