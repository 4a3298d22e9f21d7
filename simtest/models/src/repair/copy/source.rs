//! A member that supplies an image: its index, its files of values, and the pin that keeps both.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use super::Bug;

pub(super) type Key = u8;
/// A position in the history, which counts from 1.
pub(super) type Revision = usize;
pub(super) type Value = u32;
/// A file and an offset. Every member numbers its files from 0, so a location has a different value on each.
pub(super) type Location = (usize, usize);
pub(super) type Image = BTreeMap<Key, Row>;
pub(super) type Page = BTreeMap<Key, (Row, Location)>;
/// The write of each revision. `None` deletes the key.
pub(super) type History = Vec<(Key, Option<Value>)>;

pub(super) const KEYS: Key = 8;
/// No write has this value.
const CORRUPT: Value = 0;
const PAGE_KEYS: Key = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Row {
    pub(super) revision: Revision,
    pub(super) value: Value,
}

/// The location of each value that is not compacted.
type Index = BTreeMap<Revision, Location>;

#[derive(Debug, Default)]
pub(super) struct Source {
    pub(super) compacted: Revision,
    pub(super) has_diverged: bool,
    pub(super) is_unreachable: bool,
    /// The keys whose part of the index is unreadable, whether or not they exist.
    pub(super) corrupt_keys: BTreeSet<Key>,
    history: History,
    index: Index,
    /// A compaction revision and the index at that time. Its files are not deleted.
    pinned: Option<(Revision, Index)>,
    /// A deleted file is empty.
    files: Vec<Vec<Value>>,
}

impl Source {
    pub(super) fn new(history: History, has_diverged: bool, rng: &mut Rng) -> Source {
        let mut source = Source { has_diverged, files: vec![Vec::new(); 4], ..Source::default() };
        for (revision, value) in
            (1..).zip(&history).filter_map(|(revision, write)| Some((revision, write.1?)))
        {
            source.append(rng.usize(..4), revision, value);
        }
        Source { history, ..source }
    }

    /// The rows as of `compacted`, without faults.
    pub(super) fn image(&self, compacted: Revision) -> Image {
        (0..KEYS).filter_map(|key| Some((key, self.row(compacted, key)?))).collect()
    }

    pub(super) fn compact(&mut self, compacted: Revision) {
        self.compacted = compacted.clamp(self.compacted, self.history.len());
        let live: Vec<_> = self.image(self.compacted).into_values().map(|row| row.revision).collect();
        self.index.retain(|revision, _| *revision > self.compacted || live.contains(revision));
    }

    /// Moves the live values of a file to a new one.
    pub(super) fn reclaim(&mut self, rng: &mut Rng) {
        let (old, new) = (rng.usize(..self.files.len()), self.files.len());
        self.files.push(Vec::new());
        for (revision, (_, offset)) in self.index.clone().into_iter().filter(|(_, at)| at.0 == old) {
            self.append(new, revision, self.files[old][offset]);
        }
        self.delete_unused_files();
    }

    pub(super) fn rot_value(&mut self, rng: &mut Rng) {
        if let Some((file, offset)) = rng.choice(self.index.values()) {
            self.files[*file][*offset] = CORRUPT;
        }
    }

    pub(super) fn pin(&mut self, compacted: Revision) {
        self.pinned = self.index_at(compacted).map(|index| (compacted, index.clone()));
    }

    pub(super) fn lose_pin(&mut self) {
        self.pinned = None;
        self.delete_unused_files();
    }

    /// The rows from `first` on, and the key before which they end. A page ends before a corrupt part.
    pub(super) fn page(&self, mut compacted: Revision, first: Key, bug: Option<Bug>) -> Option<(Page, Key)> {
        if bug == Some(Bug::IndexOfLaterRevision) && self.index_at(compacted).is_none() {
            compacted = self.compacted.max(compacted);
        }
        let (index, limit) = (self.index_at(compacted)?, KEYS.min(first + PAGE_KEYS));
        let end = self.corrupt_keys.range(first..limit).next().map_or(limit, |key| *key);
        if end == first || end < limit && bug == Some(Bug::PagesAllOrNothing) {
            return None;
        }
        let located = |key| self.row(compacted, key).map(|row| (key, (row, index[&row.revision])));
        Some(((first..end).filter_map(located).collect(), end))
    }

    pub(super) fn value_at(&self, (file, offset): Location) -> Option<Value> {
        self.files.get(file)?.get(offset).copied().filter(|_| !self.is_unreachable)
    }

    /// Looks in the pinned index too, since the value may have been compacted since.
    pub(super) fn value_of(&self, key: Key, revision: Revision, bug: Option<Bug>) -> Option<Value> {
        let pinned = self.pinned.iter().filter(|_| bug != Some(Bug::FallbackIgnoresPin));
        let mut indexes = pinned.map(|(_, index)| index).chain([&self.index]);
        let location = indexes.find_map(|index| index.get(&revision))?;
        let is_found = self.history[revision - 1].0 == key && !self.corrupt_keys.contains(&key);
        self.value_at(*location).filter(|_| is_found)
    }

    /// All values in the file of `location`.
    pub(super) fn file(&self, (file, _): Location) -> &[Value] {
        &self.files[file]
    }

    /// Whether the member can supply the index entry of `key` as of `compacted`, and its value if it has one.
    pub(super) fn has_intact(&self, compacted: Revision, key: Key) -> bool {
        let Some(index) = self.index_at(compacted) else { return false };
        !self.corrupt_keys.contains(&key)
            && self
                .row(compacted, key)
                .is_none_or(|row| self.value_at(index[&row.revision]) == Some(row.value))
    }

    fn row(&self, compacted: Revision, key: Key) -> Option<Row> {
        let position = self.history[..compacted].iter().rposition(|write| write.0 == key)?;
        Some(Row { revision: position + 1, value: self.history[position].1? })
    }

    fn index_at(&self, compacted: Revision) -> Option<&Index> {
        match &self.pinned {
            _ if self.is_unreachable => None,
            Some((pinned, index)) if *pinned == compacted => Some(index),
            _ => (self.compacted == compacted).then_some(&self.index),
        }
    }

    fn append(&mut self, file: usize, revision: Revision, value: Value) {
        self.index.insert(revision, (file, self.files[file].len()));
        self.files[file].push(value);
    }

    fn delete_unused_files(&mut self) {
        let locations = self.pinned.iter().flat_map(|(_, index)| index.values()).chain(self.index.values());
        let used: BTreeSet<_> = locations.map(|(file, _)| *file).collect();
        (0..self.files.len()).filter(|file| !used.contains(file)).for_each(|file| self.files[file].clear());
    }
}
