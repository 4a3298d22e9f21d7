//! etcd's semantics in plain maps.
//!
//! The model holds every version of every key and the events of every revision. Each query takes a [`View`]:
//! the revision at which the request takes effect, the compaction revision then, and the leases then. A
//! caller that knows all three gets the one correct response; a checker that does not tries those that are
//! possible.
//!
//! The model has no clock: the view says which leases exist, and TimeToLive returns the granted TTL as an
//! upper bound.
//!
//! LAYOUT
//! * here: versions, views, and evaluation; [`range`]: reads; [`txn`]: transactions and their validation;
//!   [`draft`]: the effects of one request; [`refuse`]: errors; [`agree`]: comparison of responses; [`hash`]:
//!   HashKV.
//!
//! INVARIANTS
//! * Revisions are dense: `apply` adds exactly one.
//! * `Model::floor` is the oldest revision that can be read; it moves up only by `forget`.

pub mod agree;
pub mod draft;
pub mod hash;
pub mod range;
pub mod refuse;
pub mod txn;

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::op::{Answer, Event, HashAnswer, KeyValue, Put, Refusal, Request, StatusAnswer};
use draft::Draft;

/// Minimum granted TTL in seconds, as in etcd with an election timeout of one second.
pub const LEASE_TTL_MIN: i64 = 2;

/// Maximum TTL that a grant may request, in seconds.
pub const LEASE_TTL_MAX: i64 = 9_000_000_000;

/// The state, other than the keys, against which a request is evaluated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// The store's revision when the request takes effect. Its writes get the next revision.
    pub revision: i64,
    /// The compaction revision; -1 before the first compaction.
    pub compacted: i64,
    /// The granted TTL of each existing lease, by id.
    pub leases: BTreeMap<i64, i64>,
}

/// One version of a key, or its tombstone.
#[derive(Debug, Clone)]
struct Version {
    revision: i64,
    /// The index of the change within its revision.
    sub: i64,
    /// `None` for a tombstone.
    pair: Option<KeyValue>,
}

/// All versions and events since `floor`.
#[derive(Debug, Clone)]
pub struct Model {
    /// Versions of each key, oldest first. No key has an empty list.
    keys: BTreeMap<Bytes, Vec<Version>>,
    /// The events of each revision above `floor`, in order and with `prev_kv`.
    log: BTreeMap<i64, Vec<Event>>,
    /// The newest revision.
    revision: i64,
    /// Oldest revision that can be read.
    floor: i64,
    /// The compaction revision up to which `forget` has dropped versions; `i64::MIN` if it has not.
    forgotten: i64,
}

impl Model {
    /// A store without keys at `revision`; an empty store is at 1.
    #[must_use]
    pub fn new(revision: i64) -> Model {
        Model { keys: BTreeMap::new(), log: BTreeMap::new(), revision, floor: revision, forgotten: i64::MIN }
    }

    /// A store that has `pairs` at `revision`, and no history.
    pub(crate) fn with_pairs(revision: i64, pairs: Vec<KeyValue>) -> Model {
        let entry = |pair: KeyValue| {
            (pair.key.clone(), vec![Version { revision: pair.mod_revision, sub: 0, pair: Some(pair) }])
        };
        Model { keys: pairs.into_iter().map(entry).collect(), ..Model::new(revision) }
    }

    /// The newest revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The events of `revision`; empty if it is compacted or in the future.
    #[must_use]
    pub fn events(&self, revision: i64) -> &[Event] {
        self.log.get(&revision).map_or(&[], Vec::as_slice)
    }

    /// Events of every revision from `first` on, in order.
    pub fn events_from(&self, first: i64) -> impl Iterator<Item = (i64, &[Event])> {
        self.log.range(first..).map(|(revision, events)| (*revision, events.as_slice()))
    }

    /// The pair of `key` at `revision`.
    #[must_use]
    pub fn pair(&self, key: &Bytes, revision: i64) -> Option<&KeyValue> {
        let versions = self.keys.get(key)?;
        let newer = versions.partition_point(|version| version.revision <= revision);
        versions[..newer].last()?.pair.as_ref()
    }

