//! Individual permission checks, such as whether a caller may access a key range. A check costs one user
//! lookup and one search.
//!
//! While authentication is disabled, all access is allowed.

use sorted::VecSet;

use super::permissions::Intervals;
use super::writers::Writers;
use super::{Auth, ROOT, User};
use crate::types::auth::{Access, AuthStatus, Caller, Permission, SessionId};
use crate::types::{Error, Result};

impl Auth {
    /// Whether `caller` has `access` to all keys from `key` to `range_end`.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] if not; [`Error::UserEmpty`], [`Error::InvalidToken`] or
    /// [`Error::AuthRevisionOld`] if the caller is not authenticated.
    pub fn check_keys(&self, caller: &Caller, access: Access, key: &[u8], range_end: &[u8]) -> Result<()> {
        let Some((name, revision)) = self.proved(caller)? else { return Ok(()) };
        let Some(user) = self.users.get(name) else {
            // Either the user was deleted since the login, or a certificate names an unknown user.
            let is_old = revision < self.revision;
            return Err(if is_old { Error::AuthRevisionOld } else { Error::PermissionDenied });
        };
        self.check_age(user, revision)?;
        if self.grants(user, access, key, range_end) { Ok(()) } else { Err(Error::PermissionDenied) }
    }

    /// Whether the writer of `key` may read all keys under `prefix`, which must be a prefix of `key`. Without
    /// a `caller`, this must hold for every user that may write `key`; that check visits all users unless
    /// [`Auth::knows_writers`].
    pub fn writer_may_read(&self, caller: Option<&Caller>, key: &[u8], prefix: &[u8]) -> bool {
        if !self.is_enabled() {
            return true;
        }
        // No key is empty, and etcd spells "no end" as a zero byte.
        let start = if prefix.is_empty() { &[0] } else { prefix };
        let end = engine::KeyRange::prefix(prefix).end;
        match caller {
            Some(caller) => {
                self.check_keys(caller, Access::Read, start, end.as_deref().unwrap_or(&[0])).is_ok()
            }
            None => self.writers().may_read(key, start, end.as_deref()),
        }
    }

    /// Whether the index of writers is ready, so that [`Auth::writer_may_read`] costs at most one search even
    /// without a caller.
    pub fn knows_writers(&self) -> bool {
        !self.enabled || self.writers.get().is_some()
    }

    /// Builds the index of writers, which visits all users. This state and its copies share it until users or
    /// roles change.
    pub fn index_writers(&self) {
        self.writers();
    }

    fn writers(&self) -> &Writers {
        self.writers.get_or_init(|| {
            let users = self.users.into_iter().filter(|(_, user)| !self.holds(user, ROOT));
            let distinct: VecSet<Vec<_>> = users.map(|(_, user)| self.held_roles(user).collect()).collect();
            let reaches =
                distinct.into_iter().map(|roles| Intervals::new(self.permissions(roles.into_iter())));
            Writers::new(&reaches.collect::<Vec<_>>())
        })
    }

    fn grants(&self, user: &User, access: Access, key: &[u8], range_end: &[u8]) -> bool {
        let permissions = || self.permissions(self.held_roles(user));
        self.holds(user, ROOT)
            || user.reach.query(&self.epoch, permissions, |all| all.covers(access, key, range_end))
    }

    /// Checks that `caller` has `access` to `key`, and returns the next key to which it has none, if any.
    ///
    /// # Errors
    /// As [`Auth::check_keys`].
    pub fn permitted_until(
        &self,
        caller: &Caller,
        access: Access,
        key: &[u8],
    ) -> Result<Option<bytes::Bytes>> {
        self.check_keys(caller, access, key, b"")?;
        let user = self.proved(caller)?.and_then(|(name, _)| self.users.get(name));
        let Some(user) = user.filter(|user| !self.holds(user, ROOT)) else { return Ok(None) };
        Ok(user.reach.query(
            &self.epoch,
            || self.permissions(self.held_roles(user)),
            |all| all.end(access, key),
        ))
    }

    /// Checks that `caller` has the root role.
    ///
    /// # Errors
    /// As [`Auth::check_keys`], and [`Error::UserNotFound`].
    pub fn check_root(&self, caller: &Caller) -> Result<()> {
        let Some((name, revision)) = self.proved(caller)? else { return Ok(()) };
        let user = self.users.get(name).ok_or(Error::UserNotFound)?;
        self.check_age(user, revision)?;
        if self.holds(user, ROOT) { Ok(()) } else { Err(Error::PermissionDenied) }
    }

    /// Checks that `caller` is authenticated.
    ///
    /// # Errors
    /// [`Error::UserEmpty`], [`Error::InvalidToken`].
    pub fn check_somebody(&self, caller: &Caller) -> Result<()> {
        self.proved(caller).map(drop)
    }

