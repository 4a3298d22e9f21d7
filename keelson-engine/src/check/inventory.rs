//! Lists the tables, runs, dictionaries and log segments of a closed store. It reads only the data that
//! startup reads, and writes nothing.

use std::sync::Arc;

use bytes::Bytes;

use super::Damage;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::file_names::is_data_file;
use crate::log::LogContent;
use crate::manifest::{self, DictionaryRecord, Manifest};
use crate::run::{Run, RunRecord, Runs};
use crate::table::Applied;
use crate::table::reader::{Table, new_cache};
use crate::table::writer::file_name;
use crate::types::FileId;

/// A summary of one table.
#[derive(Debug, Clone, Default)]
pub struct TableContent {
    /// The table's file number.
    pub uid: u64,
    /// Name of the table's file.
    pub file: String,
    /// Length of the file, bytes.
    pub bytes: u64,
    /// LSM level: 0 for a flushed table; merges move data to higher numbers.
    pub level: u8,
    /// Number of keys that have versions in the table.
    pub keys: u64,
    /// Number of versions in the table.
    pub versions: u64,
    /// Sum of the versions' weights (+1 per creation, −1 per deletion): the table's contribution to the key
    /// count.
    pub weight: i64,
    /// Bytes of the versions' values, inline and in the log.
    pub value_bytes: u64,
    /// Lowest and highest main revision.
    pub revisions: (i64, i64),
    /// The compaction revision that was applied when the table was written.
    pub compacted: i64,
    /// First and last key, in either key space.
    pub keys_between: (Bytes, Bytes),
    /// The segments and runs that the table points to, each with the total size of the referenced values,
    /// bytes.
    pub files: Vec<(FileId, u64)>,
    /// The last applied log position whose writes are all in this table or older ones.
    pub applied: Applied,
}

/// A file of values that were moved out of the log.
#[derive(Debug, Clone, Default)]
pub struct RunContent {
    /// The run's file number.
    pub uid: u32,
    /// Name of the run's file.
    pub file: String,
    /// Length of the file, bytes.
    pub bytes: u64,
}

/// A compression dictionary.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct DictionaryContent {
    /// The dictionary's id.
    pub id: u32,
    /// File number of the run that stores the dictionary.
    pub run: u32,
    /// The key prefix that the dictionary was trained for; `None` if the dictionary cannot be read.
    pub prefix: Option<Bytes>,
    /// Whether the dictionary is retired: existing values still need it, but new ones do not use it.
    pub is_retired: bool,
}

/// A summary of a store's files and state.
#[derive(Debug, Clone, Default)]
pub struct Inventory {
    /// Name of the current manifest.
    pub manifest: String,
    /// The file number that the next table or run will get.
    pub next_table: u64,
    /// Compaction revision.
    pub compacted: i64,
    /// The last applied log position that was flushed. The tables hold all writes up to it, and no later
    /// ones.
    pub applied: Applied,
    /// The caller's state at position `applied`.
    pub state: Option<Bytes>,
    /// The tables, sorted by level from level 0 on. Within level 0, the newest table comes first.
    pub tables: Vec<TableContent>,
    /// The value runs, oldest first.
    pub runs: Vec<RunContent>,
    /// The log's segments and groups.
    pub log: LogContent,
    /// Files left by an interrupted flush, merge or manifest switch. Startup removes them.
    pub others: Vec<String>,
    /// Corruption that kept a file from being inspected.
    pub damages: Vec<Damage>,
}

/// Lists a store's contents from the data that startup reads. Writes nothing.
///
/// # Errors
/// [`Error::Refused`] if there is no store, or one of another format; [`Error::Corrupt`] if the manifest,
/// which lists all other files, is corrupt; [`Error::Io`].
pub fn inspect(disk: &Arc<dyn Disk>) -> Result<Inventory> {
    let names = disk.list().map_err(|source| Error::io("data directory", &source))?;
    let manifest = open_manifest(disk, &names)?;
    let state = manifest.state();
    let mut inventory = Inventory {
        manifest: manifest.name(),
        next_table: state.next_uid,
        compacted: state.compacted,
        applied: state.applied.clone(),
        state: state.state.clone(),
        ..Inventory::default()
    };
    for record in &state.tables {
        match Table::open(&**disk, *record, new_cache(0)) {
            Ok(table) => inventory.tables.push(table_content(&table)),
            Err(refused @ Error::Refused(_)) => return Err(refused),
            Err(error) => inventory.damages.push(error.into()),
        }
    }
    inventory.tables.sort_by_key(|table| table.level);
    for record in &state.runs {
        let file = crate::run::file_name(record.uid);
        inventory.runs.push(RunContent { uid: record.uid, file, bytes: record.len });
        if let Err(error) = Run::open(&**disk, *record) {
            inventory.damages.push(error.into());
        }
    }
    inventory.runs.sort_by_key(|run| run.uid);
    match crate::log::verify::content(&**disk, manifest.log_checkpoint()?.as_ref()) {
        Ok(log) => inventory.log = log,
        Err(error) => inventory.damages.push(error.into()),
    }
    let known = |name: &String| {
        *name == inventory.manifest
            || name == manifest::CURRENT
            || name == crate::log::LOG_END
            || state.tables.iter().any(|table| file_name(table.uid) == **name)
            || state.runs.iter().any(|run| crate::run::file_name(run.uid) == **name)
            || name.ends_with(".seg")
    };
    let orphan = |name: &&String| {
        !known(name) && (is_data_file(name) || manifest::is_file_name(name) || *name == manifest::CURRENT_NEW)
    };
    inventory.others = names.iter().filter(orphan).cloned().collect();
    Ok(inventory)
}

/// Lists a store's dictionaries, oldest first. Writes nothing.
///
/// # Errors
/// As [`inspect`].
pub fn dictionaries(disk: &Arc<dyn Disk>) -> Result<Vec<DictionaryContent>> {
    let names = disk.list().map_err(|source| Error::io("data directory", &source))?;
    let manifest = open_manifest(disk, &names)?;
    let (state, runs) = (manifest.state(), Runs::default());
    let is_dictionary = |run: &&RunRecord| state.dictionaries.iter().any(|record| record.run == run.uid);
    runs.add(state.runs.iter().filter(is_dictionary).filter_map(|run| Run::open(&**disk, *run).ok()));
    let content = |record: &DictionaryRecord| DictionaryContent {
        id: record.id,
        run: record.run,
        prefix: record.load(&runs).ok().map(|dictionary| dictionary.prefix().clone()),
        is_retired: record.is_retired,
    };
    let mut all: Vec<_> = state.dictionaries.iter().map(content).collect();
    all.sort_by_key(|dictionary| dictionary.id);
    Ok(all)
}

fn open_manifest(disk: &Arc<dyn Disk>, names: &[String]) -> Result<Manifest> {
    Manifest::open(Arc::clone(disk), names)?
        .ok_or_else(|| Error::refused("no store in this directory: CURRENT is missing".to_owned()))
}

fn table_content(table: &Table) -> TableContent {
    let footer = table.footer();
    TableContent {
        uid: footer.uid,
        file: file_name(footer.uid),
        bytes: table.record().len,
        level: table.record().level,
        keys: footer.keys,
        versions: footer.sums.versions,
        weight: footer.sums.weight,
        value_bytes: footer.sums.value_bytes,
        revisions: (footer.revisions.min, footer.revisions.max),
        compacted: footer.compacted,
        keys_between: (footer.first.1.clone(), footer.last.1.clone()),
        files: footer.files.iter().map(|(file, bytes)| (*file, *bytes)).collect(),
        applied: footer.applied.clone(),
    }
}
