//! Defines a zstd dictionary for the values under one key prefix.
//!
//! LAYOUT, in a run and in the log (little-endian)
//! ```text
//! | id u32 | exclusions u32 | prefix_len varint | prefix | zstd dictionary |
//! ```

use std::sync::{Arc, OnceLock};

use bytes::{BufMut, Bytes};
use zstd::zstd_safe::{CDict, DDict};

use super::codec::LEVEL;
use super::prefix::PREFIX_BYTES_MAX;
use super::tables::{Budget, Tables};
use crate::batch::{Malformed, put_varint};
use crate::encoding::fields::{Fields, Reason};

/// Maximum size of a zstd dictionary, bytes.
pub(super) const CONTENT_BYTES_MAX: usize = 32 << 10;

/// The first bytes of a zstd dictionary with entropy tables. zstd's ID of the dictionary follows.
const ZSTD_MAGIC: [u8; 4] = 0xec30_a437_u32.to_le_bytes();
/// zstd's ID of every dictionary that has only common text. zstd's trainer, which releases up to 0.1.6 used, assigns IDs from 32,768.
pub(super) const COMMON_TEXT_ID: u32 = 1;

/// Identifies a dictionary within a store or a cluster. IDs start at 1; 0 means no dictionary.
pub type DictionaryId = u32;

/// A zstd dictionary for the values under one key prefix.
pub struct Dictionary {
    id: DictionaryId,
    /// A checksum of the excluded prefixes that applied during training; see
    /// `CompressionOptions::exclusions_of`.
    exclusions: u32,
    prefix: Bytes,
    content: Bytes,
    encoded: Bytes,
    for_decompression: Arc<DDict<'static>>,
    /// The dictionary in zstd's prepared form for compression. Built lazily, since only a member that
    /// evaluates writes needs it.
    for_compression: OnceLock<Tables>,
}

impl Dictionary {
    /// Reads a dictionary. It keeps a copy, so `bytes` may be part of a large buffer.
    ///
    /// # Errors
    /// [`Malformed`] if the bytes are not a dictionary.
    pub fn decode(bytes: &[u8]) -> Result<Dictionary, Malformed> {
        Dictionary::parse(Bytes::copy_from_slice(bytes)).map_err(Malformed)
    }

    /// Encodes a dictionary in the format that `decode` reads.
    pub(super) fn encode(id: DictionaryId, exclusions: u32, prefix: &[u8], content: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(16 + prefix.len() + content.len());
        bytes.put_u32_le(id);
        bytes.put_u32_le(exclusions);
        put_varint(&mut bytes, prefix.len() as u64);
        bytes.put_slice(prefix);
        bytes.put_slice(content);
        bytes
    }

    /// The dictionary's id.
    #[must_use]
    pub fn id(&self) -> DictionaryId {
        self.id
    }

    /// The key prefix that the dictionary was trained for.
    #[must_use]
    pub fn prefix(&self) -> &Bytes {
        &self.prefix
    }

    /// The encoded dictionary, which [`Dictionary::decode`] accepts. It contains text that values have in common.
    #[must_use]
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// Whether it may contain text that is particular to one value.
    pub(crate) fn may_quote_values(&self) -> bool {
        may_quote_values(&self.content)
    }

    /// A copy with another zstd dictionary; `None` if that is invalid.
    pub(super) fn with_content(&self, content: &[u8]) -> Option<Dictionary> {
        Dictionary::parse(Dictionary::encode(self.id, self.exclusions, &self.prefix, content).into()).ok()
    }

    /// Makes this copy decompress with the content of `whole`. A read that is under way may still need that.
    pub(super) fn decompressing_like(self, whole: &Dictionary) -> Dictionary {
        Dictionary { for_decompression: Arc::clone(&whole.for_decompression), ..self }
    }

    pub(super) fn content_len(&self) -> usize {
        self.content.len()
    }

    pub(super) fn exclusions(&self) -> u32 {
        self.exclusions
    }

    /// The prepared form for compression; `None` if it is not built yet, and `budget` is spent.
    pub(super) fn for_compression(&self, budget: &'static Budget) -> Option<&CDict<'static>> {
        let build =
            || (!budget.is_spent()).then(|| self.for_compression.get_or_init(|| budget.build(&self.content)));
        self.for_compression.get().or_else(build).map(|tables| &tables.prepared)
    }

    pub(super) fn content(&self) -> &Bytes {
        &self.content
    }

    pub(super) fn for_decompression(&self) -> &DDict<'static> {
        &self.for_decompression
    }

    fn parse(encoded: Bytes) -> Result<Dictionary, Reason> {
        let mut fields = Fields::new(&encoded, 0);
        let (id, exclusions, prefix) = (fields.u32()?, fields.u32()?, fields.shared_string(&encoded)?);
        let content = encoded.slice(encoded.len() - fields.left()..);
        if id == 0 || prefix.len() > PREFIX_BYTES_MAX || !(1..=CONTENT_BYTES_MAX).contains(&content.len()) {
            return Err("dictionary field out of range");
        }
        // zstd checks the entropy tables of the two directions separately.
        let for_decompression = DDict::try_create(&content)
            .filter(|_| CDict::try_create(&content, LEVEL).is_some())
            .map(Arc::new)
            .ok_or("invalid zstd dictionary")?;
        let for_compression = OnceLock::new();
        Ok(Dictionary { id, exclusions, prefix, content, encoded, for_decompression, for_compression })
    }
}

/// Whether zstd has trained the dictionary `content`, and so copied parts of single values into it.
pub(super) fn may_quote_values(content: &[u8]) -> bool {
    content.strip_prefix(&ZSTD_MAGIC).is_some_and(|rest| !rest.starts_with(&COMMON_TEXT_ID.to_le_bytes()))
}

impl std::fmt::Debug for Dictionary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dictionary")
            .field("id", &self.id)
            .field("prefix", &self.prefix)
            .finish_non_exhaustive()
    }
}
