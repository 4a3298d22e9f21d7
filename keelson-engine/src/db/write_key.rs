//! The key of a buffered write.
//!
//! A large transaction spends much of its time comparing keys, and reading one often misses the CPU's cache.
//! So the map's nodes hold the first bytes of each key, and a comparison reads the rest only if those are
//! equal.

use std::borrow::Borrow;

use bytes::Bytes;

use crate::table::key::head;

/// The key of a buffered write. It sorts bytewise.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WriteKey {
    /// The first eight bytes, big-endian and padded with zeros.
    head: u64,
    bytes: Bytes,
}

impl WriteKey {
    pub(super) fn new(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        WriteKey { head: head(&bytes), bytes }
    }

    pub(super) fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

impl Borrow<[u8]> for WriteKey {
    fn borrow(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_as_their_bytes() {
        let keys = [
            "",
            "\0",
            "a",
            "a\0",
            "a\0b",
            "abcdefg",
            "abcdefg\0",
            "abcdefgh",
            "abcdefgh\0",
            "abcdefghi",
            "b",
            "é",
        ];
        for (a, b) in keys.into_iter().flat_map(|a| keys.map(|b| (a, b))) {
            assert_eq!(WriteKey::new(a).cmp(&WriteKey::new(b)), a.cmp(b), "{a:?} and {b:?}");
        }
    }
}
