//! Validates and applies changes of the authentication state, with etcd's errors in etcd's order.
//!
//! The evaluator first applies a change to its own copy of the state, and logs it only if it had an effect.
//! Every member then applies it in the same way.

use std::sync::Arc;

use super::permissions::{Epoch, Reach};
use super::shared::Shared;
use super::{Auth, ROOT, Role, Session, User};
use crate::types::auth::{AuthChange, Permission};
use crate::types::{Error, Result};

impl Auth {
    /// Applies a change. Returns `false` if it had no effect, so that there is nothing to log.
    ///
    /// # Errors
    /// Those of [`Error`] about users, roles and permissions; nothing is changed then.
    pub fn apply(&mut self, change: &AuthChange) -> Result<bool> {
        match change {
            AuthChange::Enable => return self.enable(),
            AuthChange::Disable => return Ok(self.disable()),
            AuthChange::BeginSession { .. } | AuthChange::ExtendSession { .. } => {
                return self.session(change);
            }
            AuthChange::AddUser { name, password } => {
                if name.is_empty() {
                    return Err(Error::UserEmpty);
                }
                if self.users.get(name).is_some() {
                    return Err(Error::UserExists);
                }
                let (since, sessions_from) = (self.revision + 1, self.sessions.next_stamp());
                let user = User { password: password.clone(), since, sessions_from, ..User::default() };
                self.users.insert_cow(name.clone(), Shared::new(user));
            }
            AuthChange::DeleteUser { name } => {
                if self.enabled && name == ROOT {
                    return Err(Error::InvalidAuthManagement);
                }
                self.user(name)?;
                self.users.remove_cow(name);
            }
            AuthChange::ChangePassword { name, password } => {
                let has_one = self.user(name)?.password.is_some();
                let (since, sessions_from) = (self.revision + 1, self.sessions.next_stamp());
                let user = self.edit_user(name);
                // A user without a password remains certificate-only.
                user.password = has_one.then(|| password.clone());
                user.since = since;
                user.sessions_from = sessions_from;
            }
            AuthChange::GrantRole { user, role } => {
                let has = self.holds(self.user(user)?, role);
                if role != ROOT {
                    self.role(role)?;
                }
                if has {
                    return Ok(false);
                }
                self.edit_user(user).granted.insert(role.clone());
            }
            AuthChange::RevokeRole { user, role } => {
                if self.enabled && user == ROOT && role == ROOT {
                    return Err(Error::InvalidAuthManagement);
                }
                if !self.holds(self.user(user)?, role) {
                    return Err(Error::RoleNotGranted);
                }
                self.edit_user(user).granted.remove(role);
            }
            AuthChange::AddRole { name } => {
                if name.is_empty() {
                    return Err(Error::RoleEmpty);
                }
                if self.roles.get(name).is_some() {
                    return Err(Error::RoleExists);
                }
                self.roles
                    .insert_cow(name.clone(), Role { permissions: Vec::new(), since: self.revision + 1 });
            }
            AuthChange::DeleteRole { name } => {
                if self.enabled && name == ROOT {
                    return Err(Error::InvalidAuthManagement);
                }
                self.role(name)?;
                self.roles.remove_cow(name);
                if name == ROOT {
                    self.root_deleted_at = self.revision + 1;
                }
                self.epoch = Epoch::default();
            }
            AuthChange::GrantPermission { role, permission } => {
                if !is_interval(permission) {
                    return Err(Error::InvalidAuthManagement);
                }
                let found = self.role(role)?.binary_search_by(|held| held.place().cmp(&permission.place()));
                let held = self.edit_role(role);
                match found {
                    Ok(at) => held[at] = permission.clone(),
                    Err(at) => held.insert(at, permission.clone()),
                }
            }
            AuthChange::RevokePermission { role, key, range_end } => {
                let place = (&key[..], &range_end[..]);
                let found = self.role(role)?.binary_search_by(|held| held.place().cmp(&place));
                let at = found.map_err(|_| Error::PermissionNotGranted)?;
                self.edit_role(role).remove(at);
            }
        }
        self.revision += 1;
        self.writers = Arc::default();
        Ok(true)
    }

    fn enable(&mut self) -> Result<bool> {
        if self.enabled {
            return Ok(false);
        }
        let root = self.users.get(ROOT).ok_or(Error::RootUserNotFound)?;
        if !self.holds(root, ROOT) {
            return Err(Error::RootRoleNotGranted);
        }
        self.enabled = true;
        Ok(true)
    }

    fn disable(&mut self) -> bool {
        if self.enabled {
            self.enabled = false;
            self.revision += 1;
            self.off_at = self.revision;
            self.sessions.end_expired(u64::MAX);
            return true;
        }
        false
    }

