//! Defines the measurements of its ranges and groups that a replica set sends to the other sets, which cannot
//! measure them.

use std::time::Duration;

use bytes::Bytes;
use engine::KeyRange;
use engine::log::GroupId;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use sorted::VecMap;

use super::{REQUEST_MEASUREMENTS, RangeManager};
use crate::transport::kinds;
use crate::types::sets::SetId;
use crate::types::{Boxed, Result, boxed, codec, interval};

/// The summary of each replica set. A set that did not respond is missing.
pub(crate) type Summaries = VecMap<SetId, SetSummary>;

/// The ranges, groups and space of one replica set, as one of its members sees them. The field order is part
/// of the wire format.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct SetSummary {
    /// The set's own ranges, in key order.
    pub(crate) ranges: Vec<RangeSummary>,
    pub(crate) groups: VecMap<GroupId, GroupSummary>,
    /// Bytes that count against the member's quota.
    pub(crate) db_bytes: u64,
    /// The member's backend quota; 0 for none.
    pub(crate) quota_bytes: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RangeSummary {
    #[serde(with = "interval")]
    pub(crate) keys: KeyRange,
    pub(crate) group: GroupId,
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    pub(crate) writes_per_second: u64,
    pub(crate) write_bytes_per_second: u64,
    /// Time since any of the range's keys last moved.
    pub(super) owner_age: Duration,
    /// The keys at which the policy would split the range in half: by bytes, and by writes.
    pub(super) split_keys: (Option<Bytes>, Option<Bytes>),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GroupSummary {
    /// The leader's member ID; 0 for none.
    pub(crate) leader: u64,
    pub(crate) term: u64,
    pub(crate) voters: Vec<u64>,
    /// Raft index up to which the group's log is committed.
    pub(crate) committed: u64,
}

impl RangeManager {
    /// Returns this set's summary for a member of another set; `None` if the index cannot be read, or this
    /// member has stopped replicating.
    pub(crate) async fn serve_summary(&self, is_periodic: bool) -> Option<SetSummary> {
        self.io.availability.check_replicating().ok()?;
        let report = self.report(if is_periodic { 0 } else { REQUEST_MEASUREMENTS }).await.ok()?;
        Some(self.summary(report.own))
    }

    /// The summaries of all sets that respond in time.
    ///
    /// # Errors
    /// [`crate::Error::Storage`].
    pub(crate) fn summaries(&self) -> Boxed<'_, Result<Summaries>> {
        boxed(async move {
            let own = self.report(REQUEST_MEASUREMENTS).await?.own;
            Ok(self.with_other_sets(own, false).await)
        })
    }

    pub(super) async fn with_other_sets(&self, own: Vec<RangeSummary>, is_periodic: bool) -> Summaries {
        let placement = self.io.applied.placement();
        let ask = async |set| Some((set, self.summary_of(set, is_periodic).await?));
        let others = join_all(placement.sets.ids().filter(|set| *set != placement.own_set).map(ask)).await;
        others.into_iter().flatten().chain([(placement.own_set, self.summary(own))]).collect()
    }

    /// Another set's summary, if it responds in time.
    pub(super) async fn summary_of(&self, set: SetId, is_periodic: bool) -> Option<SetSummary> {
        let response = self.io.remote.call(set, kinds::SET_SUMMARY, codec::encode(&is_periodic));
        Some(tokio::time::timeout(self.io.remote.patience / 2, response).await.ok()?.ok()?.1)
    }

    fn summary(&self, ranges: Vec<RangeSummary>) -> SetSummary {
        let groups = self.io.groups.others.all().into_iter().map(|(id, group)| {
            let (status, voters) = (group.status(), group.configuration().voters.into_iter().collect());
            let committed =
                self.io.other_groups.progress.get(id).map_or(0, |group| group.committed.borrow().index);
            (id, GroupSummary { leader: status.leader, term: status.term, voters, committed })
        });
        SetSummary {
            ranges,
            groups: groups.collect(),
            db_bytes: self.io.engine.db_size_bytes(),
            quota_bytes: self.io.quota_bytes,
        }
    }
}

impl SetSummary {
    /// The measurements of the range whose bounds are exactly `keys`, if the set has such a range.
    pub(crate) fn range(&self, keys: &KeyRange) -> Option<&RangeSummary> {
        let at = self.ranges.binary_search_by(|range| range.keys.start.cmp(&keys.start)).ok()?;
        Some(&self.ranges[at]).filter(|range| range.keys == *keys)
    }
}
