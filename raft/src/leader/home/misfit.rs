//! Checks that the next part (slice) of a moving range fits on every member of the target replica set, before
//! the slice is locked. If it does not fit, the move is cancelled: retrying would block the queue of moves,
//! including those that would free space.

use std::sync::Arc;

use engine::KeyRange;
use engine::log::GroupId;

use super::fetches::Arrival;
use super::machines::{Misfit, Rows};
use crate::remote::{Remote, Room};
use crate::types::sets::SetId;
use crate::types::{Error, Result};

/// Approximate bytes that a row takes in the log and the index, in addition to its key and value.
const ROW_OVERHEAD_BYTES: usize = 64;

/// Checks that the `rows` of the next slice of `keys` fit into the target `set`, counting values
/// uncompressed. Returns the slice's bounds, or the shortage.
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
