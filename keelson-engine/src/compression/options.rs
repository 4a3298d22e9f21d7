//! Compression settings: which values are compressed, and when dictionaries are trained.

use bytes::Bytes;

use super::prefix::is_secret;

/// Settings of a [`super::Compressor`]. The default compresses nothing; see [`CompressionOptions::enabled`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CompressionOptions {
    /// Whether new values are compressed. Stored ones are readable either way.
    pub is_enabled: bool,
    /// Values under these key prefixes are stored as they are, and never enter a dictionary. That always
    /// applies to Kubernetes' Secrets: keys that have `secrets` as a path segment.
    pub excluded_prefixes: Vec<Bytes>,
    /// Bytes of values written under a prefix before its first dictionary is trained. Each further training
    /// waits eight times as long, up to 1,024 times this.
    pub training_bytes: u64,
}

impl Default for CompressionOptions {
    fn default() -> Self {
        CompressionOptions { is_enabled: false, excluded_prefixes: Vec::new(), training_bytes: 256 << 10 }
    }
}

impl CompressionOptions {
    /// Compresses all values but Secrets.
    #[must_use]
    pub fn enabled() -> Self {
        CompressionOptions { is_enabled: true, ..CompressionOptions::default() }
    }

    /// Adds to [`CompressionOptions::excluded_prefixes`].
    #[must_use]
    pub fn excluding(mut self, prefix: impl Into<Bytes>) -> Self {
        self.excluded_prefixes.push(prefix.into());
        self
    }

    pub(super) fn excludes(&self, key: &[u8]) -> bool {
        is_secret(key) || self.excluded_prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// A checksum of the excluded prefixes that overlap `prefix`, independent of their order; 0 if there are
    /// none.
    pub(super) fn exclusions_of(&self, prefix: &[u8]) -> u32 {
        let overlaps = |excluded: &&Bytes| excluded.starts_with(prefix) || prefix.starts_with(excluded);
        let mut overlapping: Vec<&Bytes> = self.excluded_prefixes.iter().filter(overlaps).collect();
        overlapping.sort_unstable();
        overlapping.dedup();
        let mut hasher = crc32fast::Hasher::new();
        for excluded in overlapping {
            hasher.update(&(excluded.len() as u64).to_le_bytes());
            hasher.update(excluded);
        }
        hasher.finalize()
    }
}
