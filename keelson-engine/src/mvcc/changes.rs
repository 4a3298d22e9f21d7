//! Lists the changes of a few keys within a window of revisions, for watches that start in the past.
//!
//! The index is sorted by key, so the cost depends on the range and not on the window. A search skips the tables, blocks and memtable
//! leaves that have no revision in the window. It is bounded in both its result and its work, and gives up beyond either bound.

use std::sync::Arc;

use super::view::View;
use crate::error::Result;
use crate::table::memtable::{CHUNK, Chunk, Memtable};
use crate::table::reader::{Table, detached};
use crate::table::walker::Walker;
use crate::table::{Found, KeyMeta, KeyRange, Version};
use crate::types::{Revision, Space};

/// The work of finding the start of a range, in versions.
const SEEK_VERSIONS: usize = 16;
/// A key that is returned costs one version more for each of this many bytes, which bounds the memory of the result.
const KEY_BYTES_PER_VERSION: usize = 64;

/// The bounds of [`crate::Engine::changes`].
#[derive(Debug, Clone, Copy)]
pub struct ChangeLimits {
    /// Maximum number of changes in one result.
    pub changes: usize,
    /// The number of versions that may still be examined. Each search reduces it.
    pub work: usize,
}

struct Search<'a> {
    /// The first and the last revision.
    window: (i64, i64),
    limits: &'a mut ChangeLimits,
    found: Vec<KeyMeta>,
}

impl View {
    /// The puts and deletions in `ranges` with a revision in the inclusive `window`, in no order. `None` beyond `limits`.
    pub(crate) fn changes(
        &self,
        ranges: &[KeyRange],
        window: (i64, i64),
        limits: &mut ChangeLimits,
    ) -> Result<Option<Vec<KeyMeta>>> {
        let mut search = Search { window, limits, found: Vec::new() };
        for range in ranges {
            search.spend(SEEK_VERSIONS);
            self.memtables().for_each(|memtable| search.memtable(memtable, range));
            let tables = self.tables.meeting(Space::Kv, range).into_iter().flatten();
            for table in tables.filter(|table| table.footer().revisions.meet(window)) {
                search.table(table, range)?;
            }
        }
        Ok(search.is_within_limits().then_some(search.found))
    }
}

impl Search<'_> {
    fn is_within_limits(&self) -> bool {
        self.limits.work > 0 && self.found.len() <= self.limits.changes
    }

    fn spend(&mut self, versions: usize) {
        self.limits.work = self.limits.work.saturating_sub(versions);
    }

    fn add(&mut self, key: &[u8], version: &Version) {
        if self.is_within_limits() && !version.is_transfer() {
            self.spend(key.len() / KEY_BYTES_PER_VERSION);
            self.found.push(Found { key: key.to_vec().into(), version: detached(version) }.into_meta());
        }
    }

    fn memtable(&mut self, memtable: &Memtable, range: &KeyRange) {
        let (mut chunk, mut resume) = (Chunk::default(), None);
        while self.is_within_limits() {
            resume = memtable.versions(Space::Kv, range, self.window, resume.as_ref(), &mut chunk);
            self.spend(if resume.is_some() { CHUNK } else { chunk.len() });
            while let Some((key, version)) = chunk.pop_front() {
                self.add(key, &version);
            }
            if resume.is_none() {
                break;
            }
        }
    }

    fn table(&mut self, table: &Arc<Table>, range: &KeyRange) -> Result<()> {
        let (mut walker, (from, to)) = (Walker::new(Arc::clone(table), Space::Kv), self.window);
        let mut has_interval =
            self.is_within_limits() && walker.seek(&range.start, Revision { main: to, sub: u32::MAX })?;
        while has_interval {
            let interval = walker.interval();
            self.spend(interval.len());
            for (key, version) in (interval.below(&range.start)..interval.len()).map(|at| interval.entry(at))
            {
                if range.is_past(key) {
                    return Ok(());
                }
                if (from..=to).contains(&version.main) {
                    self.add(key, version);
                }
            }
            has_interval = self.is_within_limits() && walker.next_in(self.window)?;
        }
        Ok(())
    }
}
