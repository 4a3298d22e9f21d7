//! Defines the types for authentication and authorization: callers, users, roles, permissions and changes to
//! them.

pub use raft_base::types::auth::{
    Access, Accounts, AuthChange, AuthStatus, Caller, Permission, RoleRecord, SessionId, UserRecord,
};
