//! Records the files in which reads have found corruption, so that they can be repaired. The read still
//! returns its error.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::cached;
use crate::error::{Error, Result};

/// Corruption that has not been reported yet: the first error of each file.
#[derive(Debug, Default)]
pub(crate) struct Damages(Mutex<BTreeMap<String, Error>>);

impl Damages {
    /// Records the error of `result` if it is corruption, and returns `result`.
    pub(crate) fn noted<T>(&self, result: Result<T>) -> Result<T> {
        if let Err(error @ (Error::Corrupt { file, .. } | Error::Io { file, .. })) = &result
            && !cached::has_missed()
            && error.is_corruption()
        {
            self.0.lock().entry(file.clone()).or_insert_with(|| error.clone());
        }
        result
    }

    /// Returns and clears the errors recorded since the last call.
    pub(crate) fn take(&self) -> BTreeMap<String, Error> {
        std::mem::take(&mut *self.0.lock())
    }
}
