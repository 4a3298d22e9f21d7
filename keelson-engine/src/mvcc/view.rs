//! The sources of one moment, and the reads over them.
//!
//! A view is immutable but for the writes that its active memtable goes on to get; those have higher
//! revisions than any that a reader of the view asks for. So a read needs no lock across its steps, and
//! whatever is flushed, merged or removed meanwhile stays readable through the view. Transfers are the exception: a read at the latest
//! revision may see a part of one that happens meanwhile.

use std::sync::Arc;

use bytes::BytesMut;

use super::live::LiveKeys;
use super::rule::Rule;
use crate::error::Result;
use crate::table::key::owned;
use crate::table::levels::Levels;
use crate::table::memtable::Memtable;
use crate::table::merged::MergedVisible;
use crate::table::versions::{MergedVersions, Versions};
use crate::table::visible::{Question, Visible};
use crate::table::{Direction, Found, KeyMeta, KeyRange, Version};
use crate::types::Space;

/// Maximum bytes of a scan's keys that share one allocation. A caller that keeps one of them keeps all.
const KEY_BLOCK_BYTES: usize = 2048;

/// The memtables and tables that a read searches, from newest to oldest.
#[derive(Debug, Clone)]
pub(crate) struct View {
    /// The mutable memtable, which receives new writes.
    pub(crate) active: Arc<Memtable>,
    /// Immutable memtables that await their flush, newest first.
    pub(crate) waiting: Vec<Arc<Memtable>>,
    pub(crate) tables: Levels,
}

impl View {
    /// The memtables, newest first.
    pub(crate) fn memtables(&self) -> impl Iterator<Item = &Arc<Memtable>> {
        std::iter::once(&self.active).chain(&self.waiting)
    }

    /// Approximate memory of the memtables, bytes.
    pub(crate) fn memtable_bytes(&self) -> u64 {
        self.memtables().map(|memtable| memtable.bytes()).sum()
    }

    /// Bytes of the tables' files.
    pub(crate) fn table_bytes(&self) -> u64 {
        self.tables.iter().map(|table| table.record().len).sum()
    }

    /// The key as of revision `main`; `None` if it did not exist then.
    pub(crate) fn get(&self, space: Space, key: &[u8], main: i64) -> Result<Option<KeyMeta>> {
        Ok(self.newest(space, key, main)?.filter(|meta| meta.value.is_some()))
    }

    /// The newest version of the key at or below revision `main`. It may be a tombstone, unless compaction has dropped that.
    pub(crate) fn newest(&self, space: Space, key: &[u8], main: i64) -> Result<Option<KeyMeta>> {
        Ok(self.newest_version(space, key, main)?.map(|version| meta(key, version)))
    }

    /// Whether `range` has a put or deletion with a revision in the inclusive `window`. May miss some if the store was compacted above the
    /// window's start.
    pub(crate) fn has_changed(&self, space: Space, range: &KeyRange, window: (i64, i64)) -> Result<bool> {
        if self.memtables().any(|memtable| memtable.has_changed(space, range, window)) {
            return Ok(true);
        }
        let tables = self.tables.meeting(space, range).into_iter().flatten();
        for table in tables.filter(|table| table.footer().revisions.meet(window)) {
            let mut versions =
                Versions::of_tables(std::slice::from_ref(table), space, range.clone(), window, true)?;
            while let Some((_, version)) = versions.peek() {
                if !version.is_transfer() {
                    return Ok(true);
                }
                versions.advance()?;
            }
        }
        Ok(false)
    }

    /// How many keys of `range` exist as of revision `main`.
    pub(crate) fn count(&self, space: Space, range: &KeyRange, main: i64) -> Result<i64> {
        let mut sum = 0;
        for memtable in self.memtables() {
            sum += memtable.weight(space, range, main);
        }
        for table in self.tables.meeting(space, range).into_iter().flatten() {
            sum += table.weight(space, range, main)?;
        }
        Ok(sum)
    }

    /// Appends to `out` the first `limit` keys of a [`LiveKeys`] scan.
    pub(crate) fn scan(
        &self,
        question: Question,
        limit: usize,
        trusts_counts: bool,
        out: &mut Vec<KeyMeta>,
    ) -> Result<()> {
        if limit == 0 || question.range.is_empty() {
            return Ok(());
        }
        let mut keys = LiveKeys::new(self, question, limit, trusts_counts)?;
        let mut block = BytesMut::new();
        for left in (1..=limit).rev() {
            let Some(version) = keys.next(self)? else { break };
            let key = keys.key();
            if block.capacity() < key.len() {
                let bytes = key.len().saturating_mul(left).min(KEY_BLOCK_BYTES);
                block = BytesMut::with_capacity(bytes.max(key.len()));
            }
            block.extend_from_slice(key);
            out.push(Found { key: block.split().freeze(), version }.into_meta());
        }
        Ok(())
    }

