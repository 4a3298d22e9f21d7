//! The nouns shared by log, tables and reads.

use std::num::NonZeroU32;
use std::sync::LazyLock;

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
    /// The lowest `sub` of a transfer: a key that moves to or from another store. Transfers sort after all changes of revision `main`. See
    /// [`crate::Engine::adopt`].
    pub const FIRST_TRANSFER_SUB: u32 = 1 << 31;

    /// The position above all changes of revision `main` and at or below all its transfers.
    pub(crate) fn first_transfer(main: i64) -> Self {
        Revision { main, sub: Revision::FIRST_TRANSFER_SUB }
    }
}

/// The key spaces of one engine. They share the log and the tables, but each read sees only one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Space {
    /// Users' keys.
    Kv = 1,
    /// The index of keys by lease. Each key is the 8-byte big-endian lease id, followed by the user's key.
    Lease = 2,
}

/// Identifies a value file: a log segment, where every value is first written, or a run, to which values move when their segment is mostly
/// garbage. IDs are local to this member, and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId {
    number: u32,
}

impl FileId {
    /// The bit that distinguishes runs from segments.
    const RUN: u32 = 1 << 31;

    /// The segment `uid`.
    ///
    /// # Panics
    /// If `uid` is 2^31 or more.
    #[must_use]
    pub fn segment(uid: u32) -> Self {
        assert!(uid < FileId::RUN, "segment {uid}");
        FileId { number: uid }
    }

    /// The run `uid`.
    ///
    /// # Panics
    /// If `uid` is 2^31 or more.
    #[must_use]
    pub fn run(uid: u32) -> Self {
        assert!(uid < FileId::RUN, "run {uid}");
        FileId { number: uid | FileId::RUN }
    }

    /// The segment's uid; `None` if the file is a run.
    #[must_use]
    pub fn as_segment(self) -> Option<u32> {
        (self.number & FileId::RUN == 0).then_some(self.number)
    }

    /// The run's uid; `None` if the file is a segment.
    #[must_use]
    pub fn as_run(self) -> Option<u32> {
        (self.number & FileId::RUN != 0).then_some(self.number & !FileId::RUN)
    }

    /// The on-disk encoding, which is small for small uids.
    pub(crate) fn encode(self) -> u32 {
        self.number.rotate_left(1)
    }

    /// Decodes a file id from its on-disk encoding.
    pub(crate) fn decode(number: u32) -> Self {
        FileId { number: number.rotate_right(1) }
    }
}

/// The metadata needed to decompress a stored value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Compression {
    original_len: NonZeroU32,
    dictionary: u32,
}

impl Compression {
    /// Maximum length of a value that is compressed, bytes. A longer value would not fit in a log entry.
    pub const ORIGINAL_LEN_MAX: u64 = 1 << 30;

    /// Creates the metadata; `None` if `original_len` is 0 or above [`Compression::ORIGINAL_LEN_MAX`].
    #[must_use]
    pub fn new(original_len: u64, dictionary: u32) -> Option<Self> {
        let len = u32::try_from(original_len).ok().filter(|_| original_len <= Self::ORIGINAL_LEN_MAX)?;
        Some(Compression { original_len: NonZeroU32::new(len)?, dictionary })
    }

    /// Uncompressed length of the value, bytes.
    #[must_use]
    pub fn original_len(self) -> u32 {
        self.original_len.get()
    }

    /// The id of the value's compression dictionary; 0 if it has none.
    #[must_use]
    pub fn dictionary(self) -> u32 {
        self.dictionary
    }
}

/// The location and checksum of a stored value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pointer {
    /// The file that holds the value.
    pub file: FileId,
    /// Offset of the value's first byte in the file.
    pub offset: u32,
    /// Length of the value as it is stored, bytes.
    pub len: u32,
    /// CRC-32 of the stored bytes.
    pub crc: u32,
    /// How the value is compressed; `None` if it is not.
    pub compression: Option<Compression>,
}

impl Pointer {
    /// A pointer to a value that is not compressed.
    #[must_use]
    pub fn new(file: FileId, offset: u32, len: u32, crc: u32) -> Self {
        Pointer { file, offset, len, crc, compression: None }
    }

    /// The same pointer with the given compression.
    #[must_use]
    pub fn with_compression(self, compression: Option<Compression>) -> Self {
        Pointer { compression, ..self }
    }

    /// A pointer to the same stored bytes after they were moved to `offset` in `file`.
    #[must_use]
    pub fn moved_to(self, file: FileId, offset: u32) -> Self {
        Pointer { file, offset, ..self }
    }

    /// The file and the offset as one number. The values of a file have ascending locations.
    #[must_use]
    pub fn location(&self) -> u64 {
        u64::from(self.file.encode()) << 32 | u64::from(self.offset)
    }

    /// A pointer to the `len` stored bytes at a [location](Pointer::location), without their compression.
    #[must_use]
    pub fn at(location: u64, len: u32, crc: u32) -> Self {
        Pointer::new(FileId::decode((location >> 32) as u32), location as u32, len, crc)
    }

    /// Whether `value` matches the pointer's length and checksum.
    pub(crate) fn leads_to(&self, value: &[u8]) -> bool {
        // A new hasher detects the CPU's features, which takes a quarter as long as hashing a short value.
        static HASHER: LazyLock<crc32fast::Hasher> = LazyLock::new(crc32fast::Hasher::new);
        let mut hasher = HASHER.clone();
        hasher.update(value);
        value.len() == self.len as usize && hasher.finalize() == self.crc
    }
}

/// A value as the index holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// At most [`Value::INLINE_MAX`] bytes, not compressed, stored in the index itself.
    Inline(Bytes),
    /// A pointer to a value in a log segment or a run.
    Pointer(Pointer),
}

impl Value {
    /// Longest value that the index stores itself, bytes.
    pub const INLINE_MAX: usize = 64;

    /// Uncompressed length of the value, bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Value::Inline(bytes) => bytes.len(),
            Value::Pointer(pointer) => {
                pointer.compression.map_or(pointer.len, Compression::original_len) as usize
            }
        }
    }

    /// How the value is compressed; `None` if it is not. Inline values never are.
    #[must_use]
    pub fn compression(&self) -> Option<Compression> {
        match self {
            Value::Inline(_) => None,
            Value::Pointer(pointer) => pointer.compression,
        }
    }

    /// Whether the value is empty; an empty value is not an absent one.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
