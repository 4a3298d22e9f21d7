//! The API for listing and managing raft groups, and the key ranges that they own.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::KeyRange;
use sorted::DynSort as _;

use super::Store;
use crate::consensus::Group;
use crate::eval::{EngineView, View};
use crate::types::request::{At, GroupStatus, OwnedRange, RangeChange, RetirementStage};
use crate::types::{Boxed, Command, HOME, Response, Result, boxed};

/// Polling interval while waiting for a new group to elect a leader, or for a retired one to stop.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// Number of ranges whose keys are counted between yields.
const STEP_RANGES: usize = 16;

impl Store {
    /// Returns every range in key order, with its owner as this member has applied it. Counts each range's
    /// keys in this member's replica set only, without yielding; see [`Store::all_ranges`].
    ///
    /// # Errors
    /// [`crate::Error::PermissionDenied`] for all but root; [`crate::Error::Storage`].
    pub fn ranges(&self) -> Result<Vec<OwnedRange>> {
        self.check_root()?;
        let ranges: Vec<_> = self.parts.applied.ranges().all().collect();
        ranges.into_iter().map(|(keys, group)| self.counted(keys, group)).collect()
    }

    /// Splits, merges or moves a range, and returns all ranges afterwards. Clients are not interrupted: at
    /// most, writes to the moving keys wait briefly. A move to another replica set is only started; see
    /// [`Store::sets`].
    ///
    /// # Errors
    /// Those of [`crate::Error`] about ranges and groups; [`crate::Error::Timeout`] if a group has no leader;
    /// [`crate::Error::LeaderChanged`] if the outcome is unknown.
    pub async fn range_change(&self, change: RangeChange) -> Result<At<Vec<OwnedRange>>> {
        self.check_root()?;
        if let RangeChange::Move { key, to } = &change {
            self.parts.range_manager.check_fit(key, *to).await?;
        }
        let At { revision, .. } = self.submit(Command::Range(change)).await?;
        Ok(At { revision, answer: self.all_ranges().await? })
    }

    /// Like [`Store::ranges`], but also counts the keys that other replica sets hold. The ranges of a set
    /// that does not respond report 0 keys.
    ///
    /// # Errors
    /// As [`Store::ranges`].
    pub async fn all_ranges(&self) -> Result<Vec<OwnedRange>> {
        Ok(self.ranges_and_groups().await?.0)
    }

    /// Like [`Store::groups`], but also lists the groups of other replica sets. The groups of a set that does
    /// not respond report no leader.
    ///
    /// # Errors
    /// As [`Store::ranges`].
    pub async fn all_groups(&self) -> Result<Vec<GroupStatus>> {
        Ok(self.ranges_and_groups().await?.1)
    }

