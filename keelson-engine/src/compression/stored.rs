//! Defines `StoredValue`: a value that was read and verified, but not yet decompressed. Any thread can
//! decompress it later.

use std::sync::Arc;

use bytes::Bytes;

use super::codec::decompress_onto;
use super::dictionary::Dictionary;
use super::registry::wrong_length;
use crate::error::Result;
use crate::types::Compression;

/// The stored bytes of a value, with its dictionary. It keeps no file, so any thread may decompress it at any
/// later time.
#[derive(Debug, Clone, Default)]
pub struct StoredValue {
    pub(super) bytes: Bytes,
    pub(super) compression: Option<Compression>,
    pub(super) dictionary: Option<Arc<Dictionary>>,
}

impl StoredValue {
    /// Wraps an uncompressed value.
    #[must_use]
    #[inline]
    pub fn plain(bytes: Bytes) -> Self {
        StoredValue { bytes, compression: None, dictionary: None }
    }

    /// The value, unless it is compressed.
    #[must_use]
    #[inline]
    pub fn as_plain(&self) -> Option<&Bytes> {
        self.compression.is_none().then_some(&self.bytes)
    }

    /// The bytes as they are stored.
    #[must_use]
    pub fn stored(&self) -> &Bytes {
        &self.bytes
    }

    /// Uncompressed length of the value, bytes.
    #[must_use]
    #[inline]
    pub fn original_len(&self) -> usize {
        self.compression.map_or(self.bytes.len(), |compression| compression.original_len() as usize)
    }

    pub(crate) fn append_to(&self, out: &mut Vec<u8>) -> Result<()> {
        let Some(compression) = self.compression else {
            out.extend_from_slice(&self.bytes);
            return Ok(());
        };
        decompress_onto(&self.bytes, self.original_len(), self.dictionary.as_deref(), out)
            .ok_or_else(|| wrong_length(compression))
    }
}
