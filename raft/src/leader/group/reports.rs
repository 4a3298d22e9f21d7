//! Reports a group's commit position to the home leader, which then assigns revisions to the committed
//! entries by logging a record called a cut.
//!
//! One report replaces raft's commit notices to all followers (see `consensus::network`). A lost report is
//! not sent again: the next append or heartbeat takes the commit index to the home leader's replica of the
//! group. The home leader has no replica of another set's group, so such a group repeats its report until a
//! cut covers it.
//!
//! Reporting runs concurrently with the evaluator, because a new leader evaluates nothing until a cut covers
//! its first batch (its fence).

use std::sync::Arc;

use crate::consensus::Group;
use crate::leader::messages::ToHome;
use crate::replica::{AppliedState, GroupProgress};
use crate::replica::{OtherGroups, Report};
use crate::types::sets::FIRST_SET;
use std::time::Duration;

/// Pause before a group outside the first replica set repeats its commit report to the home leader.
const REPEAT: Duration = Duration::from_millis(50);

/// Reports the group's commit position whenever it advances. Never returns.
pub(super) async fn report_commits(
    group: Group,
    progress: Arc<GroupProgress>,
    applied: Arc<AppliedState>,
    other_groups: Arc<OtherGroups>,
    to_home: ToHome,
) {
    let mut committed = progress.committed.subscribe();
    // A link drops a request whose response is no longer awaited, so a report that is still queued gives way
    // to the next.
    let mut _response = None;
    let mut repeats = false;
    loop {
        tokio::select! {
            biased;
            // The sender lives as long as `progress`.
            _ = committed.changed() => {}
            () = tokio::time::sleep(REPEAT), if repeats => {}
        }
        let place = *committed.borrow_and_update();
        // The receiver can check against its own last entry only if the reported entry was committed in its
        // own term.
        let is_due = group.leads_in() == Some(place.term) && place.index > progress.numbered.borrow().0.index;
        let is_remote = applied.own_set() != FIRST_SET;
        if is_due {
            let locks = other_groups.reports.locks(group.id());
            _response = to_home.report(&Report { group: group.id(), committed: place, locks });
        }
        repeats = is_due && is_remote;
    }
}
