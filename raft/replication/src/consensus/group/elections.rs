//! Logs each election that this member starts and each change of leader, and counts the changes in the home
//! group. Reports to the monitor those that no transfer caused.

use std::sync::Arc;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;

use super::Group;
use crate::types::{Counters, HOME};

/// Logs and counts the group's elections and leader changes, until raft ends.
pub(super) async fn report_elections(mut raft_group: Group, counters: Arc<Counters>) {
    let group = raft_group.id();
    // The leader at the last check, and the last known leader; 0 for none.
    let (mut current, mut previous) = (0, 0);
    let (mut reported_term, mut campaigned_in) = (0, 0);
    // Whether the loss of `previous` was logged.
    let mut is_lost = false;
    // After a restart, raft names the leader of the stored vote, which may have stopped long ago.
    let mut had_contact = false;
    let mut is_silent = false;
    loop {
        let (leader, term, has_campaigned) = {
            raft_group.changes.mark_unchanged();
            let server = raft_group.server.borrow_watched();
            let candidate = server.vote.leader_id;
            // A quick election may be over before this task runs, so the vote counts, not the role alone.
            let is_running = matches!(server.state, ServerState::Candidate | ServerState::Leader);
            (
                server.current_leader.unwrap_or(0),
                candidate.term,
                is_running && candidate.voted_for == raft_group.member,
            )
        };
        let had_leader = had_contact && previous != 0;
        had_contact |= raft_group.heard.lock().is_some();
        had_contact |= raft_group.quorum_age().is_some();
        // Without a quorum no pre-vote succeeds, so raft keeps naming a leader that is gone.
        let is_missing = leader == 0 || is_silent;
        if is_missing && !is_lost && previous != 0 && had_contact && raft_group.before_transfer().is_none() {
            is_lost = true;
            tracing::warn!(group, term, previous = %format_args!("{previous:x}"), "lost leader");
        }
        if has_campaigned && term > campaigned_in {
            campaigned_in = term;
            tracing::info!(group, term, "starting election");
        }
        if leader != 0 && (leader != current || term != reported_term) {
            tracing::info!(group, term, leader = %format_args!("{leader:x}"), previous = %format_args!("{previous:x}"), "leader changed");
            if had_leader
                && term != reported_term
                && raft_group.before_transfer().is_none()
                && let Some(monitor) = counters.monitor.get()
            {
                monitor.elected(group, term);
            }
            (previous, reported_term, is_lost) = (leader, term, false);
        }
        if group == HOME && leader != 0 && leader != current {
            Counters::add(&counters.leader_changes, 1);
        }
        current = leader;
        let changed = tokio::time::timeout(raft_group.election, raft_group.changes.changed()).await;
        is_silent = changed.is_err() && current != 0 && raft_group.status().leader == 0;
        match changed {
            Ok(Err(_)) => return,
            Err(_) if is_lost && current != 0 && !is_silent => {
                is_lost = false;
                tracing::info!(group, term, leader = %format_args!("{current:x}"), "leader is reachable again");
            }
            _ => {}
        }
    }
}
