//! Implements long-lived readers of one revision, which keep only the value files (log segments and runs)
//! that they need. A [`crate::Pin`], in contrast, also keeps every file that is created later.
//!
//! Each reader has a VIEW: the memtables and tables that existed when it was created. Before maintenance
//! releases a value file, it gives a reference to that file to each reader whose view points into it. A view
//! also has versions that are invisible at the reader's revision. So if a reader keeps much space,
//! maintenance scans the reader's keys once, and releases the files that have no value visible to it.
//!
//! INVARIANT: a view is taken and registered under one lock. So a reader that is not yet registered when
//! maintenance releases a file gets a view that no longer points into that file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::Engine;
use crate::compression::DictionaryHold;
use crate::error::Result;
use crate::mvcc::view::View;
use crate::mvcc::{Direction, KeyRange};
use crate::table::visible::Question;
use crate::types::{FileId, Space, Value};

/// Number of keys visited per step of the scan for the files that a reader needs.
const STEP_KEYS: usize = 4096;
/// Threshold for scanning a reader under load: the files that it retains but may not need must exceed this
/// multiple of its index size.
const KEPT_FACTOR: u64 = 4;

/// A view whose values at one revision stay readable.
#[derive(Debug)]
pub(crate) struct Reader {
    pub(crate) view: Arc<View>,
    revision: i64,
    /// Whether the values of the view's earlier revisions stay readable too.
    reads_history: bool,
    _dictionaries: DictionaryHold,
    /// The released value files that this reader keeps alive. Only maintenance locks it.
    kept: Mutex<Option<Box<Kept>>>,
}

#[derive(Debug)]
struct Kept {
    files: BTreeMap<FileId, KeptFile>,
    scan: Scan,
    /// The files that hold the values visited so far, which the reader therefore needs.
    needed: BTreeSet<FileId>,
}

#[derive(Debug, Clone)]
struct KeptFile {
    bytes: u64,
    /// Keeps the segment or run from being removed or reused.
    _file: Arc<dyn std::fmt::Debug + Send + Sync>,
}

#[derive(Debug)]
enum Scan {
    /// The scan has yet to visit this range and all later key spaces.
    At(Space, KeyRange),
    Complete,
    /// The reader keeps all its files, because it also reads older versions, or the scan could not read the
    /// index.
    Skipped,
}

/// Weak references to all open readers. Some may already be dropped.
#[derive(Debug, Default)]
pub(super) struct Readers(Mutex<Vec<Weak<Reader>>>);

impl Readers {
    fn live(&self) -> Vec<Arc<Reader>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

impl Engine {
    /// Opens a reader at `revision`. It fails and panics in the same cases as [`Engine::view_at`].
    pub(crate) fn reader(&self, revision: i64) -> Result<Arc<Reader>> {
        self.register_reader(revision, false)
    }

    /// As [`Engine::reader`], but the reader keeps the values of all versions in its view.
    pub(crate) fn history_reader(&self, revision: i64) -> Result<Arc<Reader>> {
        self.register_reader(revision, true)
    }

    fn register_reader(&self, revision: i64, reads_history: bool) -> Result<Arc<Reader>> {
        let dictionaries = self.values.dictionaries.hold();
        let mut readers = self.readers.0.lock();
        readers.pop_if(|last| last.strong_count() == 0);
        if readers.len() == readers.capacity() {
            readers.retain(|reader| reader.strong_count() > 0);
            let live = readers.len();
            readers.reserve(live);
        }
        let view = self.view_at(revision)?;
        let reader = Arc::new(Reader {
            view,
            revision,
            reads_history,
            _dictionaries: dictionaries,
            kept: Mutex::default(),
        });
        readers.push(Arc::downgrade(&reader));
        Ok(reader)
    }

    /// Gives each open reader a reference to those `segments` and `runs` that it may need. Call it before
    /// they are released.
    pub(super) fn keep_for_readers(&self, segments: &[u32], runs: &[u32]) -> Result<()> {
        let mut files = Vec::new();
        for uid in segments {
            let (segment, bytes) = self.log.hold_segment(*uid)?;
            files.push((FileId::segment(*uid), KeptFile { bytes, _file: segment }));
        }
        for uid in runs {
            let run = self.values.runs.get(*uid)?;
            files.push((FileId::run(*uid), KeptFile { bytes: run.record().len, _file: run }));
        }
        self.readers.live().iter().for_each(|reader| reader.keep(&files));
        Ok(())
    }

    /// Does one step of the scan that finds which retained files a reader still needs. Returns `false` if no
    /// scan is due.
    pub(super) fn scan_readers_step(&self) -> Result<bool> {
        let is_eager = self.shrinking().is_some() || self.is_saving();
        for reader in self.readers.live() {
            if self.noted(reader.scan_step(is_eager))? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Reader {
    fn keep(&self, files: &[(FileId, KeptFile)]) {
        let mut in_memtables = BTreeSet::new();
        self.view.memtables().for_each(|memtable| memtable.add_files(&mut in_memtables));
        let mut kept = self.kept.lock();
        let kept = kept.get_or_insert_with(|| {
            Box::new(Kept {
                files: BTreeMap::new(),
                scan: if self.reads_history { Scan::Skipped } else { Scan::At(Space::Kv, KeyRange::all()) },
                needed: BTreeSet::new(),
            })
        });
        let may_need = |file: &FileId| match kept.scan {
            Scan::Complete => kept.needed.contains(file),
            Scan::At(..) | Scan::Skipped => {
                in_memtables.contains(file)
                    || self.view.tables.iter().any(|table| table.footer().files.contains_key(file))
            }
        };
        kept.files.extend(files.iter().filter(|(file, _)| may_need(file)).cloned());
    }

    fn scan_step(&self, is_eager: bool) -> Result<bool> {
        let mut kept = self.kept.lock();
        let Some(Kept { files, scan, needed }) = kept.as_deref_mut() else { return Ok(false) };
        let Scan::At(space, rest) = scan else { return Ok(false) };
        let index_bytes = self.view.table_bytes() + self.view.memtables().map(|it| it.bytes()).sum::<u64>();
        let doubtful = files.iter().filter(|(file, _)| !needed.contains(file));
        let doubtful_bytes: u64 = doubtful.map(|(_, file)| file.bytes).sum();
        if doubtful_bytes <= if is_eager { 0 } else { KEPT_FACTOR * index_bytes } {
            return Ok(false);
        }
        let mut keys = Vec::new();
        let question = Question {
            space: *space,
            range: rest.clone(),
            main: self.revision,
            direction: Direction::Forward,
            fills_cache: true,
        };
        if let Err(error) = self.view.scan(question, STEP_KEYS, false, &mut keys) {
            *scan = Scan::Skipped;
            return Err(error);
        }
        needed.extend(keys.iter().filter_map(|key| match &key.value {
            Some(Value::Pointer(pointer)) => Some(pointer.file),
            _ => None,
        }));
        *scan = match (keys.last(), *space) {
            (Some(last), space) => Scan::At(space, rest.after(&last.key, Direction::Forward)),
            (None, Space::Kv) => Scan::At(Space::Lease, KeyRange::all()),
            (None, Space::Lease) => {
                files.retain(|file, _| needed.contains(file));
                Scan::Complete
            }
        };
        Ok(true)
    }
}
