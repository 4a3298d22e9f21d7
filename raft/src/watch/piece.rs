//! Defines a piece of history, which lagging watchers share, and the cache of such pieces.
//!
//! A piece comes from the log, with the changes of all keys, or from the index, with those of some ranges. Its values stay compressed until
//! a watcher wants them, and are then decompressed once for all watchers.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use engine::compression::{Compression, StoredValue};
use engine::{Engine, KeyRange};

use crate::replica::Batch;
use crate::state::{HistoryPoint, KeyChange, LargeChange};
use crate::types::Result;

/// The size of a piece for lagging watchers: bytes of log, or of decompressed changes.
pub(super) const PIECE_BYTES: usize = 256 * 1024;
/// Bytes of the pieces that a cache holds, with all values decompressed.
const CACHE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A piece of the log counts for at least this many bytes. A smaller piece of the index is cheap to read again, and is not cached.
const CACHED_BYTES_MIN: usize = 16 * 1024;

/// The changes of consecutive revisions.
pub(super) struct Piece {
    /// The first revision.
    from: i64,
    /// The last revision; below `from` if that was not applied yet.
    last: i64,
    /// Whether `last` was the newest revision, so that a later read may return more.
    is_partial: bool,
    /// In order.
    changes: Vec<StoredChange>,
    pub(super) origin: Origin,
    /// The keys of `changes`, sorted.
    keys: OnceLock<Vec<Bytes>>,
}

/// Where a piece was read.
pub(super) enum Origin {
    /// The piece has all keys. The read began at `start`, and the next one can begin at `resume`.
    Log { start: HistoryPoint, resume: HistoryPoint, large: Vec<LargeChange> },
    /// The piece has only these ranges, each from its own revision on. They are sorted by [`bounds`].
    Index(Vec<(KeyRange, i64)>),
}

/// A change whose value may still be compressed.
pub(super) struct StoredChange {
    /// Its value is empty if `compressed` is set.
    outline: KeyChange,
    compressed: Option<StoredValue>,
    decompressed: OnceLock<Bytes>,
}

impl StoredChange {
    /// `change` has the stored bytes as its value.
    ///
    /// # Errors
    /// Those of [`Engine::logged_value`].
    pub(super) fn new(
        mut change: KeyChange,
        compression: Option<Compression>,
        engine: &Engine,
    ) -> Result<Self> {
        let compressed = change.put.as_mut().zip(compression).map(|(put, compression)| {
            engine.logged_value(change.revision, std::mem::take(&mut put.value), compression)
        });
        Ok(StoredChange {
            compressed: compressed.transpose()?,
            outline: change,
            decompressed: OnceLock::new(),
        })
    }

    /// As [`KeyChange::size`] of the decompressed change.
    pub(super) fn size(&self) -> usize {
        self.outline.size() + self.compressed.as_ref().map_or(0, StoredValue::original_len)
    }

    fn decompress(&self, engine: &Engine) -> Result<KeyChange> {
        let mut change = self.outline.clone();
        if let (Some(put), Some(stored)) = (&mut change.put, &self.compressed) {
            put.value = match self.decompressed.get() {
                Some(value) => value.clone(),
                None => {
                    let mut value = Vec::with_capacity(stored.original_len());
                    engine.append_value(stored, &mut value)?;
                    self.decompressed.get_or_init(|| value.into()).clone()
                }
            };
        }
        Ok(change)
    }
}

impl Piece {
    pub(super) fn new(
        (from, last): (i64, i64),
        is_partial: bool,
        changes: Vec<StoredChange>,
        origin: Origin,
    ) -> Self {
        Piece { from, last, is_partial, changes, origin, keys: OnceLock::new() }
    }

    /// The last revision in it, if there is any.
    pub(super) fn last(&self) -> Option<i64> {
        (self.last >= self.from).then_some(self.last)
    }

    /// Whether it has all changes of `range` from revision `from` to its end.
    pub(super) fn covers(&self, range: &KeyRange, from: i64) -> bool {
        match &self.origin {
            // Revision 1 is the empty store.
            Origin::Log { .. } => self.from <= from.max(2),
            Origin::Index(ranges) => (ranges
                .binary_search_by_key(&bounds(range), |(range, _)| bounds(range)))
            .is_ok_and(|at| ranges[at].1 <= from),
        }
    }

    /// Whether it may have a change in `range`. The first call sorts its keys.
    pub(super) fn may_concern(&self, range: &KeyRange) -> bool {
        let keys = self.keys.get_or_init(|| {
            let mut keys = Vec::from_iter(self.changes.iter().map(|change| change.outline.key.clone()));
            keys.sort_unstable();
            keys
        });
        keys.get(keys.partition_point(|key| *key < range.start)).is_some_and(|key| range.contains(key))
            || self.large().iter().any(|change| change.may_concern(range))
    }

