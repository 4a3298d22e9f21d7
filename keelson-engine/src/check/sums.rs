//! Verifies the invariant that key counts rely on.
//!
//! A version has a weight: +1 if it creates its key, −1 if it deletes it, and otherwise 0. At every readable
//! revision, the weights of a key's versions up to that revision must sum to 1 if the key exists, and to 0 if
//! not.

use super::Damage;
use crate::error::Result;
use crate::table::KeyRange;
use crate::table::levels::Levels;
use crate::table::versions::{MergedVersions, Versions};
use crate::table::writer::file_name;
use crate::types::{Pointer, Revision, Space, Value};

/// The revision range that includes every revision.
const EVERYTHING: (i64, i64) = (i64::MIN, i64::MAX);

/// An incremental scan of all versions in a set of tables. It checks that the sum of each key's weights
/// matches the key's existence.
#[derive(Debug)]
pub(crate) struct SumsWalk {
    tables: Levels,
    /// The oldest revision that can be read.
    compacted: i64,
    space: Space,
    versions: MergedVersions,
    key: Vec<u8>,
    /// Versions of `key`, newest first: revision, weight, whether it is a put.
    of_key: Vec<(Revision, i64, bool)>,
    /// Bytes of keys and versions scanned.
    pub(crate) done: u64,
    /// Number of live user keys.
    pub(crate) keys: u64,
    /// Number of versions scanned, in both key spaces.
    pub(crate) versions_seen: u64,
}

impl SumsWalk {
    /// Starts a scan of `tables`, which must be all tables of a store.
    ///
    /// # Errors
    /// An error from reading the tables' first blocks.
    pub(crate) fn new(tables: Levels, compacted: i64) -> Result<Self> {
        SumsWalk::from(tables, compacted, (Space::Kv, Vec::new()))
    }

    /// Starts a scan of `tables` at the key `start`. They must be all tables of a store.
    ///
    /// # Errors
    /// As [`SumsWalk::new`].
    pub(crate) fn from(tables: Levels, compacted: i64, start: (Space, Vec<u8>)) -> Result<Self> {
        let versions = merged(&tables, start.0, start.1)?;
        Ok(SumsWalk {
            tables,
            compacted,
            space: start.0,
            versions,
            key: Vec::new(),
            of_key: Vec::new(),
            done: 0,
            keys: 0,
            versions_seen: 0,
        })
    }

    /// Scans about `budget` bytes, and finishes the current key. Returns `true` when the scan is complete.
    /// Reports wrong sums in `found`, and passes each value pointer to `pointers`.
    ///
    /// # Errors
    /// An error from reading the tables. The scan cannot continue after it.
    pub(crate) fn step(
        &mut self,
        budget: u64,
        found: &mut Vec<Damage>,
        mut pointers: impl FnMut(Pointer),
    ) -> Result<bool> {
        let end = self.done.saturating_add(budget.max(1));
        loop {
            let Some((key, version)) = self.versions.peek() else {
                self.end_key(found);
                if self.space == Space::Lease {
                    return Ok(true);
                }
                self.space = Space::Lease;
                self.key.clear();
                self.versions = merged(&self.tables, Space::Lease, Vec::new())?;
                continue;
            };
            let size = (key.len() + size_of_val(version)) as u64;
            let entry = (version.revision(), i64::from(version.weight), version.value.is_some());
            let pointer = match &version.value {
                Some(Value::Pointer(pointer)) => Some(*pointer),
                Some(Value::Inline(_)) | None => None,
            };
            if self.of_key.is_empty() || self.key != key {
                let key = key.to_vec();
                self.end_key(found);
                self.key = key;
                if self.done >= end {
                    return Ok(false);
                }
            }
            self.done += size;
            self.versions_seen += 1;
            self.of_key.push(entry);
            pointer.into_iter().for_each(&mut pointers);
            self.versions.advance()?;
        }
    }

    /// The key space and key at which the scan resumes. Valid only after a step that did not complete the
    /// scan.
    pub(crate) fn position(&self) -> (Space, Vec<u8>) {
        (self.space, self.key.clone())
    }

    fn end_key(&mut self, found: &mut Vec<Damage>) {
        if let Some((revision, sum)) = wrong_sum(&self.of_key, self.compacted) {
            found.push(Damage::new(
                // The faulty table is unknown. Report the oldest, which holds the most data.
                self.tables.iter().last().map(|table| file_name(table.record().uid)).unwrap_or_default(),
                0,
                format!(
                    "the weights of key {:?} sum to {sum} at revision {revision}",
                    String::from_utf8_lossy(&self.key)
                ),
            ));
        }
        if self.space == Space::Kv && self.of_key.first().is_some_and(|(_, _, is_put)| *is_put) {
            self.keys += 1;
        }
        self.of_key.clear();
    }
}

/// Finds a revision at or after `compacted` at which the sum of the weights disagrees with the key's
/// existence, and returns it with the sum. Also reports versions that are out of order or duplicated.
fn wrong_sum(newest_first: &[(Revision, i64, bool)], compacted: i64) -> Option<(i64, i64)> {
    let mut sum = 0i64;
    for (at, (revision, weight, is_put)) in newest_first.iter().enumerate().rev() {
        sum += weight;
        let newer = at.checked_sub(1).map(|at| newest_first[at].0);
        if newer.is_some_and(|newer| newer <= *revision) {
            return Some((revision.main, sum));
        }
        // No read sees a state between the changes of one revision, or before the compaction revision.
        let seen = newer.is_none_or(|newer| newer.main != revision.main && newer.main > compacted);
        if seen && sum != i64::from(*is_put) {
            return Some((revision.main, sum));
        }
    }
    None
}

fn merged(tables: &Levels, space: Space, start: Vec<u8>) -> Result<MergedVersions> {
    let range = KeyRange { start: start.into(), end: None };
    let rows = tables.meeting(space, &range).into_iter();
    let sources = rows.map(|row| Versions::of_tables(row, space, range.clone(), EVERYTHING, false));
    Ok(MergedVersions::new(sources.collect::<Result<_>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_those_of_existence_where_they_can_be_read() {
        let versions = |list: &[(i64, u32, i64, bool)]| -> Vec<_> {
            list.iter().map(|&(main, sub, weight, put)| (Revision { main, sub }, weight, put)).collect()
        };
        for (newest_first, compacted, want, why) in [
            (vec![(5, 0, 0, true), (3, 0, 1, true)], 0, None, "created and overwritten"),
            (vec![(5, 0, -1, false), (3, 0, 1, true)], 0, None, "created and deleted"),
            (vec![(5, 0, 1, true), (3, 0, 1, true)], 0, Some((5, 2)), "created twice"),
            (vec![(5, 0, 0, true)], 0, Some((5, 0)), "its creation is lost"),
            (
                vec![(5, 1, 1, true), (5, 0, -1, false), (3, 0, 1, true)],
                0,
                None,
                "deleted and created in one",
            ),
            (vec![(5, 0, 1, true), (3, 0, 0, true)], 5, None, "what is hidden is not looked at"),
            (vec![(5, 0, 1, true), (3, 0, 0, true)], 4, Some((3, 0)), "but what a read at 4 sees is"),
            (vec![(5, 0, 0, true), (5, 0, 1, true)], 0, Some((5, 1)), "one version twice"),
            (vec![(4, 0, 0, true), (5, 0, 1, true)], 0, Some((5, 1)), "not in order"),
            (vec![(4, 0, -1, false)], 9, Some((4, -1)), "a deletion of nothing"),
        ] {
            assert_eq!(wrong_sum(&versions(&newest_first), compacted), want, "{why}");
        }
    }
}
