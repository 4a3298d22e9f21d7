//! Defines the types for authentication and authorization: callers, users, roles, permissions and changes to
//! them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The identity on whose behalf a request runs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Caller {
    /// A client without credentials.
    #[default]
    Nobody,
    /// A client with an invalid or expired token.
    Impostor,
    /// An authenticated client.
    User {
        /// The user name; the user need not exist.
        name: String,
        /// The auth revision at which the client authenticated.
        revision: u64,
    },
    /// The member itself, which may do everything.
    Member,
}

/// The kind of access that a permission grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names say it")]
pub enum Access {
    Read,
    Write,
    ReadWrite,
}

impl Access {
    /// Whether this access implies `wanted`.
    pub(crate) fn includes(self, wanted: Access) -> bool {
        self == Access::ReadWrite || self == wanted
    }
}

/// Permission to read or write a key range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    /// The access granted.
    pub access: Access,
    /// First key; not empty.
    pub key: Bytes,
    /// As in [`crate::types::request::Range::range_end`].
    pub range_end: Bytes,
}

impl Permission {
    /// The key range, which identifies the permission within its role.
    pub(crate) fn place(&self) -> (&[u8], &[u8]) {
        (&self.key, &self.range_end)
    }
}

/// Identifies a session by a digest of its token, so that the stored state reveals no usable token.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionId(pub String);

/// A change of users, roles, permissions or sessions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names say it")]
pub enum AuthChange {
    /// Turns authentication on.
    Enable,
    /// Turns authentication off, and ends all sessions.
    Disable,
    /// Adds a user. `password` is a bcrypt hash; a user without one can authenticate only by certificate.
    AddUser {
        name: String,
        password: Option<Bytes>,
    },
    DeleteUser {
        name: String,
    },
    /// Changes a user's password. `password` is a bcrypt hash; any other value disables password login.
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
    /// Grants a permission to a role, replacing any that it has for the same key range.
    GrantPermission {
        role: String,
        permission: Permission,
    },
    RevokePermission {
        role: String,
        key: Bytes,
        range_end: Bytes,
    },
    /// Starts a session after a password login. `since` is from `raft::Store::password_of`; times are Unix
    /// milliseconds.
    BeginSession {
        id: SessionId,
        user: String,
        since: u64,
        now_ms: u64,
        until_ms: u64,
    },
    /// Extends a session that is in use.
    ExtendSession {
        id: SessionId,
        until_ms: u64,
    },
}

impl AuthChange {
    /// Whether the change affects only sessions, and no permissions.
    pub fn is_session_change(&self) -> bool {
        matches!(self, AuthChange::BeginSession { .. } | AuthChange::ExtendSession { .. })
    }
}

/// Whether authentication is on, and how often users and roles have changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AuthStatus {
    /// Whether authentication is enabled.
    pub enabled: bool,
    /// etcd's auth revision.
    pub revision: u64,
}

/// All users and roles, for export and import.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Accounts {
    /// Whether authentication is on.
    pub enabled: bool,
    /// etcd's auth revision.
    pub revision: u64,
    /// Users, sorted by name.
    pub users: Vec<UserRecord>,
    /// Roles, sorted by name.
    pub roles: Vec<RoleRecord>,
}

/// An exported user, with its password hash and roles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserRecord {
    /// The user's name.
    pub name: String,
    /// The password's bcrypt hash; `None` if the user has no password.
    pub password: Option<Bytes>,
    /// The user's roles, sorted by name.
    pub roles: Vec<String>,
}

/// An exported role, with its permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleRecord {
    /// The role's name.
    pub name: String,
    /// The role's permissions, sorted by key.
    pub permissions: Vec<Permission>,
}