    /// Every pair in the interval at `revision`, by key.
    fn pairs<'a>(
        &'a self,
        key: &'a Bytes,
        range_end: &'a Bytes,
        revision: i64,
    ) -> impl Iterator<Item = &'a KeyValue> {
        range::keys_within(&self.keys, key, range_end).filter_map(move |(_, versions)| {
            let newer = versions.partition_point(|version| version.revision <= revision);
            versions[..newer].last()?.pair.as_ref()
        })
    }

    /// Every pair at `revision`, by key.
    #[must_use]
    pub fn all(&self, revision: i64) -> Vec<KeyValue> {
        let all = Bytes::from_static(b"\0");
        self.pairs(&all, &all, revision).cloned().collect()
    }

    /// The keys attached to `lease` at `revision`, in order.
    #[must_use]
    pub fn attached(&self, lease: i64, revision: i64) -> Vec<Bytes> {
        let all = Bytes::from_static(b"\0");
        let pairs = self.pairs(&all, &all, revision).filter(|pair| pair.lease == lease);
        pairs.map(|pair| pair.key.clone()).collect()
    }

    /// Evaluates `request` in `view`, and returns its response and events. The model changes only in
    /// [`Model::apply`].
    ///
    /// # Errors
    /// The error that etcd would return.
    pub fn ask(&self, view: &View, request: &Request) -> Result<(Answer, Vec<Event>), Refusal> {
        let mut draft = Draft::new(self, view);
        let revision = view.revision;
        let answer = match request {
            Request::Range(range) => {
                range::check(range)?;
                Answer::Range(draft.range(range)?)
            }
            Request::RangeStream(range) => {
                range::check_stream(range)?;
                Answer::Range(draft.range(range)?)
            }
            Request::Put(put) => {
                check_put(put)?;
                draft.admit_put(put)?;
                Answer::Put(draft.put(put))
            }
            Request::Delete(delete) => {
                if delete.key.is_empty() {
                    return Err(refuse::empty_key());
                }
                Answer::Delete(draft.delete(delete))
            }
            Request::Txn(txn) => Answer::Txn(txn::run(&mut draft, txn)?),
            Request::Compact { revision: wanted, .. } => {
                if *wanted <= view.compacted {
                    return Err(refuse::compacted());
                }
                if *wanted > revision {
                    return Err(refuse::future_revision());
                }
                Answer::Compact { revision }
            }
            Request::Grant { id, ttl } => {
                if *ttl > LEASE_TTL_MAX {
                    return Err(refuse::lease_ttl_too_large());
                }
                if view.leases.contains_key(id) {
                    return Err(refuse::lease_exists());
                }
                Answer::Grant { revision, id: *id, ttl: LEASE_TTL_MIN.max(*ttl) }
            }
            Request::Revoke { id } => {
                if !view.leases.contains_key(id) {
                    return Err(refuse::lease_not_found());
                }
                draft.revoke(*id);
                Answer::Revoke { revision: draft.revision() }
            }
            Request::KeepAlive { id } => {
                Answer::KeepAlive { revision, ttl: view.leases.get(id).copied().unwrap_or(0) }
            }
            Request::TimeToLive { id, keys } => match view.leases.get(id) {
                None => Answer::TimeToLive { revision, ttl: -1, granted_ttl: 0, keys: Vec::new() },
                Some(ttl) => {
                    let keys = if *keys { self.attached(*id, revision) } else { Vec::new() };
                    Answer::TimeToLive { revision, ttl: *ttl, granted_ttl: *ttl, keys }
                }
            },
            Request::Leases => Answer::Leases { revision, ids: view.leases.keys().copied().collect() },
            Request::Hash { revision: wanted } => {
                if *wanted > revision {
                    return Err(refuse::future_revision());
                }
                if *wanted > 0 && *wanted < view.compacted {
                    return Err(refuse::compacted());
                }
                let hash_revision = if *wanted > 0 { *wanted } else { revision };
                let hash = self.hash(hash_revision, view.compacted).unwrap_or_default();
                Answer::Hash(HashAnswer { revision, hash, hash_revision, compacted: view.compacted })
            }
            // Member state is not modelled, so these responses are placeholders.
            Request::Status => Answer::Status(StatusAnswer { revision, ..StatusAnswer::default() }),
            Request::Alarms => Answer::Alarms { revision, alarms: Vec::new() },
            Request::Members { .. } => Answer::Members { ids: Vec::new() },
        };
        Ok((answer, draft.into_events()))
    }

    /// Applies `events` as the next revision.
    ///
    /// # Panics
    /// If there are none, or they are not of the next revision.
    pub fn apply(&mut self, events: Vec<Event>) {
        assert!(!events.is_empty(), "a revision without a change, after {}", self.revision);
        let revision = self.revision + 1;
        for (sub, event) in (0..).zip(&events) {
            let found = event.kv.mod_revision;
            assert_eq!(found, revision, "an event of revision {found} as {revision}");
            let pair = (!event.deleted).then(|| event.kv.clone());
            self.keys.entry(event.kv.key.clone()).or_default().push(Version { revision, sub, pair });
        }
        self.log.insert(revision, events);
        self.revision = revision;
    }

    /// Drops the versions and events that a compaction at `compacted` makes unreadable.
    pub fn forget(&mut self, compacted: i64) {
        if compacted <= self.floor {
            return;
        }
        (self.floor, self.forgotten) = (compacted, compacted);
        self.log = self.log.split_off(&compacted);
        self.keys.retain(|_, versions| {
            let newer = versions.partition_point(|version| version.revision <= compacted);
            let hidden = newer.saturating_sub(1);
            versions.drain(..hidden);
            versions.len() > 1 || versions[0].pair.is_some() || versions[0].revision > compacted
        });
    }
}

/// Validates a put without reading the store.
fn check_put(put: &Put) -> Result<(), Refusal> {
    if put.key.is_empty() {
        return Err(refuse::empty_key());
    }
    if put.ignore_value && !put.value.is_empty() {
        return Err(refuse::value_provided());
    }
    if put.ignore_lease && put.lease != 0 {
        return Err(refuse::lease_provided());
    }
    Ok(())
}

#[cfg(test)]
mod tests;