    /// The first `limit` user keys in `range` as of revision `main`, ignoring that revision's key transfers between stores.
    pub(crate) fn keys_before_transfers(
        &self,
        range: &KeyRange,
        main: i64,
        limit: usize,
    ) -> Result<Vec<KeyMeta>> {
        let (space, direction, mut found) = (Space::Kv, Direction::Forward, Vec::new());
        let mut merged = self
            .visible(Question { space, range: range.clone(), main, direction, fills_cache: true }, limit)?;
        while found.len() < limit
            && let Some(mut next) = merged.next()?
        {
            if next.is_after(main) {
                let Some(version) = self.find(merged.key(), main, |version| !version.is_after(main))? else {
                    continue;
                };
                next = version;
            }
            if !next.is_tombstone() {
                found.push(meta(merged.key(), next));
            }
        }
        Ok(found)
    }

    /// The newest version of a user key at or below revision `main` that satisfies `is_wanted`. Scans past those that do not.
    pub(crate) fn find(
        &self,
        key: &[u8],
        main: i64,
        is_wanted: impl Fn(&Version) -> bool,
    ) -> Result<Option<Version>> {
        // Usually it is the newest version, which a point lookup finds using the filters.
        match self.newest_version(Space::Kv, key, main)? {
            Some(version) if !is_wanted(&version) => {}
            newest => return Ok(newest),
        }
        let mut versions = self.versions(Space::Kv, &KeyRange::single(key), (i64::MIN, main))?;
        while versions.peek().is_some_and(|(_, version)| !is_wanted(version)) {
            versions.advance()?;
        }
        Ok(versions.peek().map(|(_, version)| crate::table::reader::detached(version)))
    }

    /// The versions in `range` with a main revision in `from..=to`, sorted by revision. Omits transfers, and versions that a compaction at
    /// `compacted` makes obsolete, even if no merge has removed them yet.
    pub(crate) fn history(
        &self,
        space: Space,
        range: &KeyRange,
        (from, to): (i64, i64),
        compacted: i64,
    ) -> Result<Vec<KeyMeta>> {
        // Whether a version at or below the compaction revision stays is decided by those between them.
        let window = if from > compacted { (from, to) } else { (i64::MIN, to.max(compacted)) };
        let mut merged = self.versions(space, range, window)?;
        let mut rule = Rule::new(compacted);
        let mut key = bytes::Bytes::new();
        let mut out = Vec::new();
        let mut keep = |key: &bytes::Bytes, version: Option<Version>| {
            if let Some(version) =
                version.filter(|version| !version.is_transfer() && (from..=to).contains(&version.main))
            {
                let version = crate::table::reader::detached(&version);
                out.push(Found { key: key.clone(), version }.into_meta());
            }
        };
        while let Some((next, version)) = merged.peek() {
            if next != &key[..] {
                keep(&key, rule.end_key(true));
                key = bytes::Bytes::copy_from_slice(next);
            }
            keep(&key, rule.push(version.clone()));
            merged.advance()?;
        }
        keep(&key, rule.end_key(true));
        out.sort_by_key(|meta| meta.modified);
        Ok(out)
    }

    /// The newest version of the key at or below revision `main`, possibly a tombstone. Unlike [`View::newest`], the result omits the key.
    pub(crate) fn newest_version(&self, space: Space, key: &[u8], main: i64) -> Result<Option<Version>> {
        if let Some(version) = self.newest_in_memtables(space, key, main) {
            return Ok(Some(version));
        }
        self.newest_in_tables(space, key, main)
    }

    pub(crate) fn newest_in_memtables(&self, space: Space, key: &[u8], main: i64) -> Option<Version> {
        self.memtables().find_map(|memtable| memtable.version(space, key, main))
    }

    fn newest_in_tables(&self, space: Space, key: &[u8], main: i64) -> Result<Option<Version>> {
        self.tables.of_key(space, key).find_map(|table| table.get(space, key, main).transpose()).transpose()
    }

    /// Starts a merged scan of the memtables and tables. `expected_keys` is only a sizing hint, not a limit.
    pub(crate) fn visible(&self, question: Question, expected_keys: usize) -> Result<MergedVisible> {
        let mut rows = self.tables.meeting(question.space, &question.range);
        rows.retain(|row| row.iter().any(|table| table.footer().revisions.min <= question.main));
        let mut merged = MergedVisible::new(question, self.memtables().count() + rows.len());
        for memtable in self.memtables() {
            merged.add(Visible::of_memtable(Arc::clone(memtable), &merged.question, expected_keys))?;
        }
        for row in rows {
            merged.add(Visible::of_tables(row, &merged.question)?)?;
        }
        Ok(merged)
    }

    pub(crate) fn versions(
        &self,
        space: Space,
        range: &KeyRange,
        window: (i64, i64),
    ) -> Result<MergedVersions> {
        let mut sources: Vec<_> = self
            .memtables()
            .map(|memtable| Versions::of_memtable(Arc::clone(memtable), space, range.clone(), window))
            .collect();
        for row in self.tables.meeting(space, range) {
            if row.iter().any(|table| table.footer().revisions.meet(window)) {
                sources.push(Versions::of_tables(row, space, range.clone(), window, true)?);
            }
        }
        Ok(MergedVersions::new(sources))
    }
}

#[inline]
fn meta(key: &[u8], version: Version) -> KeyMeta {
    Found { key: owned(key), version }.into_meta()
}

#[cfg(test)]
mod tests;