    fn ranges_and_groups(&self) -> Boxed<'_, Result<(Vec<OwnedRange>, Vec<GroupStatus>)>> {
        boxed(async move {
            self.check_root()?;
            let owners: Vec<_> = self.parts.applied.ranges().all().collect();
            let mut ranges = Vec::with_capacity(owners.len());
            for (keys, group) in owners {
                let store = self.clone();
                ranges
                    .push(self.parts.remote.disk.step((), move || store.counted(keys.clone(), group)).await?);
                if ranges.len() % STEP_RANGES == 0 {
                    tokio::task::yield_now().await;
                }
            }
            let mut groups = self.groups_with(&ranges);
            for status in &mut groups {
                if let Some(reported) =
                    self.parts.groups.get(status.group).map(|group| group.reported_status())
                {
                    (status.leader, status.term) = (reported.leader, reported.term);
                }
            }
            if !self.parts.applied.is_divided() {
                return Ok((ranges, groups));
            }
            let (summaries, placement) =
                (self.parts.range_manager.summaries().await?, self.parts.applied.placement());
            let summary = |group| summaries.get(&placement.sets.of_group(group));
            for range in ranges.iter_mut().filter(|range| !placement.is_own(range.group)) {
                let keys = KeyRange { start: range.start.clone(), end: range.end.clone() };
                range.keys = summary(range.group)
                    .and_then(|summary| summary.range(&keys))
                    .map_or(0, |range| range.count);
            }
            for (group, numbered) in
                self.parts.applied.numbered().1.into_iter().filter(|(group, _)| !placement.is_own(*group))
            {
                let owned = || ranges.iter().filter(|range| range.group == group);
                let (count, keys) = (owned().count() as u64, owned().map(|range| range.keys).sum());
                let mut status =
                    GroupStatus { group, ranges: count, keys, txns: numbered.txns, ..GroupStatus::default() };
                if let Some(raft) = summary(group).and_then(|summary| summary.groups.get(&group)) {
                    (status.leader, status.term, status.voters) =
                        (raft.leader, raft.term, raft.voters.clone());
                    status.waiting = raft.committed.saturating_sub(numbered.index);
                }
                groups.push(status);
            }
            groups.dyn_sort_by_key(|status| status.group);
            Ok((ranges, groups))
        })
    }

    /// The home group and the groups of this member's replica set, as this member knows them.
    ///
    /// # Errors
    /// As [`Store::ranges`].
    pub fn groups(&self) -> Result<Vec<GroupStatus>> {
        Ok(self.groups_with(&self.ranges()?))
    }

    fn groups_with(&self, ranges: &[OwnedRange]) -> Vec<GroupStatus> {
        let (home, others) = self.parts.applied.numbered();
        let status = |group: u32, raft: &Group, txns: u64, waiting: u64| {
            let (voters, raft) = (raft.configuration().voters, raft.status());
            let owned = || ranges.iter().filter(|range| range.group == group);
            GroupStatus {
                group,
                leader: raft.leader,
                term: raft.term,
                voters: voters.into_iter().collect(),
                ranges: owned().count() as u64,
                keys: owned().map(|range| range.keys).sum(),
                txns,
                waiting,
            }
        };
        let elsewhere: u64 = others.iter().map(|(_, place)| place.txns).sum();
        // An empty store is at revision 1.
        let at_home = (home - 1).max(0).cast_unsigned().saturating_sub(elsewhere);
        let mut all = vec![status(HOME, self.home(), at_home, 0)];
        for (group, numbered) in others {
            let known = self.parts.groups.others.get(group).zip(self.parts.other_groups.progress.get(group));
            let Some((raft, progress)) = known else { continue };
            let committed = progress.committed.borrow().index;
            let waiting = committed.saturating_sub(numbered.index);
            all.push(status(group, &raft, numbered.txns, waiting));
        }
        all
    }

    /// Sets the preferred leader of a group other than home; `member` 0 restores the default, which follows
    /// from the group's ID. For the home group, use [`Store::move_leader`].
    ///
    /// # Errors
    /// [`crate::Error::GroupNotFound`], [`crate::Error::MemberNotFound`], [`crate::Error::LeaderChanged`] if the outcome is
    /// unknown.
    pub async fn group_lead(&self, group: u32, member: u64) -> Result<()> {
        self.check_root()?;
        self.submit(Command::Lead { group, member }).await.map(drop)
    }

    /// Creates a group without ranges, in the replica set with the fewest groups. Returns its ID once it has
    /// a leader, or after the request timeout.
    ///
    /// # Errors
    /// [`crate::Error::Unhealthy`] if a member is unavailable, joining or leaving; [`crate::Error::TooManyGroups`];
    /// [`crate::Error::LeaderChanged`] if the outcome is unknown.
    pub async fn group_add(&self) -> Result<u32> {
        self.check_root()?;
        Ok(self.until_group_is_led(self.submit(Command::GroupAdd).await?.answer).await)
    }

    /// Waits until the new group in `response` has a leader, or the request timeout passes. Returns the
    /// group's ID in both cases.
    pub(super) fn until_group_is_led(&self, response: Response) -> Boxed<'_, u32> {
        boxed(async move {
            let Response::Group(id) = response else { unreachable!("a new group has a number") };
            let is_led = || match self.parts.groups.get(id) {
                Some(group) => group.leader().is_some(),
                // For a group in another set, a cut shows that it has had a leader.
                None => self.parts.applied.group(id).is_some_and(|group| group.numbered.index > 0),
            };
            let has_leader = async {
                while !is_led() {
                    tokio::time::sleep(LOOK_EVERY).await;
                }
            };
            // The group exists and will elect a leader, so a timeout is not reported as a failure.
            let _ = tokio::time::timeout(self.parts.config.request_timeout(), has_leader).await;
            id
        })
    }

    /// Moves a group's ranges to the remaining groups, and retires it. Returns once the group has stopped on
    /// this member, or after the request timeout. The group stays [`RetirementStage::Draining`] while a
    /// member lacks its log, and the cluster finishes the retirement by itself. Repeating the call is
    /// harmless.
    ///
    /// # Errors
    /// [`crate::Error::PermissionDenied`] for all but root;
    /// [`crate::Error::HomeGroupRequired`]; [`crate::Error::GroupNotFound`] if there never was such a group;
    /// [`crate::Error::GroupPinned`]; [`crate::Error::LeaderChanged`] if the outcome is unknown.
    pub fn group_retire(&self, group: u32) -> Boxed<'_, Result<()>> {
        boxed(async move {
            self.check_root()?;
            self.submit(Command::GroupRetire(group)).await?;
            let has_stopped = async {
                while self.parts.other_groups.progress.get(group).is_some()
                    || self.parts.applied.group(group).is_some()
                {
                    tokio::time::sleep(LOOK_EVERY).await;
                }
            };
            // The retirement is in the log, so it has not failed.
            let _ = tokio::time::timeout(self.parts.config.request_timeout(), has_stopped).await;
            Ok(())
        })
    }

    /// The groups that are draining, or retired and not yet dropped, as this member has applied it.
    /// [`Store::groups`] lists only the draining ones.
    ///
    /// # Errors
    /// [`crate::Error::PermissionDenied`] for all but root.
    pub fn group_retirements(&self) -> Result<BTreeMap<u32, RetirementStage>> {
        self.check_root()?;
        Ok(self.parts.applied.retirements().into())
    }

    fn counted(&self, keys: KeyRange, group: u32) -> Result<OwnedRange> {
        let view = EngineView::latest(&self.parts.engine);
        let live = view.count(&keys, view.revision())?.max(0).cast_unsigned();
        Ok(OwnedRange { start: keys.start, end: keys.end, group, keys: live })
    }
}
