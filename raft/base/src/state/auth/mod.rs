//! The replicated authentication state (users, roles and permissions), and the access checks on it.
//!
//! READING ORDER
//! 1. `permissions` computes the keys that a user may access, merged over all roles.
//! 2. `change` validates and applies changes.
//! 3. `rules` implements the permission checks.
//! 4. `shared` lets clones of the state share their unchanged parts.
//! 5. `writers` checks whether every user that may write a key may also read a range around it.
//! 6. `stored` serializes the state.
//!
//! `Auth` is a pure function of the log, like the rest of `HomeState`. `eval/permit` authorizes whole
//! requests.
//!
//! The state stores only hashes of passwords and tokens. Callers verify them.
//!
//! THE AUTH REVISION is as in etcd: it starts at 1, and increases with each change of users, roles or
//! permissions, and when authentication is disabled. Credentials carry the revision at which they were
//! issued. They stay valid until their user is recreated or gets a new password, and permissions are looked
//! up for each request. (In etcd, any such change invalidates all credentials.)
//!
//! LAZY REMOVAL. No change visits all users or sessions. Grants of a deleted role and ended sessions stay in
//! memory, where sequence numbers (stamps) identify them as void. So grants and sessions must be read only
//! through [`Auth::holds`] and [`Auth::live_session`]. Neither void entries nor the stamps are serialized: in
//! a loaded state all stamps are 0 and nothing is void.
//!
//! INVARIANTS
//! * Every role that is granted to a user exists, except possibly `root`.
//! * Every session belongs to an existing user, and there are none while authentication is disabled.

mod change;
mod permissions;
mod rules;
mod sessions;
mod shared;
mod stored;
#[cfg(test)]
mod tests;
mod writers;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use serde::Deserialize;
use sorted::DynSort as _;

use permissions::{Epoch, Reach};
use sessions::{Session, Sessions, Stamp};
use shared::Shared;
use writers::Writers;

use super::cow_map::CowMap;
use crate::types::auth::{Accounts, Permission, RoleRecord, SessionId, UserRecord};

/// The name of the root user and of the root role, which has all permissions.
const ROOT: &str = "root";

/// The replicated users, roles and sessions. Cheap to clone.
#[derive(Debug, Clone, Deserialize)]
pub struct Auth {
    enabled: bool,
    revision: u64,
    /// The auth revision at which authentication was last disabled. Older credentials are invalid.
    off_at: u64,
    users: CowMap<String, Shared<User>>,
    roles: CowMap<String, Role>,
    sessions: Sessions,
    /// Auth revision at which the role `root` was last deleted. That role can be granted even if it does not
    /// exist.
    #[serde(skip)]
    root_deleted_at: u64,
    /// Replaced whenever a role's permissions change, which invalidates the users' cached permissions.
    #[serde(skip)]
    epoch: Epoch,
    /// An index of what each key's writers may read. Built on demand, and replaced whenever users or roles
    /// change.
    #[serde(skip)]
    writers: Arc<OnceLock<Writers>>,
}

/// An auth role, with its key permissions.
#[derive(Debug, Clone, Deserialize)]
#[serde(transparent)]
struct Role {
    /// The role's permissions, sorted by key and range end.
    permissions: Vec<Permission>,
    /// Auth revision at which the role was created.
    #[serde(skip)]
    since: u64,
}

/// An auth user, with its password hash and granted roles.
#[derive(Debug, Clone, Default, Deserialize)]
struct User {
    /// A bcrypt hash; `None` if the user authenticates only by certificate.
    password: Option<Bytes>,
    /// The roles that the user held at `granted_at`. Some may have been deleted since.
    #[serde(rename = "roles")]
    granted: BTreeSet<String>,
    /// The auth revision at which `granted` was last updated.
    #[serde(skip)]
    granted_at: u64,
    /// The user's sessions whose stamp is below this one have ended.
    #[serde(skip)]
    sessions_from: Stamp,
    /// Auth revision at which the user was created or its password last changed.
    since: u64,
    /// The merged permissions of its roles, computed on first use.
    #[serde(skip)]
    reach: Reach,
}

impl Default for Auth {
    fn default() -> Self {
        Auth {
            enabled: false,
            revision: 1,
            off_at: 0,
            users: CowMap::new(),
            roles: CowMap::new(),
            sessions: Sessions::default(),
            root_deleted_at: 0,
            epoch: Epoch::default(),
            writers: Arc::default(),
        }
    }
}

impl Auth {
    /// Builds the state from imported accounts.
    pub fn of(accounts: Accounts) -> Auth {
        let Accounts { enabled, revision, users, roles } = accounts;
        let revision = revision.max(1);
        let mut auth = Auth { enabled, revision, ..Auth::default() };
        for RoleRecord { name, mut permissions } in roles {
            permissions.dyn_sort_by(|a, b| a.place().cmp(&b.place()));
            permissions.dedup_by(|later, first| later.place() == first.place());
            auth.roles.insert_cow(name, Role { permissions, since: 0 });
        }
        for UserRecord { name, password, roles } in users {
            let roles = roles.into_iter().filter(|role| role == ROOT || auth.roles.get(role).is_some());
            let user = User { password, granted: roles.collect(), since: revision, ..User::default() };
            auth.users.insert_cow(name, Shared::new(user));
        }
        auth
    }

    /// Exports the users and roles, without sessions.
    pub fn accounts(&self) -> Accounts {
        let users = self.users.into_iter().map(|(name, user)| UserRecord {
            name: name.clone(),
            password: user.password.clone(),
            roles: self.held_roles(user).cloned().collect(),
        });
        let roles = self.roles.into_iter();
        let roles = roles
            .map(|(name, role)| RoleRecord { name: name.clone(), permissions: role.permissions.clone() });
        Accounts {
            enabled: self.enabled,
            revision: self.revision,
            users: users.collect(),
            roles: roles.collect(),
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Whether `role` was granted to `user`, and not deleted since.
    fn holds(&self, user: &User, role: &str) -> bool {
        user.granted.contains(role)
            && match role {
                ROOT => self.root_deleted_at <= user.granted_at,
                _ => self.roles.get(role).is_some_and(|role| role.since <= user.granted_at),
            }
    }

    fn held_roles<'a>(&'a self, user: &'a User) -> impl Iterator<Item = &'a String> {
        user.granted.iter().filter(move |role| self.holds(user, role))
    }

    fn permissions<'a>(
        &'a self,
        roles: impl Iterator<Item = &'a String>,
    ) -> impl Iterator<Item = &'a Permission> {
        roles.filter_map(|role| self.roles.get(role)).flat_map(|role| &role.permissions)
    }

    /// Looks up a session; `None` if it is unknown, or an auth change has ended it.
    fn live_session(&self, id: &SessionId) -> Option<&Session> {
        let (session, stamp) = self.sessions.get(id)?;
        (self.users.get(&session.user)?.sessions_from <= stamp).then_some(session)
    }
}
