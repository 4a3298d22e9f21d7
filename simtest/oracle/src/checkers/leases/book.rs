//! Reconstructs the lifetime of each lease from a history.
//!
//! Lease operations are not ordered by revisions, so a history only shows when a lease certainly existed and
//! when it certainly did not. Each id is granted once, so each lease ends once, by revocation or by expiry.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::history::{History, Operation, Outcome, Stamp};
use crate::model::LEASE_TTL_MIN;
use crate::op::{Answer, Request};

/// What the history shows about one lease. The `u64` fields are values of `Stamp::order`.
#[derive(Debug, Clone)]
pub(crate) struct Life {
    /// The granted TTL in seconds.
    pub(crate) ttl: i64,
    /// When the first grant request was sent.
    asked: u64,
    /// When the grant was acknowledged.
    granted: Option<u64>,
    /// The earliest time at which the lease may expire: the TTL after the last acknowledged grant or renewal
    /// was sent.
    pub(crate) deadline: Duration,
    /// For each grant or renewal, the moment of its acknowledgement and the deadline that it guarantees.
    known: Vec<(u64, Duration)>,
    /// Whether a renewal, and not the grant, set `deadline`.
    pub(crate) renewed: bool,
    /// The latest time at which the lease may expire, excluding the grace period: the TTL after the last
    /// grant or renewal completed or timed out.
    pub(crate) end: Duration,
    /// When the first revoke that was not rejected was sent.
    pub(crate) revoke: Option<u64>,
    /// When a response first showed that the lease had ended.
    gone: Option<u64>,
    /// When the last request that found the lease was sent.
    seen: u64,
}

/// A response that shows whether a lease existed.
#[derive(Debug, Clone)]
pub(crate) struct Sighting {
    pub(crate) lease: i64,
    pub(crate) present: bool,
    pub(crate) invoked: Stamp,
    pub(crate) completed: Stamp,
}

/// The lifetimes of a run's leases, by id.
#[derive(Debug, Default)]
pub(crate) struct Book {
    pub(crate) lives: BTreeMap<i64, Life>,
    /// Number of grants with a server-chosen id and an unknown outcome. Each may have created a lease whose
    /// id no client knows.
    pub(crate) nameless: usize,
}

impl Book {
    /// Records the lease operations of `history`, and returns the sightings for the checkers.
    pub(crate) fn note(&mut self, history: &History) -> Vec<Sighting> {
        for operation in &history.operations {
            self.note_grant(operation);
        }
        for operation in &history.operations {
            self.note_refresh_and_revoke(operation);
        }
        let mut sightings = Vec::new();
        for operation in &history.operations {
            self.sight(operation, &mut sightings);
        }
        for sighting in &sightings {
            self.note_sighting(sighting);
        }
        sightings
    }

    fn note_grant(&mut self, operation: &Operation) {
        let Request::Grant { id: asked, ttl } = operation.request else { return };
        let (id, granted) = match &operation.outcome {
            Outcome::Answered(Answer::Grant { id, .. }) => (*id, true),
            Outcome::Unknown(_) if asked == 0 => {
                self.nameless += 1;
                return;
            }
            Outcome::Unknown(_) => (asked, false),
            _ => return,
        };
        let ttl = ttl.max(LEASE_TTL_MIN);
        let span = seconds(ttl);
        let known = granted.then_some(operation.completed.order);
        let life = Life {
            ttl,
            asked: operation.invoked.order,
            granted: known,
            deadline: if granted { operation.invoked.time + span } else { Duration::ZERO },
            known: known.map(|at| (at, operation.invoked.time + span)).into_iter().collect(),
            renewed: false,
            end: operation.completed.time + span,
            revoke: None,
            gone: None,
            seen: 0,
        };
        self.lives.entry(id).or_insert(life);
    }

    fn note_refresh_and_revoke(&mut self, operation: &Operation) {
        let (Request::KeepAlive { id } | Request::Revoke { id }) = operation.request else { return };
        let Some(life) = self.lives.get_mut(&id) else { return };
        let span = seconds(life.ttl);
        match (&operation.request, &operation.outcome) {
            (Request::KeepAlive { .. }, Outcome::Answered(Answer::KeepAlive { ttl: 1.., .. })) => {
                let deadline = operation.invoked.time + span;
                life.known.push((operation.completed.order, deadline));
                if deadline > life.deadline {
                    (life.deadline, life.renewed) = (deadline, true);
                }
                life.end = life.end.max(operation.completed.time + span);
            }
            (_, Outcome::Unknown(refusal)) if refusal.names_unavailable_set() => {}
            (Request::KeepAlive { .. }, Outcome::Unknown(_)) => {
                life.end = life.end.max(operation.completed.time + span);
            }
            (Request::Revoke { .. }, Outcome::Answered(_) | Outcome::Unknown(_)) => {
                let asked = operation.invoked.order;
                life.revoke = Some(life.revoke.map_or(asked, |before| before.min(asked)));
                if matches!(operation.outcome, Outcome::Answered(_)) {
                    life.note_gone(operation.completed.order);
                }
            }
            _ => {}
        }
    }

