//! Serializes and compares the authentication state ([`Auth`]), leaving out its caches, grants of deleted
//! roles and ended sessions.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Serialize, Serializer};

use super::{Auth, Session};
use crate::types::auth::{Permission, SessionId};

/// The fields that [`Auth`] is deserialized from, in their order.
#[derive(PartialEq, Serialize)]
struct Stored<'a> {
    enabled: bool,
    revision: u64,
    off_at: u64,
    users: BTreeMap<&'a String, StoredUser<'a>>,
    roles: BTreeMap<&'a String, &'a Vec<Permission>>,
    sessions: BTreeMap<&'a SessionId, &'a Session>,
}

#[derive(PartialEq, Serialize)]
struct StoredUser<'a> {
    password: &'a Option<Bytes>,
    roles: Vec<&'a String>,
    since: u64,
}

impl Auth {
    fn stored(&self) -> Stored<'_> {
        let users = self.users.into_iter().map(|(name, user)| {
            let roles = self.held_roles(user).collect();
            (name, StoredUser { password: &user.password, roles, since: user.since })
        });
        Stored {
            enabled: self.enabled,
            revision: self.revision,
            off_at: self.off_at,
            users: users.collect(),
            roles: self.roles.into_iter().map(|(name, role)| (name, &role.permissions)).collect(),
            sessions: self.sessions.ids().filter_map(|id| Some((id, self.live_session(id)?))).collect(),
        }
    }
}

impl Serialize for Auth {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.stored().serialize(serializer)
    }
}

impl PartialEq for Auth {
    fn eq(&self, other: &Self) -> bool {
        self.stored() == other.stored()
    }
}

impl Eq for Auth {}
