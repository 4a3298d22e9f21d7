//! Reads all data of a format 1 store, as its own recovery would: first the tables, then the log entries
//! after the last flush.
//!
//! A format 1 cluster has a single member, so every entry in its log is treated as committed.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::disk::Disk;
use engine::{Error, Result, Revision};
use serde::Deserialize;

use super::fields::corrupt;
use super::log::Log;
use super::manifest::Manifest;
use super::state::State;
use super::table::{Table, Value, Version};
use crate::local::{identity, sealed_json};
use crate::transfer::import::ImportedChange;
use crate::types::request::KeyValue;

/// Memory limit for sorting the tables' versions by revision, in bytes. Versions that do not fit take further
/// passes over the tables.
pub(super) const SORT_BYTES: usize = 128 << 20;

/// The IDs stored in the file `IDENTITY`.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(super) struct Ids {
    pub(super) cluster_id: u64,
    pub(super) member_id: u64,
}

/// A reader of a format 1 store.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) ids: Ids,
    pub(super) tables: Vec<Table>,
    pub(super) log: Log,
    /// The state at the last flush.
    flushed: State,
    /// The state at the end of the log.
    pub(super) state: State,
}

impl Reader {
    /// Reads the manifest, the log and the tables' indexes.
    pub(super) fn open(disk: &dyn Disk) -> Result<Reader> {
        let ids =
            sealed_json::load(disk, identity::FILE).map_err(|error| Error::refused(error.to_string()))?;
        let ids = ids.ok_or_else(|| corrupt(identity::FILE, 0, "file is missing"))?;
        let manifest = Manifest::read(disk)?;
        let flushed = State::decode(manifest.state.as_deref());
        let flushed =
            flushed.ok_or_else(|| corrupt(&manifest.name, 0, "failed to decode the stored state"))?;
        let tables = manifest.tables.iter().map(|(uid, record)| Table::open(disk, *uid, *record));
        let tables = tables.collect::<Result<_>>()?;
        let log = Log::read(disk, &manifest, flushed.index)?;
        let state = replay(&log, flushed.clone(), |_| Result::Ok(()))?;
        if manifest.compacted > state.compacted.max(0) {
            return Err(corrupt(&manifest.name, 0, "log ends before the compaction recorded in the tables"));
        }
        Ok(Reader { ids, tables, log, flushed, state })
    }

    /// Passes every version of every key to `visit`, oldest first, with its weight. At and below the
    /// compaction revision that may include versions that no read can see.
    pub(super) fn changes<E: From<Error>>(
        &self,
        sort_bytes: usize,
        mut visit: impl FnMut(ImportedChange, i64) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let mut visit = |version: Version| {
            let weight = version.weight;
            visit(self.change(version)?, weight)
        };
        let mut from = Some(Revision { main: i64::MIN, sub: 0 });
        while let Some(start) = from {
            let versions;
            (versions, from) = self.oldest(start, sort_bytes)?;
            versions.into_values().try_for_each(&mut visit)?;
        }
        replay(&self.log, self.flushed.clone(), visit).map(drop)
    }

    /// Reads the tables' versions in revision order from `start` on, up to `bytes_max` of memory. Also
    /// returns the first revision that did not fit.
    fn oldest(
        &self,
        start: Revision,
        bytes_max: usize,
    ) -> Result<(BTreeMap<Revision, Version>, Option<Revision>)> {
        let size = |version: &Version| {
            let inline = if let Value::Inline(value) = &version.value { value.len() } else { 0 };
            // The nodes of the map may be half empty.
            2 * size_of::<(Revision, Version)>() + version.key.len() + inline
        };
        let (mut kept, mut bytes, mut end) = (BTreeMap::new(), 0, None::<Revision>);
        for table in &self.tables {
            for block in &table.blocks {
                if block.revisions.1 < start.main || end.is_some_and(|end| block.revisions.0 > end.main) {
                    continue;
                }
                for version in table.versions(block)? {
                    if version.revision < start || end.is_some_and(|end| version.revision >= end) {
                        continue;
                    }
                    if matches!(version.value, Value::InLog(uid, _) if self.log.file(uid).is_none()) {
                        return Err(table.file.corrupt(0, "references a missing segment"));
                    }
                    bytes += size(&version);
                    if kept.insert(version.revision, version).is_some() {
                        return Err(table.file.corrupt(0, "two versions have the same revision"));
                    }
                    while bytes > bytes_max && kept.len() > 1 {
                        let (revision, newest) = kept.pop_last().expect("there are several");
                        bytes -= size(&newest);
                        end = Some(revision);
                    }
                }
            }
        }
        Ok((kept, end))
    }

    fn change(&self, version: Version) -> Result<ImportedChange> {
        let Version { key, revision, create, version, lease, value, .. } = version;
        let deleted = matches!(value, Value::Tombstone);
        let value = match value {
            Value::Tombstone => Bytes::new(),
            Value::Inline(value) => value,
            Value::InLog(uid, extent) => {
                let file = self.log.file(uid).expect("checked when the block was read");
                file.verified(extent, "value checksum mismatch")?
            }
        };
        let pair =
            KeyValue { key, create_revision: create, mod_revision: revision.main, version, value, lease };
        Ok(ImportedChange { revision, pair, deleted })
    }
}

/// Applies the entries after the last flush to `state`, and passes their changes to `visit`.
fn replay<E: From<Error>>(
    log: &Log,
    mut state: State,
    mut visit: impl FnMut(Version) -> std::result::Result<(), E>,
) -> std::result::Result<State, E> {
    for (uid, entry) in &log.tail {
        let (file, body) = log.body(*uid, entry.body)?;
        let changes = state.apply(entry.term, body);
        let changes = changes.ok_or_else(|| file.corrupt(entry.body.offset, "failed to decode entry"))?;
        changes.into_iter().try_for_each(&mut visit)?;
    }
    Ok(state)
}
