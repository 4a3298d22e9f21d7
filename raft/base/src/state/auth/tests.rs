//! Lazy removal and the caches change no result, and bound the work of a change.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;

use super::permissions::Intervals;
use super::sessions::REMOVED_MAX;
use super::{Auth, ROOT};
use crate::types::auth::{Access, Accounts, AuthChange, Permission, RoleRecord, SessionId, UserRecord};

const KEYS: &[&str] = &["\0", "a", "aa", "ab", "b", "ba", "bb", "c"];

/// Grants and sessions, removed at once.
#[derive(Clone, Default)]
struct Eager {
    grants: BTreeSet<(String, String)>,
    sessions: BTreeMap<String, (String, u64)>,
}

impl Eager {
    /// Follows a change that was not rejected.
    fn apply(&mut self, change: AuthChange, has_changed: bool) {
        match change {
            AuthChange::GrantRole { user, role } => assert_eq!(self.grants.insert((user, role)), has_changed),
            AuthChange::RevokeRole { user, role } => assert!(self.grants.remove(&(user, role))),
            AuthChange::DeleteRole { name } => self.grants.retain(|(_, role)| *role != name),
            AuthChange::DeleteUser { name } => {
                self.grants.retain(|(user, _)| *user != name);
                self.sessions.retain(|_, (user, _)| *user != name);
            }
            AuthChange::ChangePassword { name, .. } => self.sessions.retain(|_, (user, _)| *user != name),
            AuthChange::Disable => self.sessions.clear(),
            AuthChange::BeginSession { id, user, now_ms, until_ms, .. } => {
                self.sessions.retain(|_, (_, end_ms)| *end_ms > now_ms);
                self.sessions.insert(id.0, (user, until_ms));
            }
            AuthChange::ExtendSession { id, until_ms } => {
                let extended = self.sessions.get_mut(&id.0).filter(|(_, end_ms)| *end_ms < until_ms);
                assert_eq!(extended.is_some(), has_changed);
                if let Some((_, end_ms)) = extended {
                    *end_ms = until_ms;
                }
            }
            _ => {}
        }
    }

    fn check(&self, auth: &Auth) {
        let stored = json!(auth);
        let sessions =
            self.sessions.iter().map(|(id, (user, end_ms))| (id, json!({"user": user, "until_ms": end_ms})));
        assert_eq!(stored["sessions"], json!(sessions.collect::<BTreeMap<_, _>>()));
        for id in auth.sessions.ids() {
            assert_eq!(auth.session_of(id, 0).is_some(), self.sessions.contains_key(&id.0));
        }
        for (name, _) in &auth.users {
            let roles: Vec<_> =
                self.grants.iter().filter(|(user, _)| user == name).map(|(_, role)| role).collect();
            assert_eq!(stored["users"][name]["roles"], json!(roles));
            let is_exempt = !auth.enabled || roles.iter().any(|role| *role == ROOT);
            let reach = Intervals::new(auth.permissions(roles.into_iter()));
            for key in KEYS.iter().map(|key| key.as_bytes()) {
                let checked = auth.check_keys(&auth.caller(name.clone()), Access::Read, key, b"");
                assert_eq!(checked.is_ok(), is_exempt || reach.covers(Access::Read, key, b""));
            }
        }
        check_writers(auth);
    }
}

fn check_writers(auth: &Auth) {
    for key in KEYS.iter().map(|key| key.as_bytes()) {
        for prefix in (0..=key.len()).map(|len| &key[..len]) {
            let want = auth.users.into_iter().map(|(name, _)| auth.caller(name.clone())).all(|user| {
                auth.check_keys(&user, Access::Write, key, b"").is_err()
                    || auth.writer_may_read(Some(&user), key, prefix)
            });
            assert_eq!(auth.writer_may_read(None, key, prefix), want, "{key:?} under {prefix:?}");
        }
    }
}

fn permission() -> impl Strategy<Value = Permission> {
    let access = select(vec![Access::Read, Access::Write, Access::ReadWrite]);
    (access, select(KEYS), select([KEYS, &["", "\0"]].concat())).prop_map(|(access, key, end)| Permission {
        access,
        key: key.into(),
        range_end: end.into(),
    })
}

fn login(auth: &Auth, id: usize, user: &str, now_ms: u64) -> AuthChange {
    let since = auth.users.get(user).map_or(0, |user| user.since);
    AuthChange::BeginSession {
        id: SessionId(id.to_string()),
        user: user.into(),
        since,
        now_ms,
        until_ms: now_ms + 10,
    }
}

/// Authentication is on, and user N has role N modulo the number of roles.
fn accounts(users: usize, roles: Vec<Vec<Permission>>) -> Auth {
    let user = |n: usize| UserRecord {
        name: n.to_string(),
        password: None,
        roles: vec![(n % roles.len()).to_string()],
    };
    let users = (0..users).map(user).collect();
    let roles =
        roles.into_iter().enumerate().map(|(n, permissions)| RoleRecord { name: n.to_string(), permissions });
    Auth::of(Accounts { enabled: true, revision: 1, users, roles: roles.collect() })
}

