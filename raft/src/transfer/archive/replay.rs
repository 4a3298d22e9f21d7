//! Applies log entries to a store that is not running, in memory: the rest of a stopped member's own log, or the
//! log that was copied after a backup.
//!
//! INVARIANT: a replay applies no compaction to the engine, so all revisions that it passes stay readable.

use std::collections::VecDeque;

use engine::Engine;
use engine::batch::{Decoder, Item, KIND_BATCH, Malformed};
use engine::log::{Entry, GroupId};
use sorted::VecMap;

use super::READ_BYTES;
use crate::state::{BodyAt, Cut, CutCursor, Effects, HomeState, Note, Numbering, SetNote};
use crate::transfer::loader::apply_effects;
use crate::types::{Error, Result};

/// Entries of groups other than home that were read, and have no revisions yet.
pub(super) type Ahead = VecMap<GroupId, VecDeque<Entry>>;

/// A store whose log is being replayed.
pub(super) struct Replay<'a> {
    pub(super) engine: &'a Engine,
    pub(super) state: &'a mut HomeState,
    pub(super) ahead: &'a mut Ahead,
}

impl Replay<'_> {
    /// Applies the next entry of the home log. Returns `false`, and changes nothing, if that needs a write which
    /// the store's log lacks.
    pub(super) fn apply(&mut self, entry: &Entry) -> Result<bool> {
        let (cuts, adopts) = self.needs(entry).map_err(|error| malformed(entry, error))?;
        let mut present = Vec::new();
        for cut in cuts {
            if self.has(&cut)? {
                present.push(cut.group);
            } else if adopts || cut.revisions() > 0 {
                return Ok(false);
            }
        }
        let mut effects = pass(self.state, entry).map_err(|error| malformed(entry, error))?;
        for cursor in effects.numbering.take().into_iter().flat_map(Numbering::cursors) {
            if present.contains(&cursor.cut.group) {
                self.number(cursor, &mut effects)?;
            }
        }
        effects.add_dictionaries_to(self.engine);
        apply_effects(self.engine, effects, self.state.revision, 0);
        Ok(true)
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

    /// Adds to `effects` the writes that a cut covers.
    fn number(&mut self, mut cursor: CutCursor, effects: &mut Effects) -> Result<()> {
        let group = cursor.cut.group;
        let mismatch = |error: Malformed| Error::Storage(format!("group {group}: {error}"));
        let ahead = self.ahead.entry(group).or_default();
        while let Some(index) = cursor.next_index().map_err(mismatch)? {
            let Some(entry) = ahead.pop_front() else {
                *ahead = read(self.engine, group, index)?.into();
                continue;
            };
            self.state
                .number(&mut cursor, &entry, false, effects)
                .map_err(|error| malformed(&entry, error))?;
        }
        Ok(())
    }
}

/// Reads at least one log entry, starting at raft index `from`.
pub(super) fn read(engine: &Engine, group: GroupId, from: u64) -> Result<Vec<Entry>> {
    let entries = engine.log().entries(group, from, u64::MAX, READ_BYTES)?;
    if entries.first().is_some_and(|first| first.index == from) {
        Ok(entries)
    } else {
        Err(Error::Storage(format!("entry {from} of group {group} is missing")))
    }
}

/// Applies a home entry to `state`.
pub(super) fn pass(state: &mut HomeState, entry: &Entry) -> std::result::Result<Effects, Malformed> {
    state.replay((entry.term, entry.index), entry.body.clone(), BodyAt::of(entry))
}

pub(super) fn is_batch(entry: &Entry) -> bool {
    entry.body.first() == Some(&KIND_BATCH)
}

pub(super) fn malformed(entry: &Entry, error: Malformed) -> Error {
    Error::Storage(format!("entry {} of group {}: {error}", entry.index, entry.group))
}
