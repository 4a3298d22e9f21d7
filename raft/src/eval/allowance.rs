//! Limits the size of a response that is built entirely in memory.
//!
//! The database quota counts compressed bytes, so it does not bound a response. Each key-value pair is
//! counted against the limit before its value is read, using the uncompressed length from the index.

use super::view::{Row, View};
use crate::types::request::KeyValue;
use crate::types::{Error, Result};

/// Bytes charged per row in addition to its key and value. The per-row overhead in etcd's database is larger.
const ROW_BYTES: usize = 16;

/// The remaining size budget of a response, in bytes.
#[derive(Debug, Clone)]
pub(crate) struct Allowance(usize);

impl Allowance {
    pub(crate) fn new(bytes: usize) -> Self {
        Allowance(bytes)
    }

    /// Deducts rows from the response's size budget. Each item of `rows` is the combined length of a row's
    /// key and value.
    ///
    /// # Errors
    /// [`Error::TxnTooLarge`], which members of every release can decode. The store turns it into
    /// [`Error::ResponseTooLarge`].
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
