//! Implements the store's side of etcd's Auth service: users, roles and logins. It also binds a store handle
//! to a caller, whose permissions are then checked.

use bytes::Bytes;

use super::Store;
use crate::eval::Permit;
use crate::state::Auth;
use crate::types::auth::{Access, AuthChange, AuthStatus, Caller, Permission, SessionId};
use crate::types::request::{At, LeaseStatus, Txn};
use crate::types::{Boxed, Command, Error, Result, boxed};

impl Store {
    /// Returns a handle that checks every call against the permissions of `caller`.
    #[must_use]
    pub fn asked_by(&self, caller: Caller) -> Store {
        Store { caller, ..self.clone() }
    }

    /// Whether authentication is enabled in this member's applied state. Costs one atomic load.
    #[must_use]
    pub fn has_auth(&self) -> bool {
        self.parts.applied.auth().is_enabled()
    }

    /// Whether authentication is on, and the auth revision.
    ///
    /// # Errors
    /// [`Error::NoLeader`].
    pub async fn auth_status(&self) -> Result<At<AuthStatus>> {
        self.users(|auth, _| Ok(auth.status())).await
    }

    /// Changes users, roles or permissions, or turns authentication on or off.
    ///
    /// # Errors
    /// Those of [`Error`] about users, roles and permissions; [`Error::LeaderChanged`] if the outcome is
    /// unknown.
    pub async fn auth_change(&self, change: AuthChange) -> Result<At<()>> {
        let At { revision, .. } = self.submit(Command::Auth(change)).await?;
        Ok(At { revision, answer: () })
    }

    /// Roles of a user.
    ///
    /// # Errors
    /// [`Error::UserNotFound`]; [`Error::PermissionDenied`] unless the caller is that user or root.
    pub async fn user_roles(&self, user: &str) -> Result<At<Vec<String>>> {
        self.users(|auth, caller| auth.roles_of(caller, user)).await
    }

    /// Names of all users.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] for all but root.
    pub async fn user_names(&self) -> Result<At<Vec<String>>> {
        self.names(Auth::user_names).await
    }

    /// Returns the permissions of a role.
    ///
    /// # Errors
    /// [`Error::RoleNotFound`]; [`Error::PermissionDenied`] unless the caller has that role or is root.
    pub async fn role_permissions(&self, role: &str) -> Result<At<Vec<Permission>>> {
        self.users(|auth, caller| auth.permissions_of(caller, role)).await
    }

    /// Names of all roles.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] for all but root.
    pub async fn role_names(&self) -> Result<At<Vec<String>>> {
        self.names(Auth::role_names).await
    }

    fn names(&self, list: fn(&Auth, &Caller) -> Result<Vec<String>>) -> Boxed<'_, Result<At<Vec<String>>>> {
        boxed(async move {
            let At { revision, answer: auth } =
                self.users(|auth, caller| auth.check_root(caller).map(|()| auth.clone())).await?;
            let answer = self.build_list(move |store| list(&auth, &store.caller)).await??;
            Ok(At { revision, answer })
        })
    }

    async fn users<T>(&self, query: impl FnOnce(&Auth, &Caller) -> Result<T>) -> Result<At<T>> {
        if self.caller == Caller::Impostor {
            return Err(Error::InvalidToken);
        }
        self.confirm().await?;
        let answer = query(&self.parts.applied.auth().read(), &self.caller)?;
        Ok(At { revision: self.revision(), answer })
    }

    // --- logins ---

    /// Returns a user's password hash, and the `since` revision for [`AuthChange::BeginSession`]. For
    /// password verification only; never send it to clients.
    ///
    /// # Errors
    /// [`Error::AuthNotEnabled`], [`Error::AuthFailed`] for no such user, [`Error::NoPasswordUser`].
    pub async fn password_of(&self, user: &str) -> Result<(Bytes, u64)> {
        self.confirm().await?;
        self.parts.applied.auth().read().password_of(user)
    }

    /// Returns the user of a session and its expiry time (Unix milliseconds); `None` if it is unknown or has
    /// expired.
    #[must_use]
    pub fn session(&self, id: &SessionId) -> Option<(Caller, u64)> {
        self.parts.applied.auth().read().session_of(id, (self.parts.config.wall_clock)())
    }

    /// Returns the caller for a user that was authenticated by other means, such as a client certificate.
    #[must_use]
    pub fn certified(&self, name: String) -> Caller {
        self.parts.applied.auth().read().caller(name)
    }

    /// The wall-clock time, in Unix milliseconds.
    #[must_use]
    pub fn wall_time_ms(&self) -> u64 {
        (self.parts.config.wall_clock)()
    }

    /// The last applied raft index of the home group.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.parts.applied.index()
    }

    // --- checks ---

    /// Checks that the caller is authenticated.
    ///
    /// # Errors
    /// [`Error::UserEmpty`], [`Error::InvalidToken`].
    pub fn check_somebody(&self) -> Result<()> {
        self.check_permit(|permit| permit.auth.check_somebody(permit.caller))
    }

    /// Checks that the caller has the root role.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`], [`Error::UserNotFound`], and as [`Store::check_somebody`].
    pub fn check_root(&self) -> Result<()> {
        self.check_permit(|permit| permit.auth.check_root(permit.caller))
    }

    /// Whether the caller may read all keys from `key` to `range_end`, as they are in a range request.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`], and as [`Store::check_somebody`].
    pub fn check_read(&self, key: &[u8], range_end: &[u8]) -> Result<()> {
        self.check_permit(|permit| permit.auth.check_keys(permit.caller, Access::Read, key, range_end))
    }

    pub(super) fn check_txn_read(&self, txn: &Txn) -> Result<()> {
        self.check_permit(|permit| permit.auth.check_somebody(permit.caller).and_then(|()| permit.txn(txn)))
    }

    /// Checks that the caller may read the lease's attached keys, before they are returned.
    pub(super) fn check_keys_of(&self, lease: &LeaseStatus) -> Result<()> {
        self.check_permit(|permit| {
            let is_root = permit.auth.check_root(permit.caller).is_ok();
            let mut keys = lease.keys.iter().filter(|_| !is_root);
            keys.try_for_each(|key| permit.auth.check_keys(permit.caller, Access::Read, key, b""))
        })
    }

    /// Checks that the caller may read the keys attached to `leases`.
    pub(super) fn check_leases(&self, leases: &[i64]) -> Result<()> {
        self.check_permit(|permit| {
            permit.auth.check_somebody(permit.caller)?;
            leases.iter().try_for_each(|lease| permit.lease(Access::Read, *lease))
        })
    }

    /// Runs a permission check. Costs two atomic loads while authentication is disabled.
    fn check_permit(&self, check: impl FnOnce(Permit<'_>) -> Result<()>) -> Result<()> {
        if self.caller == Caller::Member {
            return Ok(());
        }
        // The unconfirmed tail may turn authentication on.
        self.check_recovered()?;
        if !self.parts.applied.auth().is_enabled() {
            return Ok(());
        }
        // Cloned, so that a check of many keys does not hold the lock.
        let auth = self.parts.applied.auth().read().clone();
        check(Permit { auth: &auth, caller: &self.caller, engine: &self.parts.engine })
    }
}
