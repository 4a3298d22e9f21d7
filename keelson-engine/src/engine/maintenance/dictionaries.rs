//! Persists compression dictionaries, trims them, and decides when one can be dropped. Each is stored as the
//! only value of a run (a value file), which the manifest lists. So checkpoints, checksum scans and the
//! cleanup of unlisted files need no special case for dictionaries.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::super::{Engine, Work};
use super::{Maintenance, commit};
use crate::compression::{Dictionary, DictionaryId, Usage};
use crate::error::Result;
use crate::manifest::{DictionaryRecord, Edit};
use crate::mvcc::pages::everything;
use crate::run::RunWriter;
use crate::table::levels::Levels;
use crate::table::versions::MergedVersions;
use crate::values::Pin;

/// Number of versions that one step of a [`Trimming`] scans.
const STEP_VERSIONS: usize = 1024;

/// A scan of all values that use a retired dictionary, after which the dictionary keeps only what they need.
#[derive(Debug)]
pub(super) struct Trimming {
    dictionary: Arc<Dictionary>,
    usage: Usage,
    versions: MergedVersions,
    _values: Pin,
}

impl Trimming {
    /// `None` if the dictionary or the index is unreadable.
    pub(super) fn start(engine: &Engine, dictionary: Arc<Dictionary>) -> Option<Self> {
        let (_values, usage) = (engine.pin(), Usage::of(&dictionary)?);
        let versions = engine.damages.noted(everything(&engine.view(), i64::MAX)).ok()?;
        Some(Trimming { dictionary, usage, versions, _values })
    }

    pub(super) fn id(&self) -> DictionaryId {
        self.dictionary.id()
    }

    /// Does a bounded part of the work, and returns whether that was the last. `None` if a value or the index is
    /// unreadable.
    pub(super) fn step(&mut self, engine: &Engine) -> Option<bool> {
        for _ in 0..STEP_VERSIONS {
            let Some((_, version)) = self.versions.peek() else {
                engine.values.dictionaries.replace(self.usage.trim(&self.dictionary));
                return Some(true);
            };
            if let Some(value) = &version.value
                && value.compression().is_some_and(|it| it.dictionary() == self.dictionary.id())
            {
                self.usage.add(&engine.stored_value(value).ok()?, value.len())?;
            }
            engine.damages.noted(self.versions.advance()).ok()?;
        }
        Some(false)
    }
}

/// Writes the next dictionary that lacks an intact file to a new run; `None` if all dictionaries are saved.
pub(super) fn save(engine: &Engine, maintenance: &mut Maintenance) -> Result<Option<Work>> {
    let Some(dictionary) = engine.values.dictionaries.next_unsaved() else { return Ok(None) };
    let (id, bytes) = (dictionary.id(), dictionary.encoded());
    let run = u32::try_from(maintenance.output(engine).take_uid()).expect("fewer than 4 Gi tables and runs");
    let mut writer = RunWriter::create(&*engine.disk, run)?;
    let written = match writer.add(bytes).and_then(|_| writer.finish()) {
        Ok(written) => written,
        Err(error) => {
            writer.abort(&*engine.disk);
            return Err(error);
        }
    };

    let mut records = maintenance.manifest.state().dictionaries.clone();
    let replaced = records.extract_if(.., |record| record.id == id).next();
    let len = u32::try_from(bytes.len()).expect("a dictionary has some KiB");
    let is_retired = replaced.is_some_and(|record| record.is_retired);
    records.push(DictionaryRecord { id, run, len, crc: crc32fast::hash(bytes), is_retired });
    let next_uid = maintenance.next_uid;
    let edit = Edit { added_runs: vec![written], next_uid, dictionaries: Some(records), ..Edit::default() };
    commit(engine, maintenance, &edit, &[])?;
    engine.values.dictionaries.set_saved(id, true);
    // A run that it replaces is unused now.
    maintenance.reclaimed = None;
    Ok(Some(Work::More))
}

/// Returns a copy of `records` in which the dictionaries in `retired` are marked as retired; `None` if that
/// changes no record.
pub(super) fn with_retired(
    records: &[DictionaryRecord],
    retired: &BTreeSet<DictionaryId>,
) -> Option<Vec<DictionaryRecord>> {
    let mark =
        |record: &DictionaryRecord| DictionaryRecord { is_retired: retired.contains(&record.id), ..*record };
    Some(records.iter().map(mark).collect::<Vec<_>>()).filter(|marked| marked != records)
}

/// Whether a dictionary is still needed: it is not retired, or a table uses it. Once a flush has recorded the
/// retirement, no memtable and no replayed log entry can use it.
pub(super) fn is_needed(record: &DictionaryRecord, tables: &Levels) -> bool {
    !record.is_retired || tables.iter().any(|table| table.footer().dictionaries.contains(&record.id))
}