proptest! {
    #![proptest_config(tiers::proptest(256))]
    #[test]
    fn the_index_of_writers_agrees_with_a_visit_of_all_users(
        roles in prop::collection::vec(prop::collection::vec(permission(), 0..6), 1..5),
    ) {
        check_writers(&accounts(3, roles));
    }
}

proptest! {
    #![proptest_config(tiers::proptest(24))]

    #[test]
    fn lazy_removal_agrees_with_eager_removal(
        steps in prop::collection::vec(
            (0..24, select(vec![ROOT, "bob"]), select(vec![ROOT, "r", "r"]), permission(), 0..2 * REMOVED_MAX, 0..30u64),
            150,
        ),
    ) {
        let (mut auth, mut eager) = (Auth::default(), Eager::default());
        for (kind, user, role, permission, id, time_ms) in steps {
            let copy = (auth.clone(), eager.clone());
            let changes = match kind {
                0..=1 => vec![AuthChange::AddUser { name: user.into(), password: None }],
                2 => vec![AuthChange::DeleteUser { name: user.into() }],
                3 => vec![AuthChange::ChangePassword { name: user.into(), password: "new".into() }],
                4..=5 => vec![AuthChange::AddRole { name: role.into() }],
                6 => vec![AuthChange::DeleteRole { name: role.into() }],
                7..=9 => vec![AuthChange::GrantRole { user: user.into(), role: role.into() }],
                10 => vec![AuthChange::RevokeRole { user: user.into(), role: role.into() }],
                11..=13 => vec![AuthChange::GrantPermission { role: role.into(), permission }],
                14 => {
                    let held = auth.roles.get(role).and_then(|role| role.permissions.first());
                    let Permission { key, range_end, .. } = held.cloned().unwrap_or(permission);
                    vec![AuthChange::RevokePermission { role: role.into(), key, range_end }]
                }
                15 => vec![AuthChange::Disable],
                16..=17 => vec![AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() }, AuthChange::Enable],
                18 => (0..2 * REMOVED_MAX).map(|id| login(&auth, id, user, time_ms)).collect(),
                19..=20 => vec![login(&auth, id, user, time_ms)],
                21..=22 => vec![AuthChange::ExtendSession { id: SessionId(id.to_string()), until_ms: time_ms + 10 }],
                _ => {
                    auth = serde_json::from_value(json!(auth)).expect("as it was written");
                    Vec::new()
                }
            };
            for change in changes {
                if let Ok(has_changed) = auth.apply(&change) {
                    eager.apply(change, has_changed);
                }
            }
            eager.check(&auth);
            copy.1.check(&copy.0);
        }
    }
}

#[test]
fn a_change_of_a_role_touches_no_user() {
    let mut auth = accounts(300, vec![Vec::new()]);
    let copy = auth.clone();
    let permission = Permission { access: Access::Read, key: "a".into(), range_end: "b".into() };
    for change in [
        AuthChange::GrantPermission { role: "0".into(), permission },
        AuthChange::RevokePermission { role: "0".into(), key: "a".into(), range_end: "b".into() },
        AuthChange::DeleteRole { name: "0".into() },
    ] {
        assert_eq!(auth.apply(&change), Ok(true));
        assert_eq!(copy.users.strong_count(), 2, "{change:?}");
    }
}

#[test]
fn sessions_end_at_once_and_are_removed_a_few_at_a_time() {
    let (mut auth, count) = (accounts(2, vec![Vec::new()]), 10 * REMOVED_MAX);
    (0..count).for_each(|id| assert_eq!(auth.apply(&login(&auth, id, "0", 0)), Ok(true)));
    let later = login(&auth, count, "1", 10);
    for (change, kept) in [
        (AuthChange::ChangePassword { name: "0".into(), password: "new".into() }, count),
        (AuthChange::DeleteUser { name: "0".into() }, count),
        (AuthChange::Disable, count - REMOVED_MAX),
        (later.clone(), count - REMOVED_MAX + 1),
    ] {
        let mut auth = auth.clone();
        assert_eq!(auth.apply(&change), Ok(true));
        assert_eq!(auth.sessions.ids().count(), kept, "{change:?}");
        assert!((0..count).all(|id| auth.session_of(&SessionId(id.to_string()), 0).is_none()), "{change:?}");
        auth.enabled = true;
        (0..10).for_each(|_| assert_eq!(auth.apply(&later), Ok(true)));
        assert_eq!(auth.sessions.ids().count(), 1, "{change:?}");
    }
}

#[test]
fn copies_share_the_index_of_writers_until_the_revision_changes() {
    let mut auth = accounts(2, vec![Vec::new()]);
    assert!(!auth.knows_writers());
    auth.clone().index_writers();
    assert_eq!(auth.apply(&login(&auth, 0, "0", 0)), Ok(true));
    assert!(auth.knows_writers());
    assert_eq!(auth.apply(&AuthChange::DeleteUser { name: "0".into() }), Ok(true));
    assert!(!auth.knows_writers());
}
