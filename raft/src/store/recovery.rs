//! Checks whether this member can serve clients after a restart, with a full disk, or while it lags. It also
//! saves the commit position for the next startup.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Store;
use crate::cluster::LagMonitor;
use crate::types::{Error, Result};

impl Store {
    /// Checks that this member's applied state may be served, or used to grant access. Costs one atomic load.
    /// Once the check has succeeded, it never fails again.
    ///
    /// # Errors
    /// [`Error::Unconfirmed`] after a restart, until a leader has committed or replaced the entries at the
    /// end of the log.
    pub fn check_recovered(&self) -> Result<()> {
        self.parts.availability.check_recovered()
    }

    /// Whether this member can serve every kind of request, given a leader.
    ///
    /// # Errors
    /// [`Error::Unconfirmed`], [`Error::VersionTooLow`], [`Error::DiskFull`], [`Error::FilesMissing`],
    /// [`Error::Forming`].
    pub fn check_available(&self) -> Result<()> {
        self.check_recovered()?;
        self.parts.availability.check_version()?;
        self.parts.availability.check_replicating()?;
        self.parts.availability.check_durable()
    }

    /// Waits until [`Store::check_available`] succeeds (if `is_available`) or fails (otherwise). Cancel safe.
    pub async fn until_available(&self, is_available: bool) {
        self.parts.availability.until(|_| self.check_available().is_ok() == is_available).await;
    }

    /// Waits until this member cannot follow the log while a majority goes on without it. Its clients should
    /// then use other members. Meanwhile it sends each other voter one small request per election timeout.
    pub async fn until_left_behind(&self) {
        self.lag_monitor().until_left_behind().await;
        self.parts.availability.is_left_behind.store(true, Ordering::Relaxed);
    }

    /// Waits until a member that was left behind has caught up, or is needed for a majority.
    pub async fn until_back(&self) {
        self.lag_monitor().until_back().await;
        self.parts.availability.is_left_behind.store(false, Ordering::Relaxed);
    }

    /// Whether this member lags behind the majority: true from the return of [`Store::until_left_behind`] to
    /// that of [`Store::until_back`]. Costs one atomic load.
    #[must_use]
    pub fn is_left_behind(&self) -> bool {
        self.parts.availability.is_left_behind.load(Ordering::Relaxed)
    }

    fn lag_monitor(&self) -> LagMonitor<'_> {
        let parts = &*self.parts;
        LagMonitor::new(
            &parts.groups,
            &parts.peer_service.probe,
            Duration::from_millis(parts.config.election_ms),
        )
    }

    /// Checks that this member can serve local reads: it has all data that it ever served, and has received
    /// the cluster's state.
    pub(super) fn check_complete(&self) -> Result<()> {
        self.check_recovered()?;
        // A member that has never heard from a leader has an empty store, regardless of the cluster's data.
        if self.parts.applied.index() == 0 { Err(Error::NoLeader) } else { Ok(()) }
    }

    /// Saves how far the log is applied, without a sync. A failure only leaves more of the log unconfirmed
    /// after a restart.
    pub(super) fn save_commit_position(&self) {
        if self.parts.memberships.is_only_voter(self.member_id()) {
            return;
        }
        if let Err(error) = self.parts.files.committed.save(self.parts.applied.position()) {
            tracing::debug!(%error, "failed to save the commit position");
        }
    }

    /// Saves and syncs the commit position, at a clean shutdown.
    pub(super) fn sync_commit_position(&self) {
        self.save_commit_position();
        if let Err(error) = self.parts.files.committed.sync() {
            tracing::warn!(%error, "failed to sync the commit position");
        }
    }
}
