//! Checks that the next slice fits on every member of its target, before it is locked. Otherwise its move is cancelled: a retry would hold
//! up the queue, and with it the moves that make room.

use std::sync::Arc;

use engine::KeyRange;
use engine::log::GroupId;

use super::fetches::{Arrival, Rows};
use crate::remote::{Remote, Room};
use crate::state::{SetNote, Sets};
use crate::types::ranges::Quoted;
use crate::types::sets::SetId;
use crate::types::{Error, FormatVersion, Result};

/// What a row takes in the log and the index beside its key and value, about.
const ROW_OVERHEAD_BYTES: usize = 64;

/// A slice that does not fit.
pub(super) struct Misfit {
    keys: KeyRange,
    group: GroupId,
    shortage: String,
}

/// The bounds of the next slice of `keys`, if its `rows` fit into the `set` of `group`. Values count uncompressed.
pub(super) async fn check_slice(
    remote: Arc<Remote>,
    keys: KeyRange,
    (group, set): (GroupId, SetId),
    rows: impl Future<Output = Result<Rows>>,
) -> Arrival {
    let rows = rows.await;
    let bytes: usize =
        rows.iter().flat_map(|(rows, _)| rows).map(|row| row.size() + ROW_OVERHEAD_BYTES).sum();
    if bytes == 0 {
        return Arrival::SliceBounds(keys, rows);
    }
    let Some(room) = remote.room(set).await else {
        return Arrival::SliceBounds(keys, Err(Error::SetUnavailable(set)));
    };
    match room.shortage(bytes as u64, Room::CANCEL_PERCENT) {
        Some(shortage) => Arrival::Misfit(Misfit { keys, group, shortage }),
        None => Arrival::SliceBounds(keys, rows),
    }
}

impl Misfit {
    /// The note that cancels its move, if that is still the first.
    pub(super) fn cancellation(self, sets: &Sets, version: FormatVersion) -> Option<SetNote> {
        let Misfit { keys, group, shortage } = self;
        let job = sets.jobs.front().filter(|job| job.to == group && job.rest.start == keys.start)?;
        let (range, moved) = (Quoted(&job.keys.start), job.moved_keys);
        let reason = format!(
            "the move of range {range} to group {group} was cancelled after {moved} keys: {shortage}"
        );
        tracing::warn!(%reason, "cancelling a move that does not fit");
        Some(if version >= FormatVersion::V4 {
            SetNote::Abandon(reason)
        } else {
            SetNote::Cancel { count: 1 }
        })
    }
}
