//! Implements the background tasks of one raft instance. They drive its ticks and heartbeats, track its
//! voters, readmit followers that have lost log entries (see `consensus::reversions`), and fail the store if
//! raft stops unexpectedly.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::time::MissedTickBehavior;

use super::Group;
use super::check_quorum::CheckQuorum;
use crate::replica::Lifecycle;
use crate::types::Error;

/// Enables raft's ticks on followers only. Several ticks per heartbeat would be most of an idle leader's work, so a
/// leader's ticks are disabled, and this task triggers its heartbeats. A group of one member needs neither.
pub(super) async fn drive_clock(mut group: Group, heartbeat: Duration) {
    loop {
        group.raft.runtime_config().tick(true);
        let term = group.until_leader().await;
        group.raft.runtime_config().tick(false);
        let mut beat = tokio::time::interval(heartbeat);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut check_quorum = CheckQuorum::default();
        loop {
            let standing = group.standing();
            tokio::select! {
                biased;
                lost = group.until_standing_changes(term, standing) => match lost {
                    Some(Error::Stopped) => return,
                    Some(_) => break,
                    None => {}
                },
                _ = beat.tick(), if !standing.is_alone => {
                    check_quorum.tick(&group, term, heartbeat).await;
                    if !group.are_heartbeats_paused(term) && group.raft.trigger().heartbeat().await.is_err() {
                        return;
                    }
                }
            }
        }
    }
}

/// Updates the set of voters whose response times the raft clock tracks, whenever the membership changes. Runs until raft ends.
pub(super) async fn follow_voters(mut group: Group) {
    loop {
        let mut others = group.configuration().voters;
        others.remove(&group.member);
        group.clock.peers.lock().set_voters(others);
        if group.server.changed().await.is_err() {
            return;
        }
    }
}

/// Fails the store if raft ends by itself.
pub(super) async fn supervise(mut group: Group, lifecycle: Arc<Lifecycle>) {
    let metrics = group.raft.metrics();
    while group.server.changed().await.is_ok() {}
    if !lifecycle.is_stopping() {
        let state = &metrics.borrow_watched().running_state;
        lifecycle.fail(Error::Storage(match state {
            Err(fatal) => format!("raft stopped: {fatal}"),
            Ok(()) => "raft stopped".to_owned(),
        }));
    }
}

/// Lets followers that lost entries catch up as soon as that is safe.
pub(super) async fn readmit(group: Group, lifecycle: Arc<Lifecycle>) {
    let readmitting = async {
        loop {
            group.reversions.found.notified().await;
            while let Some(term) = group.leads_in() {
                // The round proves nothing about a follower that is quarantined after its start.
                let waiting = group.reversions.quarantined(term);
                if waiting.is_empty() {
                    break;
                }
                // Restart the round periodically, since the term or the voters may change.
                if tokio::time::timeout(group.silence_max(), group.until_safe_to_readmit(term)).await.is_ok()
                {
                    group.reversions.readmit(term, &waiting);
                }
            }
        }
    };
    lifecycle.run(readmitting).await;
}
