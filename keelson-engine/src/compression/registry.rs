//! Holds a store's compression dictionaries in memory, and decompresses values with them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::RwLock;

use super::codec::decompress;
use super::dictionary::{Dictionary, DictionaryId};
use super::stored::StoredValue;
use crate::error::{Error, Result};
use crate::keep::{Hold, Keeper};
use crate::types::Compression;

/// A guard that keeps usable every dictionary that the registry drops while the guard exists.
pub(crate) type DictionaryHold = Hold<Arc<Dictionary>>;

#[derive(Debug, Default)]
pub(crate) struct Registry {
    content: RwLock<Content>,
    keeper: Keeper<Arc<Dictionary>>,
}

#[derive(Debug, Default)]
struct Content {
    live: BTreeMap<DictionaryId, Arc<Dictionary>>,
    /// The dictionaries that existing values may still need, but new values do not use.
    retired: BTreeSet<DictionaryId>,
    /// The live dictionaries that lack an intact file.
    unsaved: BTreeSet<DictionaryId>,
    /// Dropped dictionaries that a reader may still hold.
    dropped: BTreeMap<DictionaryId, Weak<Dictionary>>,
    /// The highest id that was ever added.
    highest: DictionaryId,
}

impl Registry {
    /// Adds a dictionary, unless it is already registered.
    ///
    /// # Panics
    /// If a different dictionary has the same id.
    pub(crate) fn add(&self, dictionary: Arc<Dictionary>) {
        let (mut content, id) = (self.content.write(), dictionary.id());
        if let Some(known) = content.live.get(&id) {
            assert!(known.encoded() == dictionary.encoded(), "two dictionaries have id {id}");
            return;
        }
        content.live.insert(id, dictionary);
        content.unsaved.insert(id);
        content.highest = content.highest.max(id);
    }

    /// Replaces a live dictionary by a trimmed copy, which then has to be saved.
    pub(crate) fn replace(&self, trimmed: Dictionary) {
        let (mut content, id) = (self.content.write(), trimmed.id());
        if let Some(live) = content.live.get_mut(&id).filter(|live| live.encoded() != trimmed.encoded()) {
            *live = Arc::new(trimmed);
            content.unsaved.insert(id);
        }
    }

    /// Marks a live dictionary as retired. Returns `false` if it is unknown or already retired.
    pub(crate) fn retire(&self, id: DictionaryId) -> bool {
        let mut content = self.content.write();
        content.live.contains_key(&id) && content.retired.insert(id)
    }

    pub(crate) fn retired(&self) -> BTreeSet<DictionaryId> {
        self.content.read().retired.clone()
    }

    pub(crate) fn set_saved(&self, id: DictionaryId, is_saved: bool) {
        let mut content = self.content.write();
        if is_saved {
            content.unsaved.remove(&id);
        } else if content.live.contains_key(&id) {
            content.unsaved.insert(id);
        }
    }

    /// The oldest live dictionary that still has to be written to a file, if any.
    pub(crate) fn next_unsaved(&self) -> Option<Arc<Dictionary>> {
        let content = self.content.read();
        content.unsaved.first().map(|id| Arc::clone(&content.live[id]))
    }

    /// Drops dictionaries that the manifest no longer names. Readers with a hold keep them.
    pub(crate) fn drop_all(&self, ids: &[DictionaryId]) {
        let dropped: Vec<Arc<Dictionary>> = {
            let content = &mut *self.content.write();
            let dropped: Vec<_> = ids.iter().filter_map(|id| content.live.remove(id)).collect();
            content.retired.retain(|id| !ids.contains(id));
            content.unsaved.retain(|id| !ids.contains(id));
            content.dropped.retain(|_, held| held.strong_count() > 0);
            content.dropped.extend(dropped.iter().map(|one| (one.id(), Arc::downgrade(one))));
            dropped
        };
        if !dropped.is_empty() {
            self.keeper.give_up(dropped);
        }
    }

    pub(crate) fn hold(&self) -> DictionaryHold {
        self.keeper.hold()
    }

    /// All live dictionaries, oldest first.
    pub(crate) fn live(&self) -> Vec<Arc<Dictionary>> {
        self.content.read().live.values().cloned().collect()
    }

    pub(crate) fn highest(&self) -> DictionaryId {
        self.content.read().highest
    }

    /// Looks up dictionary `id`. Also finds a dropped dictionary that a reader still holds.
    pub(crate) fn get(&self, id: DictionaryId) -> Option<Arc<Dictionary>> {
        let content = self.content.read();
        content.live.get(&id).cloned().or_else(|| content.dropped.get(&id)?.upgrade())
    }

    /// Decompresses `stored`, whose checksum must have been verified. `last` caches the dictionary between
    /// calls.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the dictionary is missing, or the bytes do not decompress to the recorded
    /// length.
    pub(crate) fn decompress(
        &self,
        stored: &[u8],
        compression: Compression,
        last: &mut Option<Arc<Dictionary>>,
    ) -> Result<Bytes> {
        let dictionary = self.dictionary_of(compression, last)?.map(Arc::as_ref);
        decompress(stored, compression.original_len() as usize, dictionary)
            .ok_or_else(|| wrong_length(compression))
    }

    /// Pairs compressed bytes, whose checksum must have been verified, with their dictionary for later
    /// decompression. `last` caches the dictionary between calls.
    pub(crate) fn stored(
        &self,
        bytes: Bytes,
        compression: Compression,
        last: &mut Option<Arc<Dictionary>>,
    ) -> Result<StoredValue> {
        let dictionary = self.dictionary_of(compression, last)?.cloned();
        Ok(StoredValue { bytes, compression: Some(compression), dictionary })
    }

    fn dictionary_of<'a>(
        &self,
        compression: Compression,
        last: &'a mut Option<Arc<Dictionary>>,
    ) -> Result<Option<&'a Arc<Dictionary>>> {
        let id = compression.dictionary();
        if id != 0 && last.as_ref().is_none_or(|last| last.id() != id) {
            *last = Some(self.get(id).ok_or_else(|| corrupt(id, "referenced dictionary is missing"))?);
        }
        Ok(last.as_ref().filter(|_| id != 0))
    }

    /// In an error about a dictionary, the file name is this prefix followed by the dictionary's id.
    pub(crate) const NAME_PREFIX: &str = "dictionary ";
}

pub(super) fn wrong_length(compression: Compression) -> Error {
    corrupt(compression.dictionary(), "value does not decompress to its recorded length")
}

fn corrupt(id: DictionaryId, reason: &'static str) -> Error {
    Error::Corrupt { file: format!("{}{id}", Registry::NAME_PREFIX), offset: 0, reason }
}
