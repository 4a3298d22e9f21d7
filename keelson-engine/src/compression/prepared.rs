//! Defines a value that was compressed ahead of its write: on any thread, or for an earlier write.

use bytes::Bytes;

use super::dictionary::DictionaryId;

/// The result of [`super::Compressor::prepare`] or [`crate::Engine::value_with_frame`], for
/// [`super::Compressor::compress_prepared`] of the same store's compressor.
pub struct Prepared {
    /// Keeps the buffer alive, so that its address identifies the value.
    pub(super) value: Bytes,
    pub(super) dictionary: DictionaryId,
    /// `None` if the value does not shrink enough with that dictionary.
    pub(super) frame: Option<Vec<u8>>,
}

impl Prepared {
    /// Pairs `value` with the `frame` from which it was decompressed.
    pub(crate) fn of_stored(value: Bytes, dictionary: DictionaryId, frame: Bytes) -> Self {
        Prepared { value, dictionary, frame: Some(frame.into()) }
    }

    /// Whether it was made from this very buffer. No bytes are compared, so a copy does not count.
    #[must_use]
    pub fn is_for(&self, value: &[u8]) -> bool {
        std::ptr::eq(&self.value[..], value)
    }

    /// The bytes by which the compressed value is smaller than the original.
    #[must_use]
    pub fn saved_bytes(&self) -> usize {
        self.frame.as_ref().map_or(0, |frame| self.value.len() - frame.len())
    }
}

impl std::fmt::Debug for Prepared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Prepared").field("dictionary", &self.dictionary).finish_non_exhaustive()
    }
}