    /// The wanted changes from revision `next` on, which must be in the piece: those of at least one revision, and of whole ones up to
    /// `bytes`. A large change is a batch of its own. `wants` does not see the values.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if a value does not decompress.
    pub(super) fn batch(
        &self,
        engine: &Engine,
        next: i64,
        bytes: usize,
        wants: impl Fn(&KeyChange) -> bool,
    ) -> Result<Batch> {
        let mut batch = Batch { after: next - 1, last: self.last, ..Batch::default() };
        match self.large().iter().find(|change| change.revision >= next) {
            Some(large) if large.revision == next => {
                return Ok(Batch { last: next, large: Some(large.clone()), ..batch });
            }
            Some(large) => batch.last = large.revision - 1,
            None => {}
        }
        let after = |revision| self.changes.partition_point(|change| change.outline.revision <= revision);
        let mut size = 0;
        for change in
            self.changes[after(next - 1)..after(batch.last)].iter().filter(|change| wants(&change.outline))
        {
            let revision = change.outline.revision;
            size += change.size();
            if size > bytes && batch.changes.last().is_some_and(|last| last.revision < revision) {
                batch.last = revision - 1;
                break;
            }
            batch.changes.push(change.decompress(engine)?);
        }
        Ok(batch)
    }

    /// The wanted changes from revision `from` to the end, as batches of about `bytes`.
    ///
    /// # Errors
    /// As [`Piece::batch`].
    pub(super) fn batches(
        &self,
        engine: &Engine,
        from: i64,
        bytes: usize,
        wants: impl Fn(&KeyChange) -> bool,
    ) -> Result<Vec<Arc<Batch>>> {
        let (mut batches, mut next) = (Vec::new(), from.max(self.from));
        while next <= self.last {
            let batch = self.batch(engine, next, bytes, &wants)?;
            next = batch.last + 1;
            batches.push(Arc::new(batch));
        }
        Ok(batches)
    }

    fn large(&self) -> &[LargeChange] {
        if let Origin::Log { large, .. } = &self.origin { large } else { &[] }
    }
}

/// The sort key of a range.
pub(super) fn bounds(range: &KeyRange) -> (&Bytes, &Option<Bytes>) {
    (&range.start, &range.end)
}

/// The pieces used last. Streams take a piece bit by bit, and after a failure many of them stand at the same place.
#[derive(Default)]
pub(super) struct PieceCache {
    /// With their bytes; the one used last is the last.
    pieces: VecDeque<(usize, Arc<Piece>)>,
}

impl PieceCache {
    /// The piece that has revision `from` of `ranges` and reaches furthest. A partial one must also have `upto`, which is at least `from`.
    pub(super) fn find(&mut self, ranges: &[KeyRange], from: i64, upto: i64) -> Option<Arc<Piece>> {
        let has = |piece: &Piece| {
            let needed = if piece.is_partial { upto } else { from };
            piece.last().is_some_and(|last| needed <= last)
                && ranges.iter().all(|range| piece.covers(range, from))
        };
        let usable = self.pieces.iter().enumerate().filter(|(_, (_, piece))| has(piece));
        let (at, _) = usable.max_by_key(|(_, (_, piece))| piece.last)?;
        let found = self.pieces.remove(at)?;
        self.pieces.push_back(found);
        self.pieces.back().map(|(_, piece)| Arc::clone(piece))
    }

    pub(super) fn keep(&mut self, piece: &Arc<Piece>) {
        let bytes: usize = piece.changes.iter().map(StoredChange::size).sum();
        if bytes < CACHED_BYTES_MIN && matches!(piece.origin, Origin::Index(_)) {
            return;
        }
        self.pieces.push_back((bytes.max(CACHED_BYTES_MIN), Arc::clone(piece)));
        let mut all: usize = self.pieces.iter().map(|(bytes, _)| bytes).sum();
        while all > CACHE_BYTES_MAX
            && let Some((bytes, _)) = self.pieces.pop_front()
        {
            all -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;

    use super::*;
    use crate::state::PutChange;

    #[test]
    fn only_wanted_values_are_decompressed_and_each_once() {
        let engine =
            Engine::open(Arc::new(MemoryDisk::new()), engine::Options::default()).expect("open").engine;
        let change = |(revision, key): (i64, &'static str)| {
            let put = Some(PutChange { create: revision, version: 1, lease: 0, value: Bytes::new() });
            StoredChange {
                outline: KeyChange { revision, sub: 0, key: key.into(), put, previous: None },
                compressed: Some(StoredValue::plain(key.into())),
                decompressed: OnceLock::new(),
            }
        };
        let changes = [(2, "a"), (3, "b"), (4, "a"), (5, "a")].map(change).into();
        let piece = Piece::new((2, 6), false, changes, Origin::Index(Vec::new()));
        let read = || piece.batch(&engine, 3, 1, |change| change.key == "a").expect("a batch");
        let value = |batch: &Batch| batch.changes[0].put.clone().expect("a put").value;
        let (first, second) = (read(), read());
        assert_eq!((first.last, first.changes.len(), value(&first)), (4, 1, "a".into()));
        assert_eq!(value(&first).as_ptr(), value(&second).as_ptr());
        let is_decompressed = piece.changes.iter().map(|change| change.decompressed.get().is_some());
        assert_eq!(Vec::from_iter(is_decompressed), [false, false, true, false]);
    }
}
