//! Reports a group's commit position to the home leader, which cuts it.
//!
//! One report replaces raft's commit notices to all followers (see `consensus::network`). A lost one is not sent again: the next append
//! or heartbeat takes the commit index to the home leader's replica of the group.
//!
//! This runs beside the evaluator, since a new leader evaluates nothing until a cut has passed its fence.

use std::sync::Arc;

use crate::consensus::Group;
use crate::leader::messages::ToHome;
use crate::replica::{AppliedState, GroupProgress};
use crate::types::FormatVersion;

/// Runs for ever.
pub(super) async fn report_commits(
    group: Group,
    progress: Arc<GroupProgress>,
    applied: Arc<AppliedState>,
    to_home: ToHome,
) {
    let mut committed = progress.committed.subscribe();
    // A link drops a request whose response is no longer awaited, so a report that is still queued gives way to the next.
    let mut _response = None;
    // The sender lives as long as `progress`.
    while committed.changed().await.is_ok() {
        let place = *committed.borrow_and_update();
        // Only of an entry that was committed in its own term can the receiver tell, by its last entry, whether it has it.
        if group.leads_in() == Some(place.term) && applied.cluster_version() >= FormatVersion::V3 {
            _response = to_home.report(group.id(), place);
        }
    }
}
