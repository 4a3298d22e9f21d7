//! Reports the log entries that `--force-new-cluster` discards.
//!
//! The surviving member keeps the longest prefix of the history for which it has every entry, with the
//! original revisions. A cut is a record in the home log that assigns revisions to other groups' entries. The
//! prefix ends before the first cut that covers an entry which the survivor lacks, or else at the end of the
//! home log. All later entries are discarded:
//! * those of the home log were evaluated on top of the missing ones, and their revisions would shift;
//! * those of other groups have no revisions. A client may have sent one after a write that is lost, and its
//!   effects may depend on a move, a lease or a transaction in the part of the home log that is lost.
//!
//! The lost members may have had further writes, of which the survivor knows nothing.

use std::io;

use engine::batch::Malformed;
use engine::log::{Entry, GroupId};

use super::log_store::LogView;
use crate::state::{BodyAt, HomeState, Place};
use crate::types::HOME;

/// Logs the entries after the state `kept` that will be discarded, per group and in total. `others` has each
/// other group's log, with the raft index of its last kept entry. It reads the discarded entries, so call it
/// before any log is truncated.
pub(super) async fn report(kept: &HomeState, home: &LogView, others: &[(LogView, u64)]) {
    if let Err(error) = try_report(kept, home, others).await {
        // Not fatal: the cluster needs none of these entries.
        tracing::warn!(revision = kept.revision, %error, "forcing a new cluster; failed to count the discarded log entries");
    }
}

async fn try_report(kept: &HomeState, home: &LogView, others: &[(LogView, u64)]) -> io::Result<()> {
    // The state at the end of the home log. Cuts carry their counts, so it needs no other log.
    let mut end = kept.clone();
    let entries = read_after(home, kept.index, |entry| pass(&mut end, entry)).await?;
    let lost = end.revision.abs_diff(kept.revision);
    let numbered = |state: &HomeState, group| state.groups.get(&group).map(|group| group.numbered);
    let lost_in = |group| {
        let txns = |state| numbered(state, group).map_or(0, |place: Place| place.txns);
        txns(&end).saturating_sub(txns(kept))
    };
    let lost_at_home = lost.saturating_sub(end.groups.keys().copied().map(lost_in).sum());
    report_group(HOME, kept.index, (entries, lost_at_home), lost_at_home);
    for (log, last) in others {
        let mut place = numbered(kept, log.group()).unwrap_or_default();
        // Entries without revisions stay if this member was the group's only voter.
        let (first, mut kept_txns) = (place.index, place.txns);
        let pass = |entry: Entry| {
            place.pass((entry.term, entry.index), &entry.body)?;
            if entry.index <= *last {
                kept_txns = place.txns;
            }
            Ok(())
        };
        read_after(log, first, pass).await?;
        let discarded = (place.index.saturating_sub(*last), place.txns - kept_txns);
        report_group(log.group(), *last, discarded, lost_in(log.group()));
    }
    tracing::warn!(
        revision = kept.revision,
        lost_revisions = lost,
        "forcing a new cluster from this revision; any later write that the lost members acknowledged is lost. Their \
         revisions will be issued again, so a resumed watch can silently skip events: restart all clients, or use `keelson recover`"
    );
    Ok(())
}

/// Logs how much of a group's log a forced new cluster discards. `lost_revisions` counts the group's
/// transactions that the home log had given revisions, whether or not this member has them.
fn report_group(
    group: GroupId,
    last_index: u64,
    (discarded_entries, discarded_transactions): (u64, u64),
    lost_revisions: u64,
) {
    if discarded_entries == 0 && lost_revisions == 0 {
        tracing::info!(group, last_index, "forcing a new cluster: keeping the whole log of a raft group");
    } else {
        tracing::warn!(
            group,
            last_index,
            discarded_entries,
            discarded_transactions,
            lost_revisions,
            "forcing a new cluster: discarding the end of a raft group's history, which depends on entries held only by lost members"
        );
    }
}

fn pass(state: &mut HomeState, entry: Entry) -> Result<(), Malformed> {
    let at = BodyAt::of(&entry);
    state.replay((entry.term, entry.index), entry.body, at).map(drop)
}

/// Passes each entry after raft index `last` to `each`; returns how many there are.
async fn read_after(
    log: &LogView,
    last: u64,
    mut each: impl FnMut(Entry) -> Result<(), Malformed>,
) -> io::Result<u64> {
    let mut count = 0;
    loop {
        let chunk = log.entries(last + count + 1, u64::MAX).await?;
        if chunk.is_empty() {
            return Ok(count);
        }
        for entry in chunk {
            count += 1;
            each(entry).map_err(|error| {
                io::Error::other(format!("entry {} of group {}: {error}", last + count, log.group()))
            })?;
        }
    }
}
