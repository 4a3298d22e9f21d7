//! Holds the key-value pairs (rows) of a range read whose values are still compressed.
//!
//! They pin no file. So the caller chooses the thread, the time and the buffer for the decompression, which
//! is most of a read's cost.

use std::sync::Arc;

use bytes::Bytes;
use engine::Engine;
use engine::compression::StoredValue;

use super::pieces::RowSize;
use crate::types::Result;
use crate::types::request::KeyValue;

/// Rows in order, with their values as they are stored.
pub struct StoredRows {
    /// The engine, to which corrupt values are reported.
    engine: Arc<Engine>,
    pub(super) rows: Vec<StoredRow>,
}

/// A key-value pair whose value may still be compressed; an element of [`StoredRows`].
#[derive(Debug)]
pub struct StoredRow {
    /// The row's key.
    pub key: Bytes,
    /// The row's revisions, its lease, and the length of its original value.
    pub size: RowSize,
    pub(super) value: StoredValue,
}

impl std::fmt::Debug for StoredRows {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StoredRows").field("rows", &self.rows.len()).finish_non_exhaustive()
    }
}

impl StoredRows {
    pub(super) fn new(engine: &Arc<Engine>, rows: Vec<StoredRow>) -> Self {
        StoredRows { engine: Arc::clone(engine), rows }
    }

    /// The rows, in the order in which they were read.
    #[must_use]
    pub fn rows(&self) -> &[StoredRow] {
        &self.rows
    }

    /// Whether any value is compressed.
    #[must_use]
    pub fn is_compressed(&self) -> bool {
        self.rows.iter().any(|row| row.value.as_plain().is_none())
    }

    /// Appends the original value of one of the rows to `out`.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if it does not decompress.
    pub fn append_value(&self, row: &StoredRow, out: &mut Vec<u8>) -> Result<()> {
        Ok(self.engine.append_value(&row.value, out)?)
    }

    pub(super) fn into_pairs(self) -> Result<Vec<KeyValue>> {
        self.rows.into_iter().map(|row| row.into_pair(&self.engine)).collect()
    }
}

impl StoredRow {
    pub(super) fn plain(pair: KeyValue) -> Self {
        let KeyValue { key, create_revision, mod_revision, version, value, lease } = pair;
        let size =
            RowSize { key: key.len(), value: value.len(), create_revision, mod_revision, version, lease };
        StoredRow { key, size, value: StoredValue::plain(value) }
    }

    /// The stored bytes of the value.
    pub(crate) fn stored(&self) -> &Bytes {
        self.value.stored()
    }

    pub(super) fn into_pair(self, engine: &Engine) -> Result<KeyValue> {
        let value = original(engine, &self.value)?;
        let RowSize { create_revision, mod_revision, version, lease, .. } = self.size;
        Ok(KeyValue { key: self.key, create_revision, mod_revision, version, value, lease })
    }
}

/// The original of a stored value.
pub(super) fn original(engine: &Engine, stored: &StoredValue) -> Result<Bytes> {
    if let Some(value) = stored.as_plain() {
        return Ok(value.clone());
    }
    let mut value = Vec::with_capacity(stored.original_len());
    engine.append_value(stored, &mut value)?;
    Ok(value.into())
}
