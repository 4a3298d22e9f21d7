//! Reads all versions of the user keys up to a revision, oldest first, for hashing or copying the history.
//! The lease index is excluded: revisions are not unique there, since one change can both detach and attach a
//! key.
//!
//! The index is in key order, so it is scanned once and sorted by revision: in memory if it fits, and
//! otherwise in a file ([`crate::bulk::Sorter`]). The work is done in bounded steps, so that it does not block other
//! tasks.
//!
//! Transfers of keys between stores (see `engine::transfer`) are not changes, and are omitted. But once
//! compaction has passed a transfer, the source store has dropped the key, so the target store returns the
//! transferred version at its original revision. Each change therefore appears in exactly one store's
//! history.
//!
//! INVARIANT: all versions come from one set of tables and memtables and one compaction revision, whatever
//! merges do meanwhile.

use std::sync::Arc;

use bytes::Bytes;

use super::prefetch::Prefetch;
use super::record::{decode, encode, sort_key};
use super::rule::Rule;
use super::view::View;
use crate::bulk::{Scratch, Sorted, Sorter, ValueFiles};
use crate::error::Result;
use crate::table::versions::{MergedVersions, Versions};
use crate::table::{KeyMeta, KeyRange, Version};
use crate::types::{Pointer, Space};

/// One version of a key, as returned by a read of the whole history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastVersion {
    /// The version's key, revisions and value.
    pub meta: KeyMeta,
    /// Whether it is the key's newest version in this store's history, as of the history's last revision.
    pub newest: bool,
}

/// The result of one step of reading the history.
#[derive(Debug)]
pub enum PageStep {
    /// The versions are still being sorted.
    Sorting,
    /// The next versions, oldest first.
    Page(Vec<PastVersion>),
    /// All versions have been returned.
    End,
}

/// An incremental read of the history of the user keys, oldest first.
#[derive(Debug)]
pub struct HistoryPages {
    compacted: i64,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Sorting(Box<Walk>),
    Sorted(Sorted, Box<Prefetch>),
}

/// The index scan that feeds versions to the sorter.
#[derive(Debug)]
struct Walk {
    versions: MergedVersions,
    rule: Rule,
    key: Vec<u8>,
    /// Whether a newer version of the current key has already survived compaction.
    newer_seen: bool,
    sorter: Sorter,
    prefetch: Prefetch,
}

impl HistoryPages {
    /// Starts a read of the versions of user keys up to main revision `to` that survive a compaction at
    /// `compacted`.
    pub(crate) fn new(view: &View, compacted: i64, to: i64, scratch: Scratch) -> Result<Self> {
        let walk = Walk {
            versions: everything(view, to)?,
            rule: Rule::new(compacted),
            key: Vec::new(),
            newer_seen: false,
            sorter: Sorter::new(scratch),
            prefetch: Prefetch::default(),
        };
        Ok(HistoryPages { compacted, stage: Stage::Sorting(Box::new(walk)) })
    }

    /// The compaction revision of the read: versions that it makes obsolete are omitted.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Whether sorting is complete, so that steps return versions.
    #[must_use]
    pub fn is_sorted(&self) -> bool {
        matches!(self.stage, Stage::Sorted(..))
    }

    /// Rewinds to the first version, without sorting again.
    ///
    /// # Errors
    /// As [`HistoryPages::step`].
    pub fn restart(&mut self) -> Result<()> {
        if let Stage::Sorted(sorted, prefetch) = &mut self.stage {
            prefetch.restart();
            sorted.restart()?;
        }
        Ok(())
    }

    /// Implements [`crate::Engine::prepare_values`].
    pub(crate) fn prepare_values(&mut self, files: &dyn ValueFiles) -> bool {
        match &mut self.stage {
            Stage::Sorting(_) => true,
            Stage::Sorted(sorted, prefetch) => prefetch.step(files, sorted),
        }
    }

    /// The stored bytes of a value that [`HistoryPages::prepare_values`] has loaded.
    pub(crate) fn loaded_value(&self, pointer: &Pointer) -> Option<Bytes> {
        if let Stage::Sorted(_, prefetch) = &self.stage { prefetch.get(pointer) } else { None }
    }

    /// Sorts or returns about `versions` more versions. Blocks on disk I/O. Must not be called again after an
    /// error.
    ///
    /// # Errors
    /// [`crate::Error::Corrupt`] and [`crate::Error::Io`] from a table or the sort file;
    /// [`crate::Error::Full`] if there is no space for the sort file.
    pub fn step(&mut self, versions: usize) -> Result<PageStep> {
        match &mut self.stage {
            Stage::Sorting(walk) => {
                if walk.step(versions)? {
                    self.stage =
                        Stage::Sorted(walk.sorter.finish()?, std::mem::take(&mut walk.prefetch).into());
                }
                Ok(PageStep::Sorting)
            }
            Stage::Sorted(sorted, prefetch) => {
                let (mut page, loaded_until) = (Vec::new(), prefetch.loaded_until());
                while page.len() < versions
                    && let Some((position, record)) = sorted.pop()?
                {
                    assert!(sorted.peek() != Some(position), "two versions at {position:?}");
                    page.push(decode(position, &record).map_err(|reason| sorted.scratch().corrupt(reason))?);
                    if sorted.peek() == loaded_until {
                        break;
                    }
                }
                prefetch.advance(page.len());
                Ok(if page.is_empty() { PageStep::End } else { PageStep::Page(page) })
            }
        }
    }
}

/// Starts a scan of all versions of user keys up to main revision `to`, in key order.
pub(crate) fn everything(view: &View, to: i64) -> Result<MergedVersions> {
    let (window, all) = ((i64::MIN, to), KeyRange::all);
    let memtables = view.memtables();
    let mut sources: Vec<_> = memtables
        .map(|memtable| Versions::of_memtable(Arc::clone(memtable), Space::Kv, all(), window))
        .collect();
    for row in view.tables.meeting(Space::Kv, &all()) {
        // Bypass the block cache: a full scan would evict the blocks that reads need.
        sources.push(Versions::of_tables(row, Space::Kv, all(), window, false)?);
    }
    Ok(MergedVersions::new(sources))
}

impl Walk {
    /// Feeds up to `versions` versions to the sorter. Returns `true` at the end of the index.
    fn step(&mut self, versions: usize) -> Result<bool> {
        for _ in 0..versions {
            let Some((key, version)) = self.versions.peek() else {
                self.end_key()?;
                return Ok(true);
            };
            let version = version.clone();
            if self.key != key {
                let next = key.to_vec();
                self.end_key()?;
                self.key = next;
            }
            if let Some(kept) = self.rule.push(version).filter(|kept| !kept.is_transfer()) {
                let newest = !std::mem::replace(&mut self.newer_seen, true);
                self.push(&kept, newest)?;
            }
            self.versions.advance()?;
        }
        Ok(false)
    }

    fn push(&mut self, version: &Version, newest: bool) -> Result<()> {
        self.prefetch.note(version);
        self.sorter.push(sort_key(version.modified()), |out| encode(&self.key, version, newest, out))
    }

    fn end_key(&mut self) -> Result<()> {
        let is_release = |kept: &Version| kept.is_transfer() && kept.is_tombstone();
        if let Some(kept) = self.rule.end_key(true).filter(|kept| !is_release(kept)) {
            self.push(&kept, !self.newer_seen)?;
        }
        self.newer_seen = false;
        Ok(())
    }
}
