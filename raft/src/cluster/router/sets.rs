//! The checks that a gateway makes before it routes a command, in a cluster with several replica sets.

use std::sync::Arc;

use engine::log::GroupId;
use futures_util::future::try_join_all;

use super::{RETRY_PAUSE, Router};
use crate::consensus::Group;
use crate::eval::Touched;
use crate::types::auth::{Access, Caller};
use crate::types::{Command, Error, Result};

impl Router {
    /// # Errors
    /// Those of [`Router::check_lease`]; [`Error::SetUnavailable`].
    pub(super) async fn check_across_sets(&self, command: &Command) -> Result<()> {
        let inner = if let Command::By(_, inner) = command { inner } else { command };
        let leases = match inner {
            // It pauses all writes until every group has locked, so it is not even tried while one cannot.
            Command::Auth(change) if !change.is_session() => return self.check_leaders().await,
            _ if !self.io.applied.auth().is_enabled() => return Ok(()),
            Command::Write(write) => Touched::by(write).leases,
            Command::LeaseRenew(id) => vec![*id],
            // The home leader checks a revocation once it has the keys.
            _ => return Ok(()),
        };
        if leases.is_empty() || self.is_exempt(command.caller()) {
            return Ok(());
        }
        self.io.confirmer.confirm().await?;
        for lease in leases {
            self.check_lease(command.caller(), Access::Write, lease).await?;
        }
        Ok(())
    }

    /// Whether the caller has `access` to the keys of a lease in all sets.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] and the other errors of authentication; [`Error::SetUnavailable`].
    pub(crate) async fn check_lease(&self, caller: &Caller, access: Access, lease: i64) -> Result<()> {
        if self.is_exempt(caller) {
            return Ok(());
        }
        let (_, keys) = self.io.remote.attached(lease).await?;
        let auth = self.io.applied.auth().read().clone();
        keys.iter().try_for_each(|key| auth.check_keys(caller, access, key, b""))
    }

    /// Whether this member leads a group of a divided cluster, and its quorum has been silent for an election timeout. A write that it
    /// took would time out with an unknown outcome; one that it rejects ends in [`Error::SetUnavailable`].
    pub(super) fn is_cut_off_in(&self, group: GroupId) -> bool {
        let is_cut_off = |group: Arc<Group>| group.leads_in().is_some() && group.status().leader == 0;
        self.io.applied.is_divided() && self.io.groups.others.get(group).is_some_and(is_cut_off)
    }

    fn is_exempt(&self, caller: &Caller) -> bool {
        let auth = self.io.applied.auth();
        !auth.is_enabled() || auth.read().check_root(caller).is_ok()
    }

    /// Waits until every group of the other sets has a leader that takes requests, and not for long.
    async fn check_leaders(&self) -> Result<()> {
        let placement = self.io.applied.placement();
        let groups: std::collections::BTreeSet<_> = placement.ranges.owners().collect();
        let responds = |group| {
            let set = placement.sets.of_group(group);
            let probe = async move {
                while self.try_group(group, &Command::Mark, crate::replica::HOME_SHARD).await.is_err() {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            };
            async move {
                tokio::time::timeout(self.io.remote.patience / 2, probe)
                    .await
                    .map_err(|_| Error::SetUnavailable(set))
            }
        };
        try_join_all(groups.into_iter().map(responds)).await.map(drop)
    }
}
