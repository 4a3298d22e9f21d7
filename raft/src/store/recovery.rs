//! Whether the member may serve, and what it saves for its next start.

use super::Store;
use crate::types::{Error, Result};

impl Store {
    /// Whether what this member has applied may be served at all, or used to grant access. Costs one atomic load. Once it succeeds it
    /// always does.
    ///
    /// # Errors
    /// [`Error::Unconfirmed`] from a restart until a leader has settled the end of the log.
    pub fn check_recovered(&self) -> Result<()> {
        self.parts.availability.check_recovered()
    }

    /// Whether this member can serve every kind of request, given a leader.
    ///
    /// # Errors
    /// [`Error::Unconfirmed`], [`Error::DiskFull`].
    pub fn check_available(&self) -> Result<()> {
        self.check_recovered().and_then(|()| self.parts.availability.check_replicating())
    }

    /// Waits until [`Store::check_available`] succeeds, or until it fails. Safe to drop and call again.
    pub async fn until_available(&self, is_available: bool) {
        self.parts.availability.until(|_| self.check_available().is_ok() == is_available).await;
    }

    /// Whether this member's keys may be read without asking another: it has all that it ever served, and the store of a cluster at all.
    pub(super) fn check_complete(&self) -> Result<()> {
        self.check_recovered()?;
        // A member that has never heard a leader has an empty store, whatever the cluster has.
        if self.parts.applied.index() == 0 { Err(Error::NoLeader) } else { Ok(()) }
    }

    /// Saves how far the log is applied, without a sync. A failure only leaves more of the log unconfirmed after a restart.
    pub(super) fn save_commit_position(&self) {
        if self.parts.memberships.is_only_voter(self.member_id()) {
            return;
        }
        if let Err(error) = self.parts.commit_file.save(self.parts.applied.position()) {
            tracing::debug!(%error, "failed to save the commit position");
        }
    }

    /// The same, durably: at a clean stop.
    pub(super) fn sync_commit_position(&self) {
        self.save_commit_position();
        if let Err(error) = self.parts.commit_file.sync() {
            tracing::warn!(%error, "failed to sync the commit position");
        }
    }
}
