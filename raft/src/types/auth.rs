//! Defines the types for authentication and authorization: callers, users, roles, permissions and changes to
//! them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Who asks something of the store.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Caller {
    /// A client that says nothing of itself.
    #[default]
    Nobody,
    /// A client whose token is none that this store gave, or an old one.
    Impostor,
    /// A client that has proved who it is.
    User {
        /// Its name; there need not be such a user.
        name: String,
        /// Auth revision at which it proved it.
        revision: u64,
    },
    /// The member itself, which may do everything.
    Member,
}

/// What a permission is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names say it")]
pub enum Access {
    Read,
    Write,
    ReadWrite,
}

impl Access {
    /// Whether who has this has `wanted`.
    pub(crate) fn includes(self, wanted: Access) -> bool {
        self == Access::ReadWrite || self == wanted
    }
}

/// Leave to read or write an interval of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    /// What for.
    pub access: Access,
    /// First key; not empty.
    pub key: Bytes,
    /// As in [`crate::request::Range::range_end`].
    pub range_end: Bytes,
}

impl Permission {
    /// What it is found by in its role.
    pub(crate) fn place(&self) -> (&[u8], &[u8]) {
        (&self.key, &self.range_end)
    }
}

/// What a session is found by: a digest of its token, so that nobody who reads the store can log in.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionId(pub String);

/// A change of users, roles, permissions or sessions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names say it")]
pub enum AuthChange {
    /// Turns authentication on.
    Enable,
    /// Turns it off, and ends all sessions.
    Disable,
    /// `password` is a bcrypt hash; without one a certificate alone proves who it is.
    AddUser {
        name: String,
        password: Option<Bytes>,
    },
    DeleteUser {
        name: String,
    },
    /// `password` is a bcrypt hash; with anything else nobody can log in.
    ChangePassword {
        name: String,
        password: Bytes,
    },
    GrantRole {
        user: String,
        role: String,
    },
    RevokeRole {
        user: String,
        role: String,
    },
    AddRole {
        name: String,
    },
    DeleteRole {
        name: String,
    },
    /// In place of the role's permission for the same interval, if there is one.
    GrantPermission {
        role: String,
        permission: Permission,
    },
    RevokePermission {
        role: String,
        key: Bytes,
        range_end: Bytes,
    },
    /// A user has given its password. `since` is from [`crate::Store::password_of`], times are milliseconds since 1970.
    BeginSession {
        id: SessionId,
        user: String,
        since: u64,
        now_ms: u64,
        until_ms: u64,
    },
    /// A session that is in use goes on.
    ExtendSession {
        id: SessionId,
        until_ms: u64,
    },
}

impl AuthChange {
    /// Whether it is about a login alone, and not about what anybody may do.
    pub(crate) fn is_session(&self) -> bool {
        matches!(self, AuthChange::BeginSession { .. } | AuthChange::ExtendSession { .. })
    }
}

/// Whether authentication is on, and how often users and roles have changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AuthStatus {
    /// Whether it is on.
    pub enabled: bool,
    /// etcd's auth revision.
    pub revision: u64,
}

/// All users and roles, for a copy of them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Accounts {
    /// Whether authentication is on.
    pub enabled: bool,
    /// etcd's auth revision.
    pub revision: u64,
    /// By name.
    pub users: Vec<UserRecord>,
    /// By name.
    pub roles: Vec<RoleRecord>,
}

/// A user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserRecord {
    /// Its name.
    pub name: String,
    /// A bcrypt hash; `None`: it has no password.
    pub password: Option<Bytes>,
    /// By name.
    pub roles: Vec<String>,
}

/// A role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleRecord {
    /// Its name.
    pub name: String,
    /// By key.
    pub permissions: Vec<Permission>,
}
