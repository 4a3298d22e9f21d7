//! Replays the store of one stopped member (a survivor) in memory from its last flush, for a backup without a
//! quorum.
//!
//! INVARIANTS
//! * Up to raft index `agreed`, this member's home group log is a prefix of the newest such log among all
//!   survivors. No later entry is applied.
//! * The replay applies no compaction to the engine. Another replica set's survivor may end at an earlier
//!   revision, which must stay readable here.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use engine::batch::{Decoder, Malformed};
use engine::disk::Disk;
use engine::log::{Entry, GroupId, Kind, Record};
use engine::{Engine, Opened, Options};

use super::super::READ_BYTES;
use super::super::replay::{Ahead, Replay, is_batch, malformed, pass, read};
use crate::consensus::StoredState;
use crate::local::CommitFile;
use crate::local::identity::Identity;
use crate::state::HomeState;
use crate::transfer::loader::{append_entries, append_records};
use crate::types::{Error, HOME, Result};

/// The last raft index of each term in a log.
pub(super) type Terms = BTreeMap<u64, u64>;

/// A stopped member's store, and how far its log has been replayed.
pub(super) struct Survivor {
    /// The name of the member's data directory, for messages.
    pub(super) name: String,
    pub(super) identity: Identity,
    pub(super) engine: Engine,
    pub(super) state: HomeState,
    /// Raft index up to which this member's home log matches the newest among the survivors. Invariant:
    /// state.index <= agreed.
    agreed: u64,
    ahead: Ahead,
}

impl Survivor {
    pub(super) fn open(name: &str, disk: Arc<dyn Disk>, options: Options) -> Result<Survivor> {
        let identity =
            Identity::load(&*disk)?.ok_or_else(|| Error::Storage("it has no IDENTITY".to_owned()))?;
        let Opened { engine, state, .. } = Engine::open(disk, options)?;
        let mut state = StoredState::open(state.as_deref())?.home;
        state.own_set = identity.set();
        engine.apply(&[], state.revision);
        Ok(Survivor {
            name: name.to_owned(),
            identity,
            engine,
            agreed: state.index,
            state,
            ahead: Ahead::new(),
        })
    }

    /// Term and raft index of the end of the member's home log.
    pub(super) fn last(&self) -> (u64, u64) {
        self.engine.log().bounds(HOME).map_or((0, 0), |bounds| bounds.last)
    }

    /// The state at the end of the member's home log, and the terms from raft index `from` on. Needs no other
    /// group's log, since each cut records its number of transactions.
    pub(super) fn read_to_end(&self, from: u64) -> Result<(HomeState, Terms)> {
        let purged = self.engine.log().bounds(HOME).map_or((0, 0), |bounds| bounds.purged);
        let (mut end, mut terms) = (self.state.clone(), Terms::from([purged]));
        self.read_after(HOME, from.max(purged.1).min(end.index), |entry| {
            terms.insert(entry.term, entry.index);
            if entry.index > end.index { pass(&mut end, entry).map(drop) } else { Ok(()) }
        })?;
        Ok((end, terms))
    }

    /// Truncates this member's home log after the last entry that is known to be committed or is also in the
    /// newest survivor's log, whose terms are `newest`.
    pub(super) fn agree_with(&mut self, newest: &Terms) -> Result<()> {
        let (saved, mut agreed) = (CommitFile::open(Arc::clone(self.engine.disk())).position(), self.agreed);
        self.read_after(HOME, agreed, |entry| {
            // A term has one leader, so a log with a later entry of that term has had this one too.
            if (entry.term, entry.index) == saved
                || newest.get(&entry.term).is_some_and(|last| *last >= entry.index)
            {
                agreed = entry.index;
            } else if is_batch(entry) {
                agreed = agreed.max(Decoder::new(entry.body.clone())?.header().s0_seen.min(entry.index - 1));
            }
            Ok(())
        })?;
        self.agreed = agreed;
        if self.last().1 > agreed {
            let truncate =
                Record { group: HOME, kind: Kind::Truncate, term: 0, index: agreed + 1, body: Bytes::new() };
            append_records(self.engine.log(), [truncate])?;
        }
        Ok(())
    }

    /// Applies the home log, extended with entries from the logs of `others`. Stops at the first entry that
    /// needs a write which this member lacks.
    pub(super) fn replay(&mut self, others: &[Survivor]) -> Result<()> {
        while self.state.index < self.agreed || self.extend_from(others)? {
            for entry in read(&self.engine, HOME, self.state.index + 1)? {
                let (engine, state, ahead) = (&self.engine, &mut self.state, &mut self.ahead);
                if !(Replay { engine, state, ahead }).apply(&entry)? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Counts the transactions that the replay has not reached in this member's groups other than home.
    pub(super) fn unapplied(&self) -> Result<u64> {
        let mut count = 0;
        for (group, state) in self.state.groups.iter().filter(|(group, _)| self.state.is_local(**group)) {
            let mut place = state.numbered;
            self.read_after(*group, place.index, |entry| {
                place.pass((entry.term, entry.index), &entry.body).map(drop)
            })?;
            count += place.txns - state.numbered.txns;
        }
        Ok(count)
    }

    /// Whether this member's set owns `key` in the replayed state.
    pub(super) fn owns(&self, key: &[u8]) -> bool {
        self.state.sets.of_group(self.state.ranges.owner(key)) == self.state.own_set
    }

    /// Appends the next home log entries from another survivor to this member's log; returns `false` if no
    /// survivor has them. They must be copied because this member's index can point only to values in its own
    /// log.
    fn extend_from(&mut self, others: &[Survivor]) -> Result<bool> {
        let next = self.agreed + 1;
        for other in others.iter().filter(|other| other.agreed >= next) {
            let entries = other.engine.log().entries(HOME, next, other.agreed + 1, READ_BYTES);
            let entries =
                entries.map_err(|error| Error::Storage(format!("reading {}: {error}", other.name)))?;
            if entries.first().is_some_and(|first| first.index == next) {
                self.agreed += entries.len() as u64;
                let entries = entries.into_iter().map(|entry| (entry.term, entry.body)).collect();
                append_entries(self.engine.log(), HOME, next, entries)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Passes all entries after raft index `last` to `each`.
    fn read_after(
        &self,
        group: GroupId,
        mut last: u64,
        mut each: impl FnMut(&Entry) -> std::result::Result<(), Malformed>,
    ) -> Result<()> {
        while self.engine.log().bounds(group).is_some_and(|bounds| last < bounds.last.1) {
            for entry in read(&self.engine, group, last + 1)? {
                each(&entry).map_err(|error| malformed(&entry, error))?;
                last = entry.index;
            }
        }
        Ok(())
    }
}
