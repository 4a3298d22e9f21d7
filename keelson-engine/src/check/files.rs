//! Verifies single files of a checkpoint against the store's own checksums, so that an incremental backup
//! reads only its new files.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::disk::{Disk, File};
use crate::error::{Error, Result};
use crate::log::verify::ListedSegment;
use crate::manifest::{CURRENT, Manifest};
use crate::run::{Run, RunRecord, RunScan};
use crate::table::reader::{Table, new_cache};
use crate::table::verify::Verification;
use crate::table::writer::TableRecord;

/// Verifies individual tables, runs and segments against their records in the manifest.
#[derive(Debug)]
pub struct FileVerifier(BTreeMap<String, Listed>);

#[derive(Debug)]
enum Listed {
    Table(TableRecord),
    Run(RunRecord),
    Segment(ListedSegment),
}

impl FileVerifier {
    /// Whether [`FileVerifier::open`] needs the file `name`, which is true of `CURRENT` and of manifests.
    #[must_use]
    pub fn needs(name: &str) -> bool {
        name == CURRENT || crate::manifest::is_file_name(name)
    }

    /// Reads and verifies the manifest in `disk`.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Io`]; [`Error::Refused`] for another format.
    pub fn open(disk: Arc<dyn Disk>) -> Result<FileVerifier> {
        let corrupt = |file, reason| Error::Corrupt { file, offset: 0, reason };
        let names = disk.list().map_err(|source| Error::io("data directory", &source))?;
        let manifest =
            Manifest::open(disk, &names)?.ok_or_else(|| corrupt(CURRENT.to_owned(), "file is missing"))?;
        let state = manifest.state();
        let tables =
            state.tables.iter().map(|it| (crate::table::writer::file_name(it.uid), Listed::Table(*it)));
        let runs = state.runs.iter().map(|it| (crate::run::file_name(it.uid), Listed::Run(*it)));
        let mut files: BTreeMap<_, _> = tables.chain(runs).collect();
        if let Some(log) = manifest.log_checkpoint()? {
            files.extend(ListedSegment::all(&log).map(|it| (it.name(), Listed::Segment(it))));
        }
        Ok(FileVerifier(files))
    }

    /// Reads all of a table, run or segment. A file that the manifest does not list passes: opening the store
    /// verifies it, if it is used.
    ///
    /// # Errors
    /// The first [`Error::Corrupt`] or [`Error::Io`]; [`Error::Refused`] for another format.
    pub fn verify(&self, name: &str, file: Arc<dyn File>) -> Result<()> {
        let mut found = Vec::new();
        match self.0.get(name) {
            None => {}
            Some(Listed::Table(record)) => {
                Verification::new(Arc::new(Table::of(file, *record, new_cache(0))?))
                    .step(u64::MAX, &mut found)?;
            }
            Some(Listed::Run(record)) => {
                _ = RunScan::new(Run::of(file, *record)?)?.step(u64::MAX, &mut found)
            }
            Some(Listed::Segment(segment)) => segment.verify(file, &mut found)?,
        }
        found.into_iter().next().map_or(Ok(()), Err)
    }
}
