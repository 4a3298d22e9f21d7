//! The engine's reads of many values that may miss the page cache: for lists, for copies to a peer, and for
//! the whole history. `bulk` has the mechanisms. The caller chooses the threads that read, and holds a
//! [`crate::Pin`] so that the files are not removed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::Engine;
use crate::bulk::{self, Extent, FILE_END, Scratch, ValueFiles};
use crate::cached::Preloaded;
use crate::compression::StoredValue;
use crate::error::Result;
use crate::mvcc::{HistoryPages, PastVersion};
use crate::types::{Pointer, Value};

impl Engine {
    /// An empty set of preloaded reads. Like a [`crate::Pin`], it keeps files from being removed.
    #[must_use]
    pub fn preloaded(&self) -> Preloaded {
        Preloaded::new(self.pin())
    }

    /// Plans the disk reads for `values`, which are some of the `total` values that one reader wants.
    #[must_use]
    pub fn plan_extents(&self, values: Vec<(usize, Pointer)>, total: u64) -> Vec<Extent> {
        Extent::plan_part(values, total, self.db_size_bytes())
    }

    /// Reads and verifies the values of an extent, and returns each with the caller's index for it. They are
    /// copied, so that the gaps between them are not kept in memory.
    ///
    /// # Errors
    /// As [`Engine::value`].
    pub fn read_extent(&self, extent: &Extent) -> Result<Vec<(usize, StoredValue)>> {
        let (mut buffer, mut dictionary) = (Vec::new(), None);
        let value = |(number, pointer, stored): (usize, &Pointer, Option<&[u8]>)| {
            let stored = match stored {
                Some(stored) => Bytes::copy_from_slice(stored),
                // The value's own read finds it in the log's tail, passes a bad sector in a gap, or reports
                // the corruption.
                None => self.values.stored(&Value::Pointer(*pointer))?,
            };
            let value = match pointer.compression {
                None => StoredValue::plain(stored),
                Some(compression) => self.values.dictionaries.stored(stored, compression, &mut dictionary)?,
            };
            Ok((number, value))
        };
        self.noted(extent.read(&self.values, &mut buffer).map(value).collect())
    }

    /// Whether so many of these values miss the page cache that they should be read in file order. It tests
    /// a sample, and does not wait for the disk.
    #[must_use]
    pub fn are_cold(&self, pointers: &[Pointer]) -> bool {
        bulk::is_cold(&self.values, pointers)
    }

    /// The bytes at each of `pointers`, read in file order; `None` where there are none. If they `are_cold`,
    /// reads span wide gaps. The pointers may be outdated and the bytes corrupt, so the caller must verify
    /// them. Reports no corruption.
    #[must_use]
    pub fn bytes_at(&self, pointers: &[Pointer], are_cold: bool) -> Vec<Option<Bytes>> {
        bytes_at(&self.values, pointers, are_cold)
    }

    /// The temporary files of one job, in this store's directory. The job leaves half of the free space to
    /// the store.
    #[must_use]
    pub fn scratch(&self) -> Scratch {
        let (number, log) = (self.counters.sorts.fetch_add(1, Ordering::Relaxed), &self.options.log);
        Scratch {
            disk: Arc::clone(&self.disk),
            name: format!("{number:08}{FILE_END}"),
            memory_bytes: self.options.sort_bytes,
            free_bytes_min: 2 * log.reserve_bytes,
            margin_bytes: self.margin_bytes(),
            is_exclusive: false,
            readers: Arc::clone(&self.counters.staging_readers),
        }
    }

    /// Does a bounded part of the disk reads for the next values of `pages`. Returns whether
    /// [`Engine::history_values`] can supply those without scattered reads. Call it until then before each
    /// step of `pages` whose values are needed.
    pub fn prepare_values(&self, pages: &mut HistoryPages) -> bool {
        pages.prepare_values(&self.values)
    }

    /// The values of `versions`, which are the latest that `pages` has returned. A deletion has an empty value.
    ///
    /// # Errors
    /// As [`Engine::value`].
    pub fn history_values(&self, pages: &HistoryPages, versions: &[PastVersion]) -> Result<Vec<StoredValue>> {
        let values = || versions.iter().map(|past| past.meta.value.as_ref());
        let loaded: Vec<_> = values()
            .map(|value| match value? {
                Value::Pointer(pointer) => pages.loaded_value(pointer),
                Value::Inline(_) => None,
            })
            .collect();
        let others = values().zip(&loaded).filter_map(|(value, loaded)| value.filter(|_| loaded.is_none()));
        let (mut others, mut dictionary) = (self.stored_values(others)?.into_iter(), None);
        let stored = |(value, loaded): (Option<&Value>, Option<Bytes>)| match (value, loaded) {
            (None, _) => Ok(StoredValue::default()),
            (Some(_), None) => Ok(others.next().expect("one for each value that was not loaded")),
            (Some(value), Some(bytes)) => match value.compression() {
                None => Ok(StoredValue::plain(bytes)),
                Some(compression) => self.values.dictionaries.stored(bytes, compression, &mut dictionary),
            },
        };
        self.noted(values().zip(loaded).map(stored).collect())
    }
}

/// Implements [`Engine::bytes_at`].
pub(super) fn bytes_at(files: &dyn ValueFiles, pointers: &[Pointer], are_cold: bool) -> Vec<Option<Bytes>> {
    let (numbered, mut found) = (pointers.iter().copied().enumerate().collect(), vec![None; pointers.len()]);
    let mut buffer = Vec::new();
    for extent in if are_cold { Extent::plan(numbered) } else { Extent::plan_cached(numbered) } {
        for (at, pointer, stored) in extent.read(files, &mut buffer) {
            found[at] = stored.map(Bytes::copy_from_slice).or_else(|| bulk::unverified(files, pointer));
        }
    }
    found
}
