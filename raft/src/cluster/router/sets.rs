//! Checks a command before it is routed, in a cluster with several replica sets: the caller's permissions for
//! a lease's keys in all sets, and the availability of the groups that the command needs.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use engine::log::GroupId;
use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::Router;
use crate::consensus::Group;
use crate::eval::Touched;
use crate::leader::set_without_quorum;
use crate::types::auth::{Access, Caller};
use crate::types::request::MemberChange;
use crate::types::sets::{FIRST_SET, SetCommand, SetId};
use crate::types::{Boxed, Command, Error, Result, boxed};

impl Router {
    /// Runs the checks of `command` that involve other replica sets: their availability, and permissions on
    /// the keys of leases.
    ///
    /// # Errors
    /// Those of [`Router::check_lease`]; [`Error::SetUnavailable`]; [`Error::SetChange`].
    pub(super) fn check_across_sets<'a>(&'a self, command: &'a Command) -> Boxed<'a, Result<()>> {
        boxed(async move {
            let leases = match command.without_caller() {
                // An auth change pauses all writes until every group has locked, so it is not attempted while a
                // group is unavailable.
                Command::Auth(change) if !change.is_session_change() => {
                    let owners = self.io.applied.placement().ranges.owners().collect();
                    return self.check_leaders(owners).await;
                }
                Command::Member(MemberChange::Remove(id) | MemberChange::Promote(id))
                    if self.io.applied.member(*id).is_some() =>
                {
                    return self.check_quorum(self.io.applied.placement().sets.of_member(*id)).await;
                }
                Command::Set(SetCommand::AddMember(_, set)) => return self.check_quorum(*set).await,
                _ if !self.io.applied.auth().is_enabled() => return Ok(()),
                Command::Write(write) => Touched::by(write).leases,
                Command::LeaseRenew(id) => return self.check_renewal(command.caller(), *id).await,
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
        })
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
        self.check_keys(caller, access, &keys)
    }

    /// Whether this member leads a group of a cluster with several sets, but is transferring leadership or
    /// has not heard from a quorum for an election timeout. An accepted write would then time out with an
    /// unknown outcome, whereas a rejected write ends in [`Error::SetUnavailable`].
    pub(super) fn is_cut_off_in(&self, group: GroupId) -> bool {
        let is_cut_off = |group: Arc<Group>| {
            group.is_handing_over() || group.leads_in().is_some() && group.status().leader == 0
        };
        self.io.applied.is_divided() && self.io.groups.others.get(group).is_some_and(is_cut_off)
    }

    pub(super) fn is_exempt(&self, caller: &Caller) -> bool {
        let auth = self.io.applied.auth();
        !auth.is_enabled() || auth.read().check_root(caller).is_ok()
    }

    /// Checks the permission to renew a lease, using only those of its keys that are reachable now: a lease
    /// must stay renewable while a replica set is down, and that outage also prevents its revocation.
    /// Renewals must survive a stall of this member's disk too, so the check then uses the state from before
    /// the stall.
    async fn check_renewal(&self, caller: &Caller, lease: i64) -> Result<()> {
        if self.is_exempt(caller) {
            return Ok(());
        }
        let pause = self.io.remote.election / 4;
        let stalls = async {
            while self.io.availability.syncs.lock().times(Instant::now()).pending < 2 * pause {
                tokio::time::sleep(pause).await;
            }
        };
        tokio::select! {
            biased;
            confirmed = self.io.confirmer.confirm() => confirmed.map(drop)?,
            () = stalls => {}
        }
        let keys = self.io.remote.reachable_attached(lease).await?;
        self.check_keys(caller, Access::Write, &keys)
    }

    /// Checks one of the sorted `keys` in each interval of the caller's permissions.
    fn check_keys(&self, caller: &Caller, access: Access, mut keys: &[Bytes]) -> Result<()> {
        let auth = self.io.applied.auth().read().clone();
        while let Some(key) = keys.first() {
            let Some(end) = auth.permitted_until(caller, access, key)? else { break };
            keys = &keys[keys.partition_point(|key| *key < end)..];
        }
        Ok(())
    }

    /// Checks that `set` has a quorum. The first set commits every membership change, which proves nothing
    /// about another set's quorum.
    async fn check_quorum(&self, set: SetId) -> Result<()> {
        if set == FIRST_SET {
            return Ok(());
        }
        match self.check_leaders(self.io.remote.groups_of(set).into_iter().collect()).await {
            Err(Error::SetUnavailable(set)) => Err(set_without_quorum(set)),
            checked => checked,
        }
    }

    /// Waits until each of `groups` has a leader that accepts requests. Fails after a timeout that is longer
    /// than an election.
    async fn check_leaders(&self, groups: BTreeSet<GroupId>) -> Result<()> {
        let to_groups = &self.to_groups();
        let responds = |group| async move {
            tokio::time::timeout(self.io.remote.patience, to_groups.probe(group)).await.map_err(
                |_| match self.home().status().leader {
                    0 => Error::Timeout,
                    _ => Error::SetUnavailable(self.io.applied.placement().sets.of_group(group)),
                },
            )
        };
        try_join_all(groups.into_iter().map(responds)).await.map(drop)
    }
}
