//! Resolves value pointers: reads a value from the log segment or the run that stores it.
//!
//! It knows nothing of keys or versions.

use std::sync::Arc;

use bytes::Bytes;

use crate::compression::{DictionaryHold, Registry};
use crate::disk::near::together;
use crate::error::Result;
use crate::log::{Location, Log, SegmentPin};
use crate::run::{RunHold, Runs};
use crate::types::{Pointer, Value};

/// A guard that keeps all value files and dictionaries readable, including those created later, and prevents
/// their reuse.
#[derive(Debug)]
pub struct Pin {
    segments: SegmentPin,
    runs: RunHold,
    dictionaries: DictionaryHold,
}

/// The release epochs in which a [`Pin`] was taken.
///
/// Pointers found under one pin may be read under another with the same time, even if no pin was held in
/// between, because no file was released. So a waiting reader need not block the removal of files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PinTime {
    segments: u64,
    runs: u64,
    dictionaries: u64,
}

impl Pin {
    /// A value that is equal for two pins if no file was released between them.
    #[must_use]
    pub fn time(&self) -> PinTime {
        PinTime {
            segments: self.segments.epoch(),
            runs: self.runs.epoch(),
            dictionaries: self.dictionaries.epoch(),
        }
    }
}

/// Reads a store's values from its log and runs. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Values {
    pub(crate) log: Arc<Log>,
    pub(crate) runs: Arc<Runs>,
    pub(crate) dictionaries: Arc<Registry>,
}

impl Values {
    /// Reads a value, and returns whether it is corrupt. Fails if the read fails for another reason.
    pub(crate) fn is_corrupt(&self, value: &Value) -> Result<bool> {
        match self.stored(value) {
            Err(error) if error.is_corruption() => Ok(true),
            read => read.map(|_| false),
        }
    }

    pub(crate) fn pin(&self) -> Pin {
        Pin { segments: self.log.pin(), runs: self.runs.hold(), dictionaries: self.dictionaries.hold() }
    }

    /// Reads a value and decompresses it, with at most one disk read.
    pub(crate) fn one(&self, value: &Value) -> Result<Bytes> {
        let stored = self.stored(value)?;
        match value.compression() {
            None => Ok(stored),
            Some(compression) => self.dictionaries.decompress(&stored, compression, &mut None),
        }
    }

    /// Locates a value's stored bytes, in memory or in a file; `None` if its file is missing.
    pub(crate) fn locate(&self, pointer: &Pointer) -> Option<Location> {
        let Some(uid) = pointer.file.as_run() else { return self.log.locate(pointer) };
        let run = self.runs.get(uid).ok()?;
        Some(Location::File { file: Arc::clone(run.file()), synced_len: run.record().len })
    }

    /// The stored bytes of a value; at most one read.
    pub(crate) fn stored(&self, value: &Value) -> Result<Bytes> {
        match value {
            Value::Inline(bytes) => Ok(bytes.clone()),
            Value::Pointer(pointer) => match pointer.file.as_run() {
                None => self.log.value(*pointer),
                Some(_) => self.runs.value(pointer),
            },
        }
    }

    /// Reads and decompresses many values, and returns them in input order. Adjacent values share a disk
    /// read.
    pub(crate) fn all<'v>(&self, values: impl Iterator<Item = &'v Value> + Clone) -> Result<Vec<Bytes>> {
        let pointer = |value: &Value| match value {
            Value::Inline(_) => None,
            Value::Pointer(pointer) => Some(*pointer),
        };
        let pointers: Vec<Pointer> = values.clone().filter_map(pointer).collect();
        let mut read = Vec::with_capacity(pointers.len());
        self.many(&pointers, &mut read)?;
        let mut dictionary = None;
        for (pointer, bytes) in pointers.iter().zip(&mut read) {
            if let Some(compression) = pointer.compression {
                *bytes = self.dictionaries.decompress(bytes, compression, &mut dictionary)?;
            }
        }
        let mut read = read.into_iter();
        let bytes = |value: &Value| match value {
            Value::Inline(bytes) => bytes.clone(),
            Value::Pointer(_) => read.next().expect("one for each pointer"),
        };
        Ok(values.map(bytes).collect())
    }

    /// Appends the stored bytes of many values to `out`, in the order of `pointers`; neighbours are read
    /// together.
    pub(crate) fn many(&self, pointers: &[Pointer], out: &mut Vec<Bytes>) -> Result<()> {
        if pointers.iter().all(|pointer| pointer.file.as_run().is_none()) {
            return self.log.values(pointers, out);
        }
        let (in_log, in_runs): (Vec<usize>, Vec<usize>) =
            (0..pointers.len()).partition(|at| pointers[*at].file.as_run().is_none());
        let mut found = vec![Bytes::new(); pointers.len()];
        let of_log: Vec<Pointer> = in_log.iter().map(|at| pointers[*at]).collect();
        let mut bytes = Vec::with_capacity(of_log.len());
        self.log.values(&of_log, &mut bytes)?;
        for (at, bytes) in in_log.into_iter().zip(bytes) {
            found[at] = bytes;
        }
        self.in_runs(pointers, in_runs, &mut found)?;
        out.append(&mut found);
        Ok(())
    }

    fn in_runs(&self, pointers: &[Pointer], mut wanted: Vec<usize>, found: &mut [Bytes]) -> Result<()> {
        wanted.sort_by_key(|at| (pointers[*at].file, pointers[*at].offset));
        let mut rest = &wanted[..];
        while let Some(first) = rest.first().map(|at| pointers[*at]) {
            let same = rest.iter().map(|at| &pointers[*at]).take_while(|next| next.file == first.file);
            let together = together(same.map(|next| (next.offset.into(), next.len.into())));
            let run = self.runs.get(first.file.as_run().expect("values of runs"))?;
            let start = u64::from(first.offset);
            let bytes = run.read(start, (together.end - start) as usize)?;
            for at in &rest[..together.count] {
                let from = (pointers[*at].offset - first.offset) as usize;
                let value = together.part(&bytes, from..from + pointers[*at].len as usize);
                found[*at] = run.checked(value, &pointers[*at])?;
            }
            rest = &rest[together.count..];
        }
        Ok(())
    }
}
