//! Users, roles and what they may do: replicated state, and the rules on it.
//!
//! READING ORDER
//! 1. `permissions`: which keys a user reaches, merged over all roles.
//! 2. `change`: what each change does, and what etcd refuses.
//! 3. `rules`: may this caller do that.
//! 4. `shared`: parts of the state that copies of it have in common.
//!
//! `Auth` is a pure function of the log, as all of `HomeState`. What a request as a whole needs is in
//! `eval/permit`.
//!
//! WHAT IT DOES NOT KNOW: passwords and tokens. It has hashes of both, and others compare them.
//!
//! THE AUTH REVISION is etcd's: 1 at first, one more with each change of users, roles and permissions and when authentication
//! is turned off. Credentials are of the revision at which they were given. They are good as long as their user has not been
//! made anew or got another password since; what the user may do is looked up each time. (In etcd any change of anybody
//! voids them.)
//!
//! INVARIANTS
//! * A role that a user has is there, but for `root`.
//! * Sessions are those of users that are there, and there are none while authentication is off.

mod change;
mod permissions;
mod rules;
mod sessions;
mod shared;

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use permissions::Reach;
use sessions::{Session, Sessions};
use shared::Shared;

use super::cow_map::CowMap;
use crate::types::auth::{Accounts, Permission, RoleRecord, UserRecord};

/// The user and the role that may do everything.
const ROOT: &str = "root";

/// See the module's text. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Auth {
    enabled: bool,
    revision: u64,
    /// Credentials of an older revision are void: authentication was off since.
    off_at: u64,
    users: CowMap<String, Shared<User>>,
    /// Permissions by key and end.
    roles: CowMap<String, Vec<Permission>>,
    sessions: Sessions,
}

/// A user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct User {
    /// A bcrypt hash; `None`: a certificate alone proves who it is.
    password: Option<Bytes>,
    roles: BTreeSet<String>,
    /// Auth revision at which it was made or got its password.
    since: u64,
    /// What its roles permit, once somebody wanted to know.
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
        }
    }
}

impl Auth {
    /// What another store had.
    pub(crate) fn of(accounts: Accounts) -> Auth {
        let Accounts { enabled, revision, users, roles } = accounts;
        let revision = revision.max(1);
        let mut auth = Auth { enabled, revision, ..Auth::default() };
        for RoleRecord { name, mut permissions } in roles {
            permissions.sort_by(|a, b| a.place().cmp(&b.place()));
            permissions.dedup_by(|later, first| later.place() == first.place());
            auth.roles.insert_cow(name, permissions);
        }
        for UserRecord { name, password, roles } in users {
            let roles = roles.into_iter().filter(|role| role == ROOT || auth.roles.get(role).is_some());
            let user = User { password, roles: roles.collect(), since: revision, reach: Reach::default() };
            auth.users.insert_cow(name, Shared::new(user));
        }
        auth
    }

    /// Everything but who is logged in.
    pub(crate) fn accounts(&self) -> Accounts {
        let users = self.users.into_iter().map(|(name, user)| UserRecord {
            name: name.clone(),
            password: user.password.clone(),
            roles: user.roles.iter().cloned().collect(),
        });
        let roles = self.roles.into_iter();
        let roles = roles
            .map(|(name, permissions)| RoleRecord { name: name.clone(), permissions: permissions.clone() });
        Accounts {
            enabled: self.enabled,
            revision: self.revision,
            users: users.collect(),
            roles: roles.collect(),
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.enabled
    }
}
