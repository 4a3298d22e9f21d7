//! Stages the live values of the files that are being reclaimed, if those are not in the page cache.
//!
//! Merges move values in key order, one table at a time, and each table points all over these files. So the
//! tables are scanned first, the files are read once, and each table gets windows of its values (`bulk`). No
//! merge runs meanwhile, so the tables stay as they were scanned.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::super::Engine;
use crate::bulk::{PROBES, Staging, Windows, is_cold};
use crate::error::Result;
use crate::merge::moving::WindowStart;
use crate::space::Occupied;
use crate::table::KeyRange;
use crate::table::reader::Table;
use crate::table::versions::Versions;
use crate::types::{FileId, Pointer, Space, Value};

/// Number of versions that one step scans.
const STEP_VERSIONS: usize = 16 << 10;

/// The staging of the values in the files `victims`, while it is in progress.
#[derive(Debug)]
pub(super) struct VictimStaging {
    victims: Arc<BTreeSet<FileId>>,
    /// The tables that are not scanned yet, in the order of their merges.
    tables: std::vec::IntoIter<Arc<Table>>,
    scan: Option<Scan>,
    staging: Staging<WindowStart>,
}

#[derive(Debug)]
struct Scan {
    table: u64,
    versions: Versions,
    /// The key of the table's last listed value; `None` before the first.
    last_key: Option<Vec<u8>>,
}

impl VictimStaging {
    /// Starts to stage the values of `victims`, which are among `files`; `None` if they are cached.
    pub(super) fn start(
        engine: &Engine,
        files: &[Occupied],
        victims: &Arc<BTreeSet<FileId>>,
    ) -> Option<Self> {
        let files: Vec<_> = files.iter().filter(|file| victims.contains(&file.file)).collect();
        let each = PROBES.div_ceil(files.len().max(1)) as u64;
        let probes = files.iter().flat_map(|file| {
            let offset = move |number| (file.bytes * (2 * number + 1) / (2 * each)) as u32;
            (0..each).map(move |number| Pointer::new(file.file, offset(number), 1, 0))
        });
        if !is_cold(&engine.values, &Vec::from_iter(probes)) {
            return None;
        }
        let view = engine.view();
        let points_there = |table: &&Arc<Table>| table.footer().files.keys().any(|it| victims.contains(it));
        let tables: Vec<_> = view.tables.iter().filter(points_there).cloned().collect();
        let staging = Staging::new(engine.scratch(), files.iter().map(|file| file.live).sum(), 0);
        Some(VictimStaging { victims: Arc::clone(victims), tables: tables.into_iter(), scan: None, staging })
    }

    /// Does a bounded part of the work. Returns the windows at the end.
    ///
    /// # Errors
    /// Those of reading a table, and of the temporary files. The staging is then unusable.
    pub(super) fn step(&mut self, engine: &Engine) -> Result<Option<Windows<WindowStart>>> {
        let Some(Scan { table, versions, last_key }) = &mut self.scan else {
            let Some(table) = self.tables.next() else { return self.staging.step(&engine.values) };
            let (row, always) = (std::slice::from_ref(&table), (i64::MIN, i64::MAX));
            let versions = Versions::of_tables(row, Space::Kv, KeyRange::all(), always, false)?;
            self.scan = Some(Scan { table: table.record().uid, versions, last_key: None });
            return Ok(None);
        };
        for _ in 0..STEP_VERSIONS {
            let Some((key, version)) = versions.peek() else {
                self.scan = None;
                break;
            };
            if let Some(Value::Pointer(pointer)) = &version.value
                && self.victims.contains(&pointer.file)
            {
                // A window is found by key, so all versions of a key share one.
                if last_key.as_ref().is_none_or(|last| last != key && self.staging.is_window_full()) {
                    self.staging.start_window((*table, key.to_vec()));
                }
                key.clone_into(last_key.get_or_insert_default());
                self.staging.add(pointer)?;
            }
            versions.advance()?;
        }
        Ok(None)
    }
}
