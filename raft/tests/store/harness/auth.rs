//! Users and their permissions.

use raft::Store;
use raft::auth::{Access, AuthChange, Permission};

use super::bytes;

/// Adds a user without a password, and a role of the same name that has `permissions`: (access, key, end).
pub(crate) async fn add_user(store: &Store, name: &str, permissions: &[(Access, &str, &str)]) {
    let mut changes = vec![
        AuthChange::AddUser { name: name.into(), password: None },
        AuthChange::AddRole { name: name.into() },
    ];
    for &(access, key, end) in permissions {
        let permission = Permission { access, key: bytes(key), range_end: bytes(end) };
        changes.push(AuthChange::GrantPermission { role: name.into(), permission });
    }
    changes.push(AuthChange::GrantRole { user: name.into(), role: name.into() });
    for change in changes {
        store.auth_change(change).await.expect(name);
    }
}

/// Adds the user `root`, and enables authentication.
pub(crate) async fn enable_auth(store: &Store) {
    add_user(store, "root", &[]).await;
    store.auth_change(AuthChange::Enable).await.expect("there is a root");
}

/// The store as a client sees it whose certificate names `user`.
pub(crate) fn as_user(store: &Store, user: &str) -> Store {
    store.asked_by(store.certified(user.to_owned()))
}
