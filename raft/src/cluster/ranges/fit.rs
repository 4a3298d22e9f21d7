//! Checks that every member of the target replica set has room for a key range, before the range's move is
//! queued. The home leader checks again for each slice (the part of the range that moves in one step).

use engine::log::GroupId;
use futures_util::future::{join, join_all};

use super::RangeManager;
use super::summary::{RangeSummary, Summaries};
use crate::remote::Room;
use crate::types::{Boxed, Error, Result, boxed};

impl RangeManager {
    /// Checks that the range with `key` fits into the replica set of `group`, before a manual move. The check
    /// passes if either set does not respond; the queued move then waits for that set.
    ///
    /// # Errors
    /// [`Error::SetChange`] if the range does not fit.
    pub(crate) fn check_fit<'a>(&'a self, key: &'a [u8], group: GroupId) -> Boxed<'a, Result<()>> {
        boxed(async move {
            let placement = self.io.applied.placement();
            let (from, to) =
                (placement.sets.of_group(placement.ranges.owner(key)), placement.sets.of_group(group));
            if from == to || !self.usable_groups().contains(&group) {
                return Ok(());
            }
            let source = async {
                if from == placement.own_set {
                    self.serve_summary(false).await
                } else {
                    self.summary_of(from, false).await
                }
            };
            let (Some(source), Some(room)) = join(source, self.io.remote.room(to)).await else {
                return Ok(());
            };
            let range = source.range(&placement.ranges.around(key));
            match range.and_then(|range| room.shortage(range.bytes, Room::START_PERCENT)) {
                Some(shortage) => Err(Error::SetChange(format!("the range does not fit: {shortage}"))),
                None => Ok(()),
            }
        })
    }

    /// The range summaries of the sets that respond. Each has the size and capacity of the whole set, from
    /// its [`Room`], instead of those of the responding member.
    pub(super) async fn summaries_for_placement(&self, own: Vec<RangeSummary>) -> Summaries {
        let summaries = self.with_other_sets(own, true).await;
        let rooms = join_all(summaries.keys().copied().map(|set| self.io.remote.room(set))).await;
        let with_rooms = summaries.into_iter().zip(rooms).filter_map(|((set, mut summary), room)| {
            (summary.db_bytes, summary.quota_bytes) = (room?.db_bytes, room?.capacity_bytes);
            Some((set, summary))
        });
        with_rooms.collect()
    }
}