    /// Appends a sighting for each lease that `operation` found present or absent.
    fn sight(&self, operation: &Operation, sightings: &mut Vec<Sighting>) {
        let mut note = |lease: i64, present: bool| {
            let (invoked, completed) = (operation.invoked, operation.completed);
            sightings.push(Sighting { lease, present, invoked, completed });
        };
        match (&operation.request, &operation.outcome) {
            (Request::KeepAlive { id }, Outcome::Answered(Answer::KeepAlive { ttl, .. })) => {
                note(*id, *ttl > 0)
            }
            (Request::TimeToLive { id, .. }, Outcome::Answered(Answer::TimeToLive { granted_ttl, .. })) => {
                note(*id, *granted_ttl > 0);
            }
            (Request::Revoke { id }, Outcome::Answered(_)) => note(*id, true),
            (Request::Revoke { id }, Outcome::Refused(refusal)) if refusal.code == 5 => note(*id, false),
            (Request::Grant { id, .. }, Outcome::Refused(refusal)) if refusal.code == 9 => note(*id, true),
            (Request::Put(put), Outcome::Answered(_)) if put.lease != 0 => note(put.lease, true),
            (Request::Put(put), Outcome::Refused(refusal)) if refusal.code == 5 => note(put.lease, false),
            (Request::Leases, Outcome::Answered(Answer::Leases { ids, .. })) => {
                for id in ids {
                    note(*id, true);
                }
                for (id, life) in &self.lives {
                    let there = life.granted.is_some_and(|at| at < operation.invoked.order);
                    if there && life.gone.is_none() && !ids.contains(id) {
                        note(*id, false);
                    }
                }
            }
            _ => {}
        }
    }

    fn note_sighting(&mut self, sighting: &Sighting) {
        let Some(life) = self.lives.get_mut(&sighting.lease) else { return };
        if sighting.present {
            life.seen = life.seen.max(sighting.invoked.order);
        } else if life.granted.is_some_and(|at| at < sighting.invoked.order) {
            life.note_gone(sighting.completed.order);
        }
    }

    /// Whether `lease` may have existed at some moment during `operation`.
    pub(crate) fn may_be_there(&self, lease: i64, operation: &Operation) -> bool {
        self.lives.get(&lease).is_some_and(|life| {
            life.asked < operation.completed.order && life.gone.is_none_or(|at| at > operation.invoked.order)
        })
    }

    /// Whether `lease` may have been absent at some moment during `operation`.
    pub(crate) fn may_be_away(&self, lease: i64, operation: &Operation) -> bool {
        let Some(life) = self.lives.get(&lease) else { return true };
        if life.granted.is_none_or(|at| at > operation.invoked.order) {
            return true;
        }
        life.may_have_ended(operation.completed)
    }

    /// Forgets leases that were known to be gone before the moment `order`.
    pub(crate) fn forget(&mut self, order: u64) {
        self.lives.retain(|_, life| life.gone.is_none_or(|at| at > order));
        for life in self.lives.values_mut() {
            let newest = life.known.iter().map(|(_, deadline)| *deadline).max();
            life.known = newest.map(|deadline| (0, deadline)).into_iter().collect();
        }
    }
}

impl Life {
    /// Whether the grant was acknowledged before `at`.
    pub(crate) fn was_granted_before(&self, at: Stamp) -> bool {
        self.granted.is_some_and(|granted| granted < at.order)
    }

    /// The latest deadline that had been acknowledged before the moment `order`.
    pub(crate) fn deadline_known(&self, order: u64) -> Option<Duration> {
        self.known.iter().filter(|(at, _)| *at < order).map(|(_, deadline)| *deadline).max()
    }

    /// Whether the lease may have been revoked or have expired by `at`.
    pub(crate) fn may_have_ended(&self, at: Stamp) -> bool {
        if self.seen > at.order {
            return false;
        }
        self.revoke.is_some_and(|asked| asked < at.order) || at.time >= self.deadline
    }

    fn note_gone(&mut self, order: u64) {
        self.gone = Some(self.gone.map_or(order, |before| before.min(order)));
    }
}

/// Converts a TTL to a duration, capped so that adding to it cannot overflow.
pub(crate) fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0).min(10_000_000_000))
}
