//! The sessions of simple tokens. Clients that log in for each request leave many, so a login does not visit them all.

use serde::{Deserialize, Serialize};

use crate::state::cow_map::{CowMap, first};
use crate::types::auth::SessionId;

/// A login.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Session {
    pub(super) user: String,
    /// When it ends unless it is extended: by the calendar, milliseconds since 1970.
    pub(super) until_ms: u64,
}

/// Invariant: `by_end` has exactly the pairs (`until_ms`, id) of `by_id`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "CowMap<SessionId, Session>", into = "CowMap<SessionId, Session>")]
pub(super) struct Sessions {
    by_id: CowMap<SessionId, Session>,
    by_end: CowMap<(u64, SessionId), ()>,
}

impl Sessions {
    pub(super) fn get(&self, id: &SessionId) -> Option<&Session> {
        self.by_id.get(id)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn set(&mut self, id: &SessionId, session: Session) {
        self.end(id);
        self.by_end.insert_cow((session.until_ms, id.clone()), ());
        self.by_id.insert_cow(id.clone(), session);
    }

    pub(super) fn end_expired(&mut self, now_ms: u64) {
        while let Some((_, id)) = first(&self.by_end).filter(|(until_ms, _)| *until_ms <= now_ms).cloned() {
            self.end(&id);
        }
    }

    pub(super) fn end_all_of(&mut self, user: &str) {
        let all = self.by_id.clone();
        all.into_iter().filter(|(_, session)| session.user == user).for_each(|(id, _)| self.end(id));
    }

    fn end(&mut self, id: &SessionId) {
        if let Some(session) = self.by_id.remove_cow(id) {
            self.by_end.remove_cow(&(session.until_ms, id.clone()));
        }
    }
}

impl From<CowMap<SessionId, Session>> for Sessions {
    fn from(by_id: CowMap<SessionId, Session>) -> Self {
        let mut sessions = Sessions::default();
        by_id.into_iter().for_each(|(id, session)| sessions.set(id, session.clone()));
        sessions
    }
}

impl From<Sessions> for CowMap<SessionId, Session> {
    fn from(sessions: Sessions) -> Self {
        sessions.by_id
    }
}