    fn session(&mut self, change: &AuthChange) -> Result<bool> {
        if !self.enabled {
            return Err(Error::AuthNotEnabled);
        }
        match change {
            AuthChange::BeginSession { id, user, since, now_ms, until_ms } => {
                let known = self.users.get(user).ok_or(Error::AuthFailed)?;
                if known.since != *since {
                    return Err(Error::AuthRevisionOld);
                }
                let session = Session { user: user.clone(), until_ms: *until_ms };
                self.sessions.end_expired(*now_ms);
                self.sessions.set(id, session);
                Ok(true)
            }
            AuthChange::ExtendSession { id, until_ms } => {
                let Some(session) = self.live_session(id).filter(|session| session.until_ms < *until_ms)
                else {
                    return Ok(false);
                };
                self.sessions.set(id, Session { user: session.user.clone(), until_ms: *until_ms });
                Ok(true)
            }
            _ => unreachable!("it is about no session"),
        }
    }

    fn user(&self, name: &str) -> Result<&User> {
        self.users.get(name).map(|user| &**user).ok_or(Error::UserNotFound)
    }

    fn role(&self, name: &str) -> Result<&[Permission]> {
        self.roles.get(name).map(|role| &role.permissions[..]).ok_or(Error::RoleNotFound)
    }

    /// Returns the permissions of an existing role for modification.
    fn edit_role(&mut self, name: &str) -> &mut Vec<Permission> {
        self.epoch = Epoch::default();
        &mut self.roles.get_mut_cow(name).expect("it is there").permissions
    }

    /// Returns an existing user for modification. Drops its grants of deleted roles, and its cached
    /// permissions.
    fn edit_user(&mut self, name: &str) -> &mut User {
        let held = self.held_roles(self.user(name).expect("it is there")).cloned().collect();
        let user = self.users.get_mut_cow(name).expect("it is there").edit();
        (user.granted, user.granted_at, user.reach) = (held, self.revision, Reach::default());
        user
    }
}

