//! Stores the login sessions behind simple auth tokens, indexed by ID and by expiry time. Clients that log in
//! for each request leave many sessions, so no operation scans them all.

use serde::{Deserialize, Serialize};

use crate::state::cow_map::{CowMap, first};
use crate::types::auth::SessionId;

/// Maximum number of expired sessions that one change removes from memory. A login adds only one.
pub(super) const REMOVED_MAX: usize = 16;

/// Orders sessions and the events that end them: an event affects only sessions with a lower stamp.
pub(super) type Stamp = u64;

/// A user's login session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Session {
    pub(super) user: String,
    /// Expiry time, in Unix milliseconds.
    pub(super) until_ms: u64,
}

/// The login sessions, by ID and by expiry time. Invariant: `by_end` has exactly the pairs (`until_ms`, id)
/// of `by_id`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(from = "CowMap<SessionId, Session>")]
pub(super) struct Sessions {
    by_id: CowMap<SessionId, (Session, Stamp)>,
    by_end: CowMap<(u64, SessionId), ()>,
    /// The stamp of the last event.
    stamp: Stamp,
    /// The stamp and `now_ms` of each `end_expired` call that no later call supersedes. Stamps rise and times
    /// fall along the list, so it has several entries only after `now_ms` went backwards, such as after a
    /// request from a member with a fast clock.
    expiries: Vec<(Stamp, u64)>,
}

impl Sessions {
    /// Looks up a session and its stamp; `None` if it is unknown, or [`Sessions::end_expired`] has ended it.
    pub(super) fn get(&self, id: &SessionId) -> Option<(&Session, Stamp)> {
        let (session, stamp) = self.by_id.get(id)?;
        let has_ended = self.expiries.iter().any(|(at, now_ms)| stamp < at && session.until_ms <= *now_ms);
        (!has_ended).then_some((session, *stamp))
    }

    /// The IDs of all sessions in memory, including ended ones.
    pub(super) fn ids(&self) -> impl Iterator<Item = &SessionId> {
        self.by_id.into_iter().map(|(id, _)| id)
    }

    pub(super) fn set(&mut self, id: &SessionId, session: Session) {
        self.remove(id);
        self.by_end.insert_cow((session.until_ms, id.clone()), ());
        self.by_id.insert_cow(id.clone(), (session, self.stamp));
    }

    /// Returns a new stamp, which is above the stamps of all existing sessions and at most that of any future
    /// session.
    pub(super) fn next_stamp(&mut self) -> Stamp {
        self.stamp += 1;
        self.stamp
    }

    /// Ends all sessions that expire at or before `now_ms`, and removes a bounded number of them from memory.
    pub(super) fn end_expired(&mut self, now_ms: u64) {
        let stamp = self.next_stamp();
        self.expiries.retain(|(_, earlier_ms)| *earlier_ms > now_ms);
        self.expiries.push((stamp, now_ms));
        for _ in 0..REMOVED_MAX {
            let Some((_, id)) = first(&self.by_end).filter(|(_, id)| self.get(id).is_none()).cloned() else {
                break;
            };
            self.remove(&id);
        }
    }

    fn remove(&mut self, id: &SessionId) {
        if let Some((session, _)) = self.by_id.remove_cow(id) {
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
