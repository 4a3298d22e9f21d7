//! Tracks, in the replicated state, which compression dictionaries new log entries may use. The engine keeps
//! their content.
//!
//! A dictionary is CURRENT once the home log record (note) that adds it is applied. Every member has the
//! dictionary before it applies an entry that uses it: a group's leader learns of the dictionary from the
//! home log, so the entry gets its revisions later in that log.
//!
//! Another note makes it SUPERSEDED. The home leader stops using it at that note, but the leader of another
//! group may lag arbitrarily. So each batch of a group records how far its leader had applied the home log
//! before compressing ([`engine::batch::Header::s0_seen`]). Once every group of this replica set has a batch
//! that was built after the note and has been assigned revisions, the dictionary is RETIRED, and the engine
//! may drop it.
//!
//! A later leader of the group cannot use the dictionary either. It evaluates nothing until it has applied
//! its own first batch (its fence), and by then it has applied the note.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use engine::Engine;
use engine::batch::Malformed;
use engine::compression::{Dictionary, DictionaryId};
use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use super::effects::Effects;
use super::home::HomeState;

/// A logged change of the current dictionaries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DictionaryNote {
    pub supersedes: Option<DictionaryId>,
    /// The encoded dictionary to add, if any.
    pub adds: Option<Bytes>,
}

/// The replicated state of the compression dictionaries.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Dictionaries {
    /// The highest dictionary id so far. No id is used twice.
    pub highest: DictionaryId,
    current: BTreeSet<DictionaryId>,
    /// The dictionaries that are superseded but not retired yet. This and the following fields are known only
    /// within a set. Invariant: empty if `awaited` is.
    superseded: BTreeSet<DictionaryId>,
    /// Raft index of the last note that superseded a dictionary.
    superseded_at: u64,
    /// The groups that may still use a superseded dictionary: no cut has yet covered a batch that their
    /// leader proposed after applying `superseded_at`.
    awaited: BTreeSet<GroupId>,
}

impl Dictionaries {
    /// Whether the retirement of a dictionary waits for a batch of this group.
    pub(crate) fn awaits(&self, group: GroupId) -> bool {
        self.awaited.contains(&group)
    }

    /// The current dictionaries.
    ///
    /// # Errors
    /// The ID of a current dictionary that the engine lacks.
    pub fn current_in(&self, engine: &Engine) -> Result<Vec<Arc<Dictionary>>, DictionaryId> {
        let kept = engine.dictionaries();
        self.current.iter().map(|id| kept.iter().find(|one| one.id() == *id).cloned().ok_or(*id)).collect()
    }

    /// Retires the engine's dictionaries that no later entry uses. The engine must have applied all writes up
    /// to this state.
    pub fn retire_in(&self, engine: &Engine) {
        // After a restart the engine may have some from entries that are still to be applied.
        let known = engine.dictionaries().into_iter().map(|one| one.id()).filter(|id| *id <= self.highest);
        for id in known.filter(|id| !self.current.contains(id) && !self.superseded.contains(id)) {
            engine.retire_dictionary(id);
        }
    }

    /// Records a batch of `group` whose leader had applied the home log up to `seen`. Returns whether that
    /// retires dictionaries.
    pub(super) fn pass(&mut self, group: GroupId, seen: u64) -> bool {
        let is_last = seen >= self.superseded_at && self.awaited.remove(&group) && self.awaited.is_empty();
        if is_last {
            self.superseded.clear();
        }
        is_last
    }

    /// Drops the superseded dictionaries, for a member whose set has no group.
    pub(super) fn forget_superseded(&mut self) {
        self.superseded.clear();
        self.awaited.clear();
    }
}

impl HomeState {
    /// Adds or supersedes a dictionary, as logged in the entry at [`HomeState::index`].
    ///
    /// # Errors
    /// [`Malformed`] if the superseded dictionary is not current, or the added one does not decode or reuses
    /// an ID.
    pub fn change_dictionaries(
        &mut self,
        note: &DictionaryNote,
        effects: &mut Effects,
    ) -> Result<(), Malformed> {
        let local =
            self.groups.keys().copied().filter(|group| self.is_local(*group)).collect::<BTreeSet<_>>();
        let dictionaries = &mut self.dictionaries;
        if let Some(id) = note.supersedes {
            if !dictionaries.current.remove(&id) {
                return Err(Malformed("superseded dictionary is not current"));
            }
            if !local.is_empty() {
                dictionaries.superseded.insert(id);
                (dictionaries.superseded_at, dictionaries.awaited) = (self.index, local);
            }
        }
        if let Some(encoded) = &note.adds {
            let added = Dictionary::decode(encoded)?;
            if added.id() <= dictionaries.highest {
                return Err(Malformed("dictionary id is used twice"));
            }
            dictionaries.highest = added.id();
            dictionaries.current.insert(added.id());
            effects.added_dictionaries.push(Arc::new(added));
        }
        effects.dictionaries = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_superseded_dictionary_waits_for_a_later_batch_of_every_group() {
        let mut state = HomeState { index: 10, ..HomeState::default() };
        state.groups.extend([1, 2].map(|group| (group, Default::default())));
        state.dictionaries.current.insert(4);
        let note = DictionaryNote { supersedes: Some(4), adds: None };
        state.change_dictionaries(&note, &mut Effects::default()).unwrap();
        assert!(state.change_dictionaries(&note, &mut Effects::default()).is_err());

        let dictionaries = &mut state.dictionaries;
        for (group, seen, retires, why) in [
            (1, 9, false, "its leader had not applied the note"),
            (2, 10, false, "group 1 may still use it"),
            (2, 11, false, "group 2 counts once"),
            (1, 10, true, "the last group"),
            (1, 12, false, "nothing is left"),
        ] {
            assert_eq!(dictionaries.pass(group, seen), retires, "{why}");
        }
        assert!(dictionaries.superseded.is_empty());
    }
}
