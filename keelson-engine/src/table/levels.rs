//! Defines the levels of the LSM tree, and the tables in each.
//!
//! A flush adds a table to level 0, where tables may overlap. A merge moves tables down into the next level
//! that is in use. Each level below 0 is a ROW of non-overlapping tables, so at most one of them has a given
//! key, and a lookup reads at most [`LEVELS`] - 1 tables outside level 0.
//!
//! INVARIANTS
//! * Tables are ordered from newest to oldest: those of level 0, then level 1, level 2 and so on. Every
//!   version of a key in one has a higher revision than all its versions in the next.
//! * Within a level below 0, the tables are sorted and share no key, in any key space.

use std::sync::Arc;

use bytes::Bytes;

use super::KeyRange;
use super::filter::hash;
use super::footer::Footer;
use super::reader::Table;
use crate::types::Space;

/// Number of LSM levels. The bottom level fills first.
pub(crate) const LEVELS: usize = 8;
/// The lowest level.
pub(crate) const BOTTOM: u8 = LEVELS as u8 - 1;

/// An immutable set of tables, arranged by level.
#[derive(Debug, Clone, Default)]
pub(crate) struct Levels {
    levels: [Vec<Arc<Table>>; LEVELS],
}

impl Levels {
    /// Arranges `tables` by level. They must be in manifest order, which lists level 0 from newest to oldest.
    ///
    /// # Errors
    /// Returns a table that overlaps another table of the same level, below level 0.
    pub(crate) fn new(tables: impl IntoIterator<Item = Arc<Table>>) -> Result<Self, Arc<Table>> {
        let mut levels: [Vec<Arc<Table>>; LEVELS] = Default::default();
        for table in tables {
            levels[usize::from(table.record().level.min(BOTTOM))].push(table);
        }
        for row in &mut levels[1..] {
            row.sort_by(|a, b| a.footer().first.cmp(&b.footer().first));
            if let Some(pair) = row.windows(2).find(|pair| pair[0].footer().last >= pair[1].footer().first) {
                return Err(Arc::clone(&pair[1]));
            }
        }
        Ok(Levels { levels })
    }

    /// All tables, ordered so that a key's newer versions come first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Table>> + Clone {
        self.levels.iter().flatten()
    }

    /// The tables of a level.
    pub(crate) fn level(&self, level: u8) -> &[Arc<Table>] {
        &self.levels[usize::from(level)]
    }

    /// How many tables there are.
    pub(crate) fn len(&self) -> usize {
        self.levels.iter().map(Vec::len).sum()
    }

    /// Bytes of the values that the tables point to.
    pub(crate) fn pointed_to(&self) -> u64 {
        self.iter().flat_map(|table| table.footer().files.values()).sum()
    }

    /// The tables that may hold the key, newest first.
    pub(crate) fn of_key<'a>(&'a self, space: Space, key: &'a [u8]) -> impl Iterator<Item = &'a Arc<Table>> {
        let (newest, rows) = self.levels.split_first().expect("there are levels");
        let covers = move |table: &&Arc<Table>| covers(table, space, key);
        newest.iter().filter(covers).chain(rows.iter().filter_map(move |row| {
            let at = row.partition_point(|table| before(&table.footer().last, space, key));
            row.get(at).filter(covers)
        }))
    }

    /// For each of the sorted `keys`, whether the filter of any table admits it. For many keys this is faster
    /// than one lookup after the other, because the cache misses overlap.
    pub(crate) fn may_contain(&self, keys: &[(Space, &Bytes)]) -> Vec<bool> {
        let hashes: Vec<u64> = keys.iter().map(|(space, key)| hash(*space, key)).collect();
        let mut admitted = vec![false; keys.len()];
        for table in self.iter() {
            let Footer { first, last, .. } = table.footer();
            let from = keys.partition_point(|key| *key < (first.0, &first.1));
            for at in from..keys.partition_point(|key| *key <= (last.0, &last.1)) {
                admitted[at] |= table.filter().may_contain(hashes[at]);
            }
        }
        admitted
    }

    /// The tables that may hold keys of the range, as sorted, non-overlapping sequences, newest first.
    pub(crate) fn meeting(&self, space: Space, range: &KeyRange) -> Vec<&[Arc<Table>]> {
        let (newest, rows) = self.levels.split_first().expect("there are levels");
        let meets = |table: &Arc<Table>| {
            let footer = table.footer();
            !before(&footer.last, space, &range.start) && !is_past(range, space, &footer.first)
        };
        let mut found: Vec<&[Arc<Table>]> =
            newest.iter().filter(|table| meets(table)).map(std::slice::from_ref).collect();
        for row in rows {
            let from = row.partition_point(|table| before(&table.footer().last, space, &range.start));
            let to = row.partition_point(|table| !is_past(range, space, &table.footer().first));
            if from < to {
                found.push(&row[from..to]);
            }
        }
        found
    }
}

/// Whether a table's last key sorts before `key`.
fn before(last: &(Space, Bytes), space: Space, key: &[u8]) -> bool {
    (last.0, &last.1[..]) < (space, key)
}

/// Whether a table's first key is past the end of the range.
fn is_past(range: &KeyRange, space: Space, first: &(Space, Bytes)) -> bool {
    first.0 > space || first.0 == space && range.is_past(&first.1)
}

/// Whether the key is between the table's first and last one.
pub(crate) fn covers(table: &Table, space: Space, key: &[u8]) -> bool {
    let footer = table.footer();
    (footer.first.0, &footer.first.1[..]) <= (space, key) && !before(&footer.last, space, key)
}
