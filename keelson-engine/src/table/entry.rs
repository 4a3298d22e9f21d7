//! What the index stores: versions of keys; what it is given: writes; what it gives back: key metadata.

use bytes::Bytes;

use crate::types::{FileId, Revision, Space, Value};

/// One change of one key, as the applier hands it over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The keyspace.
    pub space: Space,
    /// The key; copied if it is kept, so it may be a slice of a large buffer.
    pub key: Bytes,
    /// When the change happened. Ascending for each key; a second write of a key at the same revision
    /// replaces the first and their weights add up.
    pub revision: Revision,
    /// Revision that created the key; 0 for a tombstone.
    pub create: i64,
    /// etcd's version: 1 at creation, +1 with each put; 0 for a tombstone.
    pub version: i64,
    /// Lease that holds the key, 0 for none.
    pub lease: i64,
    /// What the change adds to the number of keys: +1 create, 0 update, -1 delete.
    pub weight: i8,
    /// The value; `None` is a tombstone.
    pub value: Option<Value>,
}

/// A version of a key, without its value's bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyMeta {
    /// The key.
    pub key: Bytes,
    /// Revision that created it.
    pub create: i64,
    /// Revision of the change that wrote this version, also if it was adopted later.
    pub modified: Revision,
    /// etcd's version: 1 at creation, +1 with each put.
    pub version: i64,
    /// Lease that holds the key, 0 for none.
    pub lease: i64,
    /// Where the value is; `None` is a tombstone, which only a history shows.
    pub value: Option<Value>,
}

/// A version as memtable and tables keep it; its key stands beside it.
///
/// Its position is two fields, since a [`Revision`] has padding that would make every version longer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Version {
    /// Main revision of its position: when the change or the transfer happened.
    pub(crate) main: i64,
    /// Sub-revision of its position.
    pub(crate) sub: u32,
    /// Of an adopted version: the position of the change that wrote it, in another store.
    pub(crate) origin: Option<Box<Revision>>,
    /// Revision that created the key.
    pub(crate) create: i64,
    /// etcd's version.
    pub(crate) version: i64,
    /// Lease that holds the key, 0 for none.
    pub(crate) lease: i64,
    /// What this version, and the dropped ones whose weight it took over, add to the number of keys.
    pub(crate) weight: i32,
    /// The value; `None` is a tombstone.
    pub(crate) value: Option<Value>,
}

const _: () = assert!(size_of::<Version>() <= 88, "a memtable holds millions of versions");

impl Version {
    /// The version that `write` makes. An inline value is copied, so that it holds no log buffer.
    pub(crate) fn of(write: &Write) -> Self {
        let value = match &write.value {
            Some(Value::Inline(bytes)) => Some(Value::Inline(Bytes::copy_from_slice(bytes))),
            other => other.clone(),
        };
        Version {
            main: write.revision.main,
            sub: write.revision.sub,
            origin: None,
            create: write.create,
            version: write.version,
            lease: write.lease,
            weight: i32::from(write.weight),
            value,
        }
    }

    /// Its position, by which the versions of a key are sorted.
    pub(crate) fn revision(&self) -> Revision {
        Revision { main: self.main, sub: self.sub }
    }

    /// The position of the change that wrote it.
    pub(crate) fn modified(&self) -> Revision {
        self.origin.as_deref().copied().unwrap_or(self.revision())
    }

    /// Whether it adopts or releases its key.
    pub(crate) fn is_transfer(&self) -> bool {
        self.sub >= Revision::FIRST_TRANSFER_SUB
    }

    /// Whether it comes after all changes of revision `main`. The transfers at `main` do.
    pub(crate) fn is_after(&self, main: i64) -> bool {
        self.revision() >= Revision::first_transfer(main)
    }

    /// Whether the version says that the key ended.
    pub(crate) fn is_tombstone(&self) -> bool {
        self.value.is_none()
    }

    /// The file that the value lies in, and its length there, if it is not stored here.
    pub(crate) fn stored_bytes(&self) -> Option<(FileId, u64)> {
        match &self.value {
            Some(Value::Pointer(pointer)) => Some((pointer.file, u64::from(pointer.len))),
            _ => None,
        }
    }
}

/// A version together with its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) key: Bytes,
    pub(crate) version: Version,
}

impl Found {
    /// The face of it that readers get.
    #[inline]
    pub(crate) fn into_meta(self) -> KeyMeta {
        let Found { key, version } = self;
        KeyMeta {
            key,
            create: version.create,
            modified: version.modified(),
            version: version.version,
            lease: version.lease,
            value: version.value,
        }
    }
}

#[cfg(test)]
impl Write {
    /// The first version of a key without a lease, and the first change of revision `main`.
    pub(crate) fn first(key: impl Into<Bytes>, main: i64, weight: i8, value: Option<Value>) -> Write {
        let (key, revision) = (key.into(), Revision { main, sub: 0 });
        Write { space: Space::Kv, key, revision, create: main, version: 1, lease: 0, weight, value }
    }
}