    /// The caller's authenticated name and auth revision; `None` if it needs no authentication.
    fn proved<'a>(&self, caller: &'a Caller) -> Result<Option<(&'a str, u64)>> {
        if !self.enabled {
            return Ok(None);
        }
        match caller {
            Caller::Member => Ok(None),
            Caller::Nobody => Err(Error::UserEmpty),
            Caller::Impostor => Err(Error::InvalidToken),
            Caller::User { revision, .. } if *revision < self.off_at => Err(Error::AuthRevisionOld),
            Caller::User { name, revision } => Ok(Some((name, *revision))),
        }
    }

    fn check_age(&self, user: &User, revision: u64) -> Result<()> {
        if revision < user.since { Err(Error::AuthRevisionOld) } else { Ok(()) }
    }

    /// The user and expiry time of a session, if it is still valid at the wall-clock time `now_ms`.
    pub fn session_of(&self, id: &SessionId, now_ms: u64) -> Option<(Caller, u64)> {
        let session = self.live_session(id).filter(|session| session.until_ms > now_ms)?;
        Some((self.caller(session.user.clone()), session.until_ms))
    }

    /// The caller for a user that has authenticated at the current auth revision.
    pub fn caller(&self, name: String) -> Caller {
        Caller::User { name, revision: self.revision }
    }

    /// A user's password hash, and the `since` revision for [`super::AuthChange::BeginSession`].
    ///
    /// # Errors
    /// [`Error::AuthNotEnabled`], [`Error::AuthFailed`], [`Error::NoPasswordUser`].
    pub fn password_of(&self, name: &str) -> Result<(bytes::Bytes, u64)> {
        if !self.enabled {
            return Err(Error::AuthNotEnabled);
        }
        let user = self.users.get(name).ok_or(Error::AuthFailed)?;
        let password = user.password.clone().ok_or(Error::NoPasswordUser)?;
        Ok((password, user.since))
    }

    /// The roles of a user. Allowed for root and for that user.
    ///
    /// # Errors
    /// Those of [`Auth::check_root`], [`Error::UserNotFound`].
    pub fn roles_of(&self, caller: &Caller, name: &str) -> Result<Vec<String>> {
        let is_itself = match caller {
            Caller::User { name: own, .. } => own == name,
            // An anonymous caller may query the empty user name, which never exists.
            Caller::Nobody => name.is_empty(),
            Caller::Impostor | Caller::Member => false,
        };
        self.check_root(caller).or_else(|error| if is_itself { Ok(()) } else { Err(error) })?;
        let user = self.users.get(name).ok_or(Error::UserNotFound)?;
        Ok(self.held_roles(user).cloned().collect())
    }

    /// The permissions of a role. Allowed for root and for users with that role.
    ///
    /// # Errors
    /// Those of [`Auth::check_root`], [`Error::RoleNotFound`].
    pub fn permissions_of(&self, caller: &Caller, role: &str) -> Result<Vec<Permission>> {
        let has_it = match caller {
            Caller::User { name, .. } => self.users.get(name).is_some_and(|user| self.holds(user, role)),
            _ => false,
        };
        self.check_root(caller).or_else(|error| if has_it { Ok(()) } else { Err(error) })?;
        let permissions = &self.roles.get(role).ok_or(Error::RoleNotFound)?.permissions;
        if role == ROOT {
            // The root role has full access, regardless of its grants.
            let (key, range_end) = (bytes::Bytes::new(), bytes::Bytes::from_static(&[0]));
            return Ok(vec![Permission { access: Access::ReadWrite, key, range_end }]);
        }
        Ok(permissions.clone())
    }

    /// Names of all users, for root.
    ///
    /// # Errors
    /// Those of [`Auth::check_root`].
    pub fn user_names(&self, caller: &Caller) -> Result<Vec<String>> {
        self.check_root(caller)?;
        Ok(self.users.into_iter().map(|(name, _)| name.clone()).collect())
    }

    /// Names of all roles, for root.
    ///
    /// # Errors
    /// Those of [`Auth::check_root`].
    pub fn role_names(&self, caller: &Caller) -> Result<Vec<String>> {
        self.check_root(caller)?;
        Ok(self.roles.into_iter().map(|(name, _)| name.clone()).collect())
    }

    pub fn status(&self) -> AuthStatus {
        AuthStatus { enabled: self.enabled, revision: self.revision }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::types::auth::AuthChange;

    fn user(name: &str, revision: u64) -> Caller {
        Caller::User { name: name.to_owned(), revision }
    }

    /// Users `root` (made at 2) and `bob` (at 4), who may read `a` (role `r`) since 7.
    fn auth() -> Auth {
        let mut auth = Auth::default();
        let permission = Permission { access: Access::Read, key: Bytes::from("a"), range_end: Bytes::new() };
        let password = || Some(Bytes::from("hash"));
        for change in [
            AuthChange::AddUser { name: ROOT.into(), password: password() },
            AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() },
            AuthChange::AddUser { name: "bob".into(), password: password() },
            AuthChange::AddRole { name: "r".into() },
            AuthChange::GrantRole { user: "bob".into(), role: "r".into() },
            AuthChange::GrantPermission { role: "r".into(), permission },
        ] {
            assert_eq!(auth.apply(&change), Ok(true));
        }
        assert_eq!(auth.revision, 7);
        auth
    }

    #[test]
    fn who_may_do_what() {
        const OK: Result<()> = Ok(());
        const EMPTY: Result<()> = Err(Error::UserEmpty);
        const INVALID: Result<()> = Err(Error::InvalidToken);
        const OLD: Result<()> = Err(Error::AuthRevisionOld);
        const DENIED: Result<()> = Err(Error::PermissionDenied);
        const UNKNOWN: Result<()> = Err(Error::UserNotFound);

        let mut auth = auth();
        let nobody_may = Caller::Nobody;
        assert_eq!(auth.check_root(&nobody_may), Ok(()), "while it is off");
        assert_eq!(auth.check_keys(&nobody_may, Access::Write, b"z", b""), Ok(()), "while it is off");
        auth.apply(&AuthChange::Enable).expect("there is a root");
        for (caller, somebody, root, read_a, write_a, why) in [
            (Caller::Member, OK, OK, OK, OK, "the member itself"),
            (Caller::Nobody, EMPTY, EMPTY, EMPTY, EMPTY, "no credentials"),
            (Caller::Impostor, INVALID, INVALID, INVALID, INVALID, "bad ones"),
            (user(ROOT, 7), OK, OK, OK, OK, "root"),
            (user(ROOT, 2), OK, OK, OK, OK, "root, before others came"),
            (user(ROOT, 1), OK, OLD, OLD, OLD, "another root, from before"),
            (user("bob", 7), OK, DENIED, OK, DENIED, "a user"),
            (user("bob", 4), OK, DENIED, OK, DENIED, "a user whose credentials are older than its role"),
            (user("eve", 7), OK, UNKNOWN, DENIED, DENIED, "a certificate of somebody else"),
            (user("eve", 6), OK, UNKNOWN, OLD, OLD, "a user that is gone"),
        ] {
            assert_eq!(auth.check_somebody(&caller), somebody, "{why}");
            assert_eq!(auth.check_root(&caller), root, "{why}");
            assert_eq!(auth.check_keys(&caller, Access::Read, b"a", b""), read_a, "{why}");
            assert_eq!(auth.check_keys(&caller, Access::Write, b"a", b""), write_a, "{why}");
        }
        auth.apply(&AuthChange::Disable).expect("it was on");
        auth.apply(&AuthChange::Enable).expect("there is a root");
        assert_eq!(auth.check_root(&user(ROOT, 7)), Err(Error::AuthRevisionOld), "it was off since");
        assert_eq!(auth.check_root(&user(ROOT, 8)), Ok(()));
    }

    #[test]
    fn users_see_themselves_and_their_roles() {
        let mut auth = auth();
        auth.apply(&AuthChange::Enable).expect("there is a root");
        let (root, bob) = (user(ROOT, 7), user("bob", 7));
        assert_eq!(auth.roles_of(&root, "bob"), Ok(vec!["r".to_owned()]));
        assert_eq!(auth.roles_of(&bob, "bob"), Ok(vec!["r".to_owned()]));
        assert_eq!(auth.roles_of(&bob, ROOT), Err(Error::PermissionDenied));
        assert_eq!(auth.roles_of(&root, "eve"), Err(Error::UserNotFound));
        assert_eq!(auth.permissions_of(&bob, "r").map(|permissions| permissions.len()), Ok(1));
        assert_eq!(auth.permissions_of(&bob, "s"), Err(Error::PermissionDenied));
        assert_eq!(auth.permissions_of(&root, "s"), Err(Error::RoleNotFound));
        assert_eq!(auth.user_names(&root), Ok(vec!["bob".to_owned(), ROOT.to_owned()]));
        assert_eq!(auth.user_names(&bob), Err(Error::PermissionDenied));
        assert_eq!(auth.role_names(&Caller::Nobody), Err(Error::UserEmpty));
    }

    #[test]
    fn sessions_end() {
        let mut auth = auth();
        auth.apply(&AuthChange::Enable).expect("there is a root");
        let (password, since) = auth.password_of("bob").expect("it has one");
        assert_eq!((&password[..], since), (&b"hash"[..], 4));
        assert_eq!(auth.password_of("eve"), Err(Error::AuthFailed));
        let id = SessionId("x".to_owned());
        let begin =
            AuthChange::BeginSession { id: id.clone(), user: "bob".into(), since, now_ms: 5, until_ms: 15 };
        assert_eq!(auth.apply(&begin), Ok(true));
        assert_eq!(auth.session_of(&id, 14), Some((user("bob", 7), 15)));
        assert_eq!(auth.session_of(&id, 15), None, "it has ended");
        assert_eq!(auth.session_of(&SessionId("y".to_owned()), 14), None, "another");
        assert_eq!(auth.apply(&AuthChange::ExtendSession { id: id.clone(), until_ms: 20 }), Ok(true));
        assert_eq!(auth.apply(&AuthChange::ExtendSession { id: id.clone(), until_ms: 19 }), Ok(false));
        assert_eq!(auth.session_of(&id, 15), Some((user("bob", 7), 20)));
    }
}
