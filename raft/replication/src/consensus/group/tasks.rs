//! Implements the background tasks of one raft instance. They drive its heartbeats, announce its
//! changes, readmit followers that have lost log entries (see `consensus::reversions`), and fail the store if
//! raft stops unexpectedly.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::Group;
use super::check_quorum::CheckQuorum;
use crate::replica::Lifecycle;
use crate::types::Error;

/// Triggers a leader's heartbeats, and checks its quorum before each. A group of one member needs neither.
pub(super) async fn drive_heartbeats(mut group: Group, heartbeat: Duration) {
    loop {
        group.leading.set_term(None);
        let term = group.until_leader().await;
        group.leading.set_term(Some(term));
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
                    if !group.leading.is_paused(term) && group.raft.trigger().heartbeat().await.is_err() {
                        return;
                    }
                }
            }
        }
    }
}

/// Signals `changes` whenever the vote, role, leader or membership changes, and keeps the raft clock's set of
/// voters current. Runs until raft ends.
///
/// openraft's metrics also have the time of the leader's last message. Without this filter, each append would
/// wake every task that waits for them.
pub(super) async fn announce_changes(mut group: Group, changes: watch::Sender<()>) {
    let mut announced = None;
    loop {
        let current = {
            let server = group.server.borrow_and_update();
            let memberships = [&server.membership_config, &server.committed_membership_config];
            Some((server.vote, server.state, server.current_leader, memberships.map(|it| *it.log_id())))
        };
        if current != announced {
            announced = current;
            let mut others = group.configuration().voters;
            others.remove(&group.member);
            group.clock.peers.lock().set_voters(others);
            changes.send_replace(());
        }
        if group.server.changed().await.is_err() {
            return;
        }
    }
}

/// Fails the store if raft ends by itself.
pub(super) async fn supervise(mut group: Group, lifecycle: Arc<Lifecycle>) {
    let metrics = group.raft.metrics();
    while group.changes.changed().await.is_ok() {}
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
