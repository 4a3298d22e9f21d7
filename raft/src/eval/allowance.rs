//! Limits the size of a response that is built entirely in memory.
//!
//! The database quota counts compressed bytes, so it does not bound a response. Each key-value pair is
//! counted against the limit before its value is read, using the uncompressed length from the index.

use super::view::{Row, View};
use crate::types::request::KeyValue;
use crate::types::{Error, Result};

/// Bytes charged for a row beside its key and value. etcd's database takes more.
const ROW_BYTES: usize = 16;

/// Bytes that a response may still grow by.
#[derive(Debug, Clone)]
pub(crate) struct Allowance(usize);

impl Allowance {
    pub(crate) fn new(bytes: usize) -> Self {
        Allowance(bytes)
    }

    /// Charges rows, each given as the length of its key and value.
    ///
    /// # Errors
    /// [`Error::TxnTooLarge`], which members of every release can decode. The store turns it into [`Error::ResponseTooLarge`].
    pub(crate) fn charge(&mut self, rows: impl IntoIterator<Item = usize>) -> Result<()> {
        let bytes = rows.into_iter().map(|bytes| bytes + ROW_BYTES).sum();
        self.0 = self.0.checked_sub(bytes).ok_or(Error::TxnTooLarge)?;
        Ok(())
    }

    /// Charges `rows`, and then reads their values.
    pub(super) fn load(
        &mut self,
        view: &impl View,
        rows: Vec<Row>,
        keys_only: bool,
    ) -> Result<Vec<KeyValue>> {
        self.charge(rows.iter().map(|row| if keys_only { row.key.len() } else { row.size() }))?;
        let mut pairs = Vec::new();
        view.pairs(rows, keys_only, &mut pairs)?;
        Ok(pairs)
    }
}
