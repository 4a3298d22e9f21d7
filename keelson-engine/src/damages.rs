//! Damage that readers run into. The reader gets its error; what is damaged is remembered here, for whoever can mend it.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::cached;
use crate::error::{Error, Result};

/// What was found damaged and not told yet, the first of each file.
#[derive(Debug, Default)]
pub(crate) struct Damages(Mutex<BTreeMap<String, Error>>);

impl Damages {
    /// Remembers what a result says of damage, and passes it on.
    pub(crate) fn noted<T>(&self, result: Result<T>) -> Result<T> {
        if let Err(error @ (Error::Corrupt { file, .. } | Error::Io { file, .. })) = &result
            && !cached::has_missed()
        {
            self.0.lock().entry(file.clone()).or_insert_with(|| error.clone());
        }
        result
    }

    /// What was found since the last call.
    pub(crate) fn take(&self) -> BTreeMap<String, Error> {
        std::mem::take(&mut *self.0.lock())
    }
}
