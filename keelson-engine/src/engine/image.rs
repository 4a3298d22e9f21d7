//! Keeps the engine's data readable for a raft snapshot while a peer copies it. This view, called an IMAGE,
//! has the keys at the compaction revision, and survives later compactions.
//!
//! An image pins the tables and memtables at its creation, every value file that is released later, and the
//! log from the start of the watch history at that time. This space is freed only when the image is dropped,
//! and does not count toward the database size.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use super::Engine;
use crate::compression::Dictionary;
use crate::error::{Error, Result};
use crate::log::GroupId;
use crate::mvcc::view::View;
use crate::mvcc::{KeyMeta, KeyRange};
use crate::types::{Revision, Space};
use crate::values::Pin;

/// The lowest raft index to retain, by group; 0 for a missing group.
type Floors = BTreeMap<GroupId, u64>;

/// A view of the store at its compaction revision, retained while a peer copies a raft snapshot. It survives
/// later compactions.
#[derive(Debug)]
pub struct Image {
    revision: i64,
    view: Arc<View>,
    dictionaries: Vec<Arc<Dictionary>>,
    _values: Pin,
    _history: Arc<Floors>,
}

impl Image {
    /// The compaction revision when the image was taken; 0 if there was none.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The store's dictionaries when the image was taken.
    #[must_use]
    pub fn dictionaries(&self) -> &[Arc<Dictionary>] {
        &self.dictionaries
    }
}

/// The lowest log indexes that watches and raft snapshots need.
#[derive(Debug, Default)]
pub(super) struct History {
    /// For each group, the lowest log index at which a watch can start.
    floors: Floors,
    /// For each raft snapshot, the value of `floors` when it was taken.
    images: Vec<Weak<Floors>>,
}

impl History {
    pub(super) fn set_floor(&mut self, group: GroupId, index: u64) {
        self.floors.insert(group, index);
    }

    /// The first index of a group that watches need.
    pub(super) fn floor(&self, group: GroupId) -> u64 {
        self.floors.get(&group).copied().unwrap_or(0)
    }

    /// The first log index of a group that raft snapshots need.
    pub(super) fn image_floor(&self, group: GroupId) -> u64 {
        let images = self.images.iter().filter_map(Weak::upgrade);
        images.map(|floors| floors.get(&group).copied().unwrap_or(0)).min().unwrap_or(u64::MAX)
    }

    /// Retains the log from the current floors on, or for the groups in `instead`, from those indexes.
    fn keep(&mut self, instead: &[(GroupId, u64)]) -> Arc<Floors> {
        let mut floors = self.floors.clone();
        floors.extend(instead.iter().copied());
        let floors = Arc::new(floors);
        self.images.retain(|image| image.strong_count() > 0);
        self.images.push(Arc::downgrade(&floors));
        floors
    }
}

impl Engine {
    /// Retains the log of each group in `floors` from its raft index on, while the result lives. Like an image's,
    /// that log does not count toward the database size.
    #[must_use]
    pub fn retain_log(&self, floors: &[(GroupId, u64)]) -> Arc<dyn std::fmt::Debug + Send + Sync> {
        self.history.lock().keep(floors)
    }

    /// Retains the current state for copying; see [`Image`]. Returns `None` after a restart, until the log is
    /// replayed up to the compaction revision.
    #[must_use]
    pub fn image(&self) -> Option<Image> {
        // Pin before taking the view, so that the files that it points to are retained.
        let (values, history) = (self.pin(), self.history.lock().keep(&[]));
        // Also before the view: no version in it uses a dictionary that is already dropped.
        let dictionaries = self.dictionaries();
        loop {
            let revision = self.compacted();
            if revision > self.revision() {
                return None;
            }
            match self.view_at(revision) {
                Ok(view) => {
                    return Some(Image { revision, view, dictionaries, _values: values, _history: history });
                }
                Err(error) => {
                    assert!(matches!(error, Error::Compacted { .. }), "a view reads nothing: {error}")
                }
            }
        }
    }

    /// The first `limit` user keys of `range` in an image; with `deleted`, the keys that were deleted exactly
    /// at its revision instead. Transfers at that revision are not part of an image.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`] from a table.
    pub fn keys_of(
        &self,
        image: &Image,
        range: &KeyRange,
        deleted: bool,
        limit: usize,
    ) -> Result<Vec<KeyMeta>> {
        self.noted(keys_in(&image.view, image.revision, range, deleted, limit))
    }

    /// The revision of a user key's newest change after the image's revision and up to `to`. Transfers do not
    /// count as changes. `to` must have been applied before the image was taken.
    ///
    /// # Errors
    /// As [`Engine::keys_of`].
    pub fn last_change(&self, image: &Image, key: &[u8], to: i64) -> Result<Option<Revision>> {
        let found = self.noted(image.view.find(key, to, |version| !version.is_transfer()))?;
        Ok(found.map(|version| version.revision()).filter(|revision| revision.main > image.revision))
    }

    /// Whether any user key exists at `revision`, either before that revision's transfers or after those
    /// applied so far. So a key that is moving to another store counts. `revision` must not be below the
    /// image's, and must have been applied before the image was taken.
    ///
    /// # Errors
    /// As [`Engine::keys_of`].
    pub fn has_keys(&self, image: &Image, revision: i64) -> Result<bool> {
        let (view, all) = (&image.view, KeyRange::all());
        Ok(self.count_in(view, Space::Kv, &all, revision)? > 0
            || !self.noted(view.keys_before_transfers(&all, revision, 1))?.is_empty())
    }
}

/// The first `limit` user keys of `range` at `revision` in `view`, or with `deleted` those deleted exactly
/// then; see [`Engine::keys_of`].
pub(super) fn keys_in(
    view: &View,
    revision: i64,
    range: &KeyRange,
    deleted: bool,
    limit: usize,
) -> Result<Vec<KeyMeta>> {
    if !deleted {
        return view.keys_before_transfers(range, revision, limit);
    }
    let at = view.history(Space::Kv, range, (revision, revision), revision)?;
    let mut found: Vec<_> = at.into_iter().filter(|meta| meta.value.is_none()).collect();
    found.sort_unstable_by(|a, b| a.key.cmp(&b.key));
    found.truncate(limit);
    Ok(found)
}
