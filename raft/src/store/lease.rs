//! Implements the store's side of etcd's Lease service: granting, renewing, revoking and listing leases.

use super::Store;
use crate::types::auth::Access;
use crate::types::request::{At, LeaseGrant, LeaseStatus};
use crate::types::{Boxed, Command, Response, Result, boxed};

/// Number of leases whose keys are checked between yields.
const STEP_LEASES: usize = 64;

impl Store {
    /// Grants a lease.
    ///
    /// # Errors
    /// [`crate::Error::LeaseExists`], [`crate::Error::LeaseTtlTooLarge`], [`crate::Error::NoSpace`].
    pub async fn lease_grant(&self, grant: LeaseGrant) -> Result<At<LeaseStatus>> {
        let At { revision, answer } = self.submit(Command::LeaseGrant(grant)).await?;
        let Response::Lease { id, ttl_seconds } = answer else {
            unreachable!("a grant responds with a lease")
        };
        let answer = LeaseStatus { id, ttl_seconds, granted_ttl_seconds: ttl_seconds, keys: Vec::new() };
        Ok(At { revision, answer })
    }

    /// Revokes a lease and deletes its keys, in one revision.
    ///
    /// # Errors
    /// [`crate::Error::LeaseNotFound`].
    pub async fn lease_revoke(&self, id: i64) -> Result<At<()>> {
        let At { revision, .. } = self.submit(Command::LeaseRevoke(id)).await?;
        Ok(At { revision, answer: () })
    }

    /// Renews a lease. Returns its time to live in seconds, 0 if there is no such lease.
    ///
    /// # Errors
    /// [`crate::Error::LeaderChanged`] if the outcome is unknown.
    pub async fn lease_keep_alive(&self, id: i64) -> Result<At<i64>> {
        let At { revision, answer } = self.submit(Command::LeaseRenew(id)).await?;
        let Response::Lease { ttl_seconds, .. } = answer else {
            unreachable!("a renewal responds with a lease")
        };
        Ok(At { revision, answer: ttl_seconds })
    }

    /// Whether this member knows a leader to send renewals to. Unlike [`Store::reported_leader`], that includes
    /// one that was elected while this member's disk is stalled.
    #[must_use]
    pub fn has_leader_for_renewals(&self) -> bool {
        self.reported_leader().is_some() || self.home().has_unpersisted_leader()
    }

    /// Returns a lease's remaining TTL and, if `keys` is set, its attached keys.
    ///
    /// # Errors
    /// [`crate::Error::NoLeader`].
    pub async fn lease_time_to_live(&self, id: i64, keys: bool) -> Result<At<LeaseStatus>> {
        self.parts.availability.check_replicating()?;
        self.check_somebody()?;
        let status = self.parts.router.time_to_live(id, keys).await?;
        if keys {
            self.check_keys_of(&status.answer)?;
        }
        Ok(status)
    }

    /// The ids of all leases, by deadline.
    ///
    /// # Errors
    /// [`crate::Error::NoLeader`].
    pub fn leases(&self) -> Boxed<'_, Result<At<Vec<i64>>>> {
        boxed(async move {
            self.confirm().await?;
            self.check_somebody()?;
            let (ids, revision) =
                self.build_list(|store| (store.parts.applied.lease_ids(), store.revision())).await?;
            if self.check_root().is_err() {
                for step in ids.chunks(STEP_LEASES) {
                    let (store, leases) = (self.clone(), step.to_vec());
                    self.parts.remote.disk.step((), move || store.check_leases(&leases)).await?;
                    for id in step.iter().filter(|_| self.parts.applied.is_divided()) {
                        self.parts.router.check_lease(&self.caller, Access::Read, *id).await?;
                    }
                    tokio::task::yield_now().await;
                }
            }
            Ok(At { revision, answer: ids })
        })
    }

    /// The number of leases in this member's applied state.
    #[must_use]
    pub fn lease_count(&self) -> usize {
        self.parts.applied.lease_count()
    }
}
