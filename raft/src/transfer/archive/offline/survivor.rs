//! Replays the store of one stopped member (a survivor) in memory from its last flush, for a backup without a
//! quorum.
//!
//! INVARIANTS
//! * Up to raft index `agreed`, this member's home group log is a prefix of the newest such log among all
//!   survivors. No later entry is applied.
//! * The replay applies no compaction to the engine. Another replica set's survivor may end at an earlier
//!   revision, which must stay readable here.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use engine::batch::{Decoder, Item, KIND_BATCH, Malformed};
use engine::disk::Disk;
use engine::log::{Entry, GroupId, Kind, Record};
use engine::{Engine, Opened, Options};
use sorted::VecMap;

use super::super::READ_BYTES;
use crate::consensus::StoredState;
use crate::local::CommitFile;
use crate::local::identity::Identity;
use crate::state::{Cut, Effects, HomeState, Note, Numbering, SetNote};
use crate::transfer::loader::{append_entries, append_records, apply_effects, body_at};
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
    /// Entries of other groups that were read, and have no revisions yet.
    ahead: VecMap<GroupId, VecDeque<Entry>>,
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
            ahead: VecMap::new(),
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
            for entry in self.read(HOME, self.state.index + 1)? {
                let (cuts, adopts) = self.needs(&entry).map_err(|error| malformed(&entry, error))?;
                let mut present = Vec::new();
                for cut in cuts {
                    if self.has(&cut)? {
                        present.push(cut.group);
                    } else if adopts || cut.revisions() > 0 {
                        return Ok(());
                    }
                }
                let mut effects = pass(&mut self.state, &entry).map_err(|error| malformed(&entry, error))?;
                if let Some(numbering) = effects.numbering.take() {
                    self.number(numbering, &present, &mut effects)?;
                }
                effects.add_dictionaries_to(&self.engine);
                apply_effects(&self.engine, effects, self.state.revision, 0);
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

    /// Returns the cuts in the home log `entry` that cover groups of this member's set, and whether the entry
    /// moves keys to this set.
    fn needs(&self, entry: &Entry) -> std::result::Result<(Vec<Cut>, bool), Malformed> {
        let (mut cuts, mut adopts) = (Vec::new(), false);
        if is_batch(entry) {
            let (mut batch, mut order, mut ops) =
                (Decoder::new(entry.body.clone())?, self.state.order, Vec::new());
            let counts = order.admit(&batch.header(), entry.term);
            while counts && let Some(item) = batch.next_stored(&mut ops)? {
                let Item::Note(bytes) = item else { continue };
                match Note::decode(&bytes)? {
                    Note::Cuts(all) => cuts = all,
                    Note::Set(SetNote::Slice(slice)) => {
                        adopts = slice.has_transfers() && slice.to == self.state.own_set
                    }
                    _ => {}
                }
            }
        }
        cuts.retain(|cut| self.state.is_local(cut.group) && cut.to.index > cut.from.index);
        Ok((cuts, adopts))
    }

    /// Whether this member has the last entry that a cut covers, and therefore all earlier entries of that
    /// group.
    fn has(&self, Cut { group, to, .. }: &Cut) -> Result<bool> {
        let is_last = |entry: &Entry| (entry.term, entry.index) == (to.term, to.index);
        Ok(self.ahead.get(group).is_some_and(|ahead| ahead.iter().any(is_last))
            || self.engine.log().entries(*group, to.index, to.index + 1, READ_BYTES)?.iter().any(is_last))
    }

    /// Adds to `effects` the writes that the cuts cover. Cuts of groups that are not in `present` only
    /// advance the revision.
    fn number(&mut self, numbering: Numbering, present: &[GroupId], effects: &mut Effects) -> Result<()> {
        let mut revision = numbering.after;
        for cut in numbering.cuts {
            if !present.contains(&cut.group) {
                revision += cut.revisions();
                continue;
            }
            let (mut place, mut ahead) = (cut.from, self.ahead.remove(&cut.group).unwrap_or_default());
            while place.index < cut.to.index {
                let Some(entry) = ahead.pop_front() else {
                    ahead = self.read(cut.group, place.index + 1)?.into();
                    continue;
                };
                let failed = |error| malformed(&entry, error);
                if let Some(batch) = place.pass((entry.term, entry.index), &entry.body).map_err(failed)? {
                    revision = self
                        .state
                        .number(cut.group, batch, revision, body_at(&entry), false, effects)
                        .map_err(failed)?;
                }
            }
            if place != cut.to {
                return Err(Error::Storage(format!("a cut does not match the log of group {}", cut.group)));
            }
            self.ahead.insert(cut.group, ahead);
        }
        Ok(())
    }

    /// Reads at least one log entry, starting at raft index `from`.
    fn read(&self, group: GroupId, from: u64) -> Result<Vec<Entry>> {
        let entries = self.engine.log().entries(group, from, u64::MAX, READ_BYTES)?;
        if entries.first().is_some_and(|first| first.index == from) {
            Ok(entries)
        } else {
            Err(missing(group, from))
        }
    }

    /// Passes all entries after raft index `last` to `each`.
    fn read_after(
        &self,
        group: GroupId,
        mut last: u64,
        mut each: impl FnMut(&Entry) -> std::result::Result<(), Malformed>,
    ) -> Result<()> {
        while self.engine.log().bounds(group).is_some_and(|bounds| last < bounds.last.1) {
            for entry in self.read(group, last + 1)? {
                each(&entry).map_err(|error| malformed(&entry, error))?;
                last = entry.index;
            }
        }
        Ok(())
    }
}

/// Applies a home entry to `state`.
fn pass(state: &mut HomeState, entry: &Entry) -> std::result::Result<Effects, Malformed> {
    let (place, mut effects) = ((entry.term, entry.index), Effects::default());
    if is_batch(entry) {
        state.apply(place, entry.body.clone(), body_at(entry), false, &mut effects)?;
    } else {
        state.skip(place);
    }
    Ok(effects)
}

fn is_batch(entry: &Entry) -> bool {
    entry.body.first() == Some(&KIND_BATCH)
}

fn malformed(entry: &Entry, error: Malformed) -> Error {
    Error::Storage(format!("entry {} of group {}: {error}", entry.index, entry.group))
}

fn missing(group: GroupId, index: u64) -> Error {
    Error::Storage(format!("entry {index} of group {group} is missing"))
}
