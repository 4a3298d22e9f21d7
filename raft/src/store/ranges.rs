//! The API for automatic range management: the range policy, the size and load of ranges, and the
//! reconciler's planned and completed actions.

use std::sync::Arc;

use super::Store;
use crate::types::ranges::{ActionCounts, RangePlan, RangePolicy, RangeStats};
use crate::types::request::At;
use crate::types::{Command, Error, Result};

impl Store {
    /// The range policy, as this member has applied it. Call [`Store::linearizable_barrier`] first for the
    /// newest.
    #[must_use]
    pub fn range_policy(&self) -> Arc<RangePolicy> {
        Arc::new(self.parts.applied.ranges().automatic.policy())
    }

    /// Checks that [`Store::set_range_policy`] would accept a policy, with the groups that this member knows.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] for all but root; [`Error::InvalidPolicy`].
    pub fn check_range_policy(&self, policy: &RangePolicy) -> Result<()> {
        self.check_all_but_pins(policy)?;
        let usable = self.parts.range_manager.usable_groups();
        policy.check_pins(|group| usable.contains(&group)).map_err(Error::InvalidPolicy)
    }

    /// Replaces the range policy of the cluster. Once it returns, no action that was planned under an earlier
    /// policy takes effect.
    ///
    /// # Errors
    /// As [`Store::check_range_policy`]; [`Error::LeaderChanged`] if the outcome is unknown.
    pub async fn set_range_policy(&self, policy: &RangePolicy) -> Result<At<()>> {
        // The leader checks the pins: this member may not know of a new group yet.
        self.check_all_but_pins(policy)?;
        let json = serde_json::to_string(policy).expect("plain data");
        let At { revision, .. } = self.submit(Command::SetRangePolicy(json)).await?;
        Ok(At { revision, answer: () })
    }

    /// The size and load of every range, in the order of keys. Reads the index, but no value.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] for all but root; [`Error::Storage`].
    pub async fn range_stats(&self) -> Result<Vec<RangeStats>> {
        self.check_root()?;
        self.parts.range_manager.stats().await
    }

    /// [`Store::range_stats`] as of this member's last periodic check, for metrics: only the ranges of its
    /// replica set. Empty in a cluster with one group.
    #[must_use]
    pub fn last_range_stats(&self) -> Arc<[RangeStats]> {
        self.parts.range_manager.last_stats()
    }

    /// Returns the actions that the reconciler would take now, based on this member's measurements. Changes
    /// nothing.
    ///
    /// # Errors
    /// As [`Store::range_stats`].
    pub async fn range_plan(&self) -> Result<RangePlan> {
        self.check_root()?;
        self.parts.range_manager.plan().await
    }

    /// Counts of the reconciler actions that this member has attempted as home leader, by kind.
    #[must_use]
    pub fn range_action_counts(&self) -> Vec<ActionCounts> {
        self.parts.range_manager.counts()
    }

    fn check_all_but_pins(&self, policy: &RangePolicy) -> Result<()> {
        self.check_root()?;
        policy.check().map_err(Error::InvalidPolicy)
    }
}
