//! Scans the tables of a corrupt ([`Scavenged`]) store: returns every intact version, and reports the parts
//! of the index that are lost. It is used to salvage a store when no peer has an intact copy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;

use super::Scavenged;
use crate::compression::{Compression, Dictionary, DictionaryId, Registry};
use crate::error::{Error, Result};
use crate::file_names::number_of;
use crate::log::{LogCheckpoint, unless_corrupt};
use crate::manifest::Manifest;
use crate::table::block::Cursor;
use crate::table::reader::{Table, detached, new_cache};
use crate::table::writer::file_name;
use crate::table::{Applied, Found, KeyMeta, KeyRange};
use crate::types::{FileId, Revision, Space};

/// A part of the index that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexHole {
    /// The file name of the unreadable table. `None` stands for tables that may be missing unnoticed, because
    /// the manifest is lost.
    pub table: Option<String>,
    /// The key range that the unreadable part may have covered.
    pub keys: KeyRange,
    /// The revisions that the unreadable part may have held.
    pub revisions: RangeInclusive<i64>,
    /// The table's depth in the LSM tree; deeper tables are older. A version lost here cannot have superseded
    /// a version in a shallower table.
    pub depth: usize,
}

/// The result of [`Scavenged::scan_index`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ScavengedIndex {
    /// The newest flush in the tables. Without an intact manifest, it may be later than [`Scavenged::state`].
    pub applied: Applied,
    /// The unreadable parts of the index; empty if it is complete.
    pub holes: Vec<IndexHole>,
    /// The intact dictionaries.
    pub dictionaries: BTreeMap<DictionaryId, Arc<Dictionary>>,
}

/// A callback that receives a version, the revision at which it is indexed, and its table's depth. For any
/// key, deeper tables have older versions.
type Visitor<'a> = &'a mut dyn FnMut(KeyMeta, Revision, usize);

impl Scavenged {
    /// Passes every intact version of a user's key to `visit`, tombstones included, in no order.
    ///
    /// # Errors
    /// [`Error::Refused`] for another format; [`Error::Io`] for a failure other than corruption.
    pub fn scan_index(&self, visit: Visitor<'_>) -> Result<ScavengedIndex> {
        let (disk, state) = (&*self.disk, &self.state);
        let names = disk.list().map_err(|source| Error::io("data directory", &source))?;
        let mut index = ScavengedIndex { applied: state.applied.clone(), ..ScavengedIndex::default() };
        let is_listed = self.lists_tables(&names)?;
        let (mut lost, mut value_files) = (Vec::new(), BTreeSet::new());
        let mut scan = |uid, depth, opened: Result<Table>| {
            let Some(table) = unless_corrupt(opened)? else {
                lost.push((Some(file_name(uid)), depth + usize::from(is_listed)));
                return Ok(());
            };
            let footer = table.footer();
            let position = |it: &Applied| (it.revision, it.groups.values().sum::<u64>());
            if !is_listed && position(&footer.applied) > position(&index.applied) {
                index.applied = footer.applied.clone();
            }
            value_files.extend(footer.files.keys().copied());
            scan_table(&table, depth, visit, &mut index.holes)
        };
        if is_listed {
            for (at, record) in state.tables.iter().enumerate() {
                let depth =
                    if record.level == 0 { at } else { state.tables.len() + usize::from(record.level) };
                scan(record.uid, depth, Table::open(disk, *record, new_cache(0)))?;
            }
        } else {
            for uid in names.iter().filter_map(|name| number_of(name, ".tab")) {
                scan(uid, 0, Table::open_unlisted(disk, uid))?;
            }
            lost.push((None, 0));
        }
        for (table, depth) in lost {
            let revisions = 0..=index.applied.revision;
            index.holes.push(IndexHole { table, keys: KeyRange::all(), revisions, depth });
        }
        let mut encoded = Vec::new();
        // A dictionary is the only value of a run to which no table points.
        let runs = names.iter().filter_map(|name| i32::try_from(number_of(name, ".run")?).ok());
        for uid in
            runs.map(i32::cast_unsigned).filter(|uid| !is_listed && !value_files.contains(&FileId::run(*uid)))
        {
            encoded.push(unless_corrupt(crate::run::only_block(disk, uid))?.flatten());
        }
        let encoded = encoded.into_iter().chain(self.dictionaries()).flatten();
        index.dictionaries = encoded
            .filter_map(|bytes| Dictionary::decode(&bytes).ok())
            .map(|it| (it.id(), Arc::new(it)))
            .collect();
        Ok(index)
    }

    /// Whether the intact part of the manifest has the current list of tables.
    fn lists_tables(&self, names: &[String]) -> Result<bool> {
        let listed: BTreeSet<u64> = self.state.tables.iter().map(|it| it.uid).collect();
        let found: BTreeSet<u64> = names.iter().filter_map(|name| number_of(name, ".tab")).collect();
        if found.is_subset(&listed) {
            return Ok(true);
        }
        let manifest = unless_corrupt(Manifest::open(Arc::clone(&self.disk), names))?.flatten();
        // A manifest that was truncated between two edits opens, but lacks later merges and flushes.
        let Some(manifest) = manifest.filter(|_| listed.is_subset(&found)) else { return Ok(false) };
        let checkpoint = self.state.log.as_deref().and_then(LogCheckpoint::decode);
        let mismatch = crate::mixture::find(&*self.disk, names, &manifest, checkpoint.as_ref());
        Ok(matches!(unless_corrupt(mismatch)?, Some(None)))
    }
}

impl ScavengedIndex {
    /// Decompresses a value whose checksum was verified; `None` if its dictionary is lost.
    #[must_use]
    pub fn decompress(&self, stored: &[u8], compression: Compression) -> Option<Bytes> {
        let mut dictionary = self.dictionaries.get(&compression.dictionary()).cloned();
        Registry::default().decompress(stored, compression, &mut dictionary).ok()
    }
}

fn scan_table(table: &Table, depth: usize, visit: Visitor<'_>, holes: &mut Vec<IndexHole>) -> Result<()> {
    let blocks = &table.index().blocks;
    for at in table.index().of(Space::Kv) {
        let read = table.read_block(at).and_then(|block| {
            let mut cursor = Cursor::new(block);
            while let Some(version) = cursor.next().map_err(|reason| table.corrupt(at, reason))? {
                let found = Found { key: Bytes::copy_from_slice(cursor.key()), version: detached(&version) };
                visit(found.into_meta(), version.revision(), depth);
            }
            Ok(())
        });
        if unless_corrupt(read)?.is_none() {
            // The versions of one key may span blocks.
            let next = blocks.get(at + 1).map(|next| (next.space, next.first_key.clone()));
            let (space, last) = next.unwrap_or_else(|| table.footer().last.clone());
            let end = KeyRange::single(&last).end.filter(|_| space == Space::Kv);
            holes.push(IndexHole {
                table: Some(file_name(table.record().uid)),
                keys: KeyRange { start: blocks[at].first_key.clone(), end },
                revisions: blocks[at].revisions.min..=blocks[at].revisions.max,
                depth,
            });
        }
    }
    Ok(())
}