fn is_interval(permission: &Permission) -> bool {
    let (key, end) = permission.place();
    !key.is_empty() && (end.is_empty() || end == [0] || key < end)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::types::auth::{Access, Caller, SessionId};

    fn add(name: &str) -> AuthChange {
        AuthChange::AddUser { name: name.to_owned(), password: Some(Bytes::from("hash")) }
    }

    fn grant(user: &str, role: &str) -> AuthChange {
        AuthChange::GrantRole { user: user.to_owned(), role: role.to_owned() }
    }

    fn permit(role: &str, key: &str, range_end: &str) -> AuthChange {
        let (key, range_end) = (Bytes::from(key.to_owned()), Bytes::from(range_end.to_owned()));
        let permission = Permission { access: Access::Read, key, range_end };
        AuthChange::GrantPermission { role: role.to_owned(), permission }
    }

    fn begin(user: &str, since: u64, now_ms: u64) -> AuthChange {
        let id = SessionId(format!("{user} {now_ms}"));
        AuthChange::BeginSession { id, user: user.to_owned(), since, now_ms, until_ms: now_ms + 10 }
    }

    #[test]
    fn changes_are_refused_and_counted_as_in_etcd() {
        let role = |name: &str| AuthChange::AddRole { name: name.to_owned() };
        let delete = |name: &str| AuthChange::DeleteUser { name: name.to_owned() };
        let delete_role = |name: &str| AuthChange::DeleteRole { name: name.to_owned() };
        let revoke = |user: &str, role: &str| AuthChange::RevokeRole { user: user.into(), role: role.into() };
        let forbid = |role: &str, key: &'static str, end: &'static str| AuthChange::RevokePermission {
            role: role.to_owned(),
            key: Bytes::from(key),
            range_end: Bytes::from(end),
        };
        let password = |name: &str| AuthChange::ChangePassword { name: name.into(), password: "new".into() };
        let mut auth = Auth::default();
        for (change, want, revision, why) in [
            (AuthChange::Disable, Ok(false), 1, "it is off"),
            (AuthChange::Enable, Err(Error::RootUserNotFound), 1, "nobody could turn it off again"),
            (add(""), Err(Error::UserEmpty), 1, "no name"),
            (add("root"), Ok(true), 2, "the first user"),
            (add("root"), Err(Error::UserExists), 2, "twice"),
            (AuthChange::Enable, Err(Error::RootRoleNotGranted), 2, "who is root may not do everything"),
            (grant("root", "root"), Ok(true), 3, "a role that need not be there"),
            (grant("root", "root"), Ok(false), 3, "twice"),
            (grant("bob", "r"), Err(Error::UserNotFound), 3, "the user is looked for first"),
            (grant("root", "r"), Err(Error::RoleNotFound), 3, "no such role"),
            (begin("root", 2, 0), Err(Error::AuthNotEnabled), 3, "nobody needs to log in"),
            (AuthChange::Enable, Ok(true), 3, "which is no change of users"),
            (AuthChange::Enable, Ok(false), 3, "twice"),
            (delete("root"), Err(Error::InvalidAuthManagement), 3, "nobody would be left"),
            (revoke("root", "root"), Err(Error::InvalidAuthManagement), 3, "the same"),
            (delete_role("root"), Err(Error::InvalidAuthManagement), 3, "the same"),
            (role(""), Err(Error::RoleEmpty), 3, "no name"),
            (role("r"), Ok(true), 4, "a role"),
            (role("r"), Err(Error::RoleExists), 4, "twice"),
            (permit("r", "", ""), Err(Error::InvalidAuthManagement), 4, "no key"),
            (permit("r", "b", "a"), Err(Error::InvalidAuthManagement), 4, "an end before the key"),
            (permit("r", "b", "b"), Err(Error::InvalidAuthManagement), 4, "an end at the key"),
            (permit("s", "a", "b"), Err(Error::RoleNotFound), 4, "no such role"),
            (permit("r", "a", "b"), Ok(true), 5, "an interval"),
            (permit("r", "a", "b"), Ok(true), 6, "the same again, which etcd counts"),
            (permit("r", "a", "\0"), Ok(true), 7, "one without an end"),
            (forbid("r", "a", ""), Err(Error::PermissionNotGranted), 7, "another interval"),
            (forbid("r", "a", "b"), Ok(true), 8, "gone, though it was granted twice"),
            (forbid("r", "a", "b"), Err(Error::PermissionNotGranted), 8, "twice"),
            (add("bob"), Ok(true), 9, "another user"),
            (grant("bob", "r"), Ok(true), 10, "its role"),
            (begin("bob", 8, 0), Err(Error::AuthRevisionOld), 10, "a password from before it was made"),
            (begin("eve", 8, 0), Err(Error::AuthFailed), 10, "no such user"),
            (begin("bob", 9, 0), Ok(true), 10, "logged in"),
            (begin("bob", 9, 10), Ok(true), 10, "again, when the other login has ended"),
            (password("eve"), Err(Error::UserNotFound), 10, "no such user"),
            (password("bob"), Ok(true), 11, "which ends its logins"),
            (delete_role("r"), Ok(true), 12, "and nobody has it"),
            (revoke("bob", "r"), Err(Error::RoleNotGranted), 12, "it went with the role"),
            (begin("root", 2, 0), Ok(true), 12, "logged in"),
            (AuthChange::Disable, Ok(true), 13, "which ends all logins"),
            (delete("root"), Ok(true), 14, "as nobody needs it now"),
        ] {
            let before = auth.clone();
            assert_eq!(auth.apply(&change), want, "{change:?}: {why}");
            assert_eq!(auth.revision, revision, "{change:?}: {why}");
            assert_eq!(auth == before, want != Ok(true), "{change:?}: {why}");
            if want == Ok(true) {
                let begins = matches!(change, AuthChange::BeginSession { .. });
                let live = auth.sessions.ids().filter_map(|id| auth.live_session(id));
                assert_eq!(live.count(), usize::from(begins), "{change:?}: {why}");
            }
            let text = serde_json::to_string(&auth).expect("plain data");
            assert_eq!(serde_json::from_str::<Auth>(&text).expect("as it was written"), auth, "{why}");
            let copied = Auth::of(auth.accounts());
            assert_eq!(copied.accounts(), auth.accounts(), "{why}");
        }
    }

    #[test]
    fn what_a_role_permits_counts_at_once() {
        let mut auth = Auth::default();
        let role = AuthChange::AddRole { name: "r".into() };
        for change in
            [add("root"), grant("root", "root"), add("bob"), role, grant("bob", "r"), AuthChange::Enable]
        {
            assert_eq!(auth.apply(&change), Ok(true));
        }
        let bob = Caller::User { name: "bob".into(), revision: auth.revision };
        let may = |auth: &Auth| auth.check_keys(&bob, Access::Read, b"a", b"").is_ok();
        assert!(!may(&auth), "nothing yet");
        let before = auth.clone();
        auth.apply(&permit("r", "a", "")).expect("granted");
        assert!(may(&auth) && !may(&before), "a copy is not changed");
        let forbid =
            AuthChange::RevokePermission { role: "r".into(), key: "a".into(), range_end: Bytes::new() };
        auth.apply(&forbid).expect("revoked");
        assert!(!may(&auth), "no longer");
    }
}
