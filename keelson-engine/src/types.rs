//! The nouns shared by log, tables and reads.

use bytes::Bytes;

/// A position in the history: transaction `main`, and the place `sub` of the change within it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Revision {
    /// etcd's revision: +1 for each transaction that changes something.
    pub main: i64,
    /// Position of the change within its transaction, from 0.
    pub sub: u32,
}

impl Revision {
    /// From this `sub` on, a position is that of a transfer: a key that comes from another store or goes to one, after all changes of
    /// revision `main`. See [`crate::Engine::adopt`].
    pub const FIRST_TRANSFER_SUB: u32 = 1 << 31;

    /// The position above all changes of revision `main` and at or below all its transfers.
    pub(crate) fn first_transfer(main: i64) -> Self {
        Revision { main, sub: Revision::FIRST_TRANSFER_SUB }
    }
}

/// Keyspaces of one engine. They share log and tables and never meet in a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Space {
    /// Users' keys.
    Kv = 1,
    /// `(lease id, key)`: which keys a lease holds. Key: 8 bytes big-endian id, then the user's key.
    Lease = 2,
}

/// A file that values lie in: a segment of the log, where each value begins its life, or a run, to which it was
/// moved when its segment had little else left. Local to this node; no number is ever used twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(u32);

impl FileId {
    /// Tells runs from segments.
    const RUN: u32 = 1 << 31;

    /// The segment `uid`.
    ///
    /// # Panics
    /// If there were 2 Gi segments.
    #[must_use]
    pub fn segment(uid: u32) -> Self {
        assert!(uid < FileId::RUN, "segment {uid}");
        FileId(uid)
    }

    /// The run `uid`.
    ///
    /// # Panics
    /// If there were 2 Gi tables and runs.
    #[must_use]
    pub fn run(uid: u32) -> Self {
        assert!(uid < FileId::RUN, "run {uid}");
        FileId(uid | FileId::RUN)
    }

    /// The segment's uid, if it is one.
    #[must_use]
    pub fn as_segment(self) -> Option<u32> {
        (self.0 & FileId::RUN == 0).then_some(self.0)
    }

    /// The run's uid, if it is one.
    #[must_use]
    pub fn as_run(self) -> Option<u32> {
        (self.0 & FileId::RUN != 0).then_some(self.0 & !FileId::RUN)
    }

    /// The number that stands for it on disk: small for small uids.
    pub(crate) fn encode(self) -> u32 {
        self.0.rotate_left(1)
    }

    /// The file that `number` stands for.
    pub(crate) fn decode(number: u32) -> Self {
        FileId(number.rotate_right(1))
    }
}

/// Where a value lies, and what it must hash to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pointer {
    /// The file that it lies in.
    pub file: FileId,
    /// Offset of the value's first byte in the file.
    pub offset: u32,
    /// Length of the value, bytes.
    pub len: u32,
    /// CRC-32 of the value.
    pub crc: u32,
}

impl Pointer {
    /// Whether `value` is what was there.
    pub(crate) fn leads_to(&self, value: &[u8]) -> bool {
        value.len() == self.len as usize && crc32fast::hash(value) == self.crc
    }
}

/// A value as the index holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// At most [`Value::INLINE_MAX`] bytes, stored in the index itself.
    Inline(Bytes),
    /// Stored in the log, or moved out of it.
    Pointer(Pointer),
}

impl Value {
    /// Longest value that the index stores itself, bytes.
    pub const INLINE_MAX: usize = 64;

    /// Length of the value, bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Value::Inline(bytes) => bytes.len(),
            Value::Pointer(pointer) => pointer.len as usize,
        }
    }

    /// Whether the value is empty; an empty value is not an absent one.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
