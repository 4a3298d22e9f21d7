//! Checks whether this member can serve clients after a restart, with a full disk, or while it lags.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Store;
use crate::cluster::LagMonitor;
use crate::types::auth::Caller;
use crate::types::{Command, Error, Result};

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

    /// Whether `command` is held back while the cluster is forming or files are missing. A change of the members can
    /// end the condition, and without renewals, leased keys would be deleted.
    pub(super) fn must_be_durable(&self, command: &Command) -> bool {
        // The member's own compactions can make the log start a new file.
        (self.caller != Caller::Member || matches!(command, Command::Compact(_)))
            && !matches!(command, Command::Member(_) | Command::Set(_) | Command::LeaseRenew(_))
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
}
