//! Encodes a transaction of the embedded store as a log entry, and decodes an entry into one index write per
//! key.
//!
//! Each transaction is one entry of group 0, and the entry's index is its revision. So no map from revisions
//! to log positions is needed, and recovery replays exactly the entries after the last flushed revision.
//!
//! The compaction revision is stored in the group's vote record, because the log retains the latest vote even
//! after its segment is reclaimed.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Keys;
use super::scope::{NAMED, PerSpace, prefix_len};
use super::write_key::WriteKey;
use crate::batch::{
    Change, Decoder, Deletions, DeletionsEncoder, Encoder, HEADER_LEN, Header, Malformed, OpRef, PutRef,
    StoredOp,
};
use crate::compression::Compressor;
use crate::error::{Error, Result};
use crate::log::{BODY_BYTES_MAX, Entry, GroupId, Kind, Log, Record};
use crate::table::Write;
use crate::table::key::prefetch;
use crate::types::{Revision, Space};

/// The group whose entries are the transactions.
pub(super) const GROUP: GroupId = 0;
/// The log has a single writer and no elections, so the term is constant.
pub(super) const TERM: u64 = 1;

/// The `old_lease` value that marks an op's key as belonging to a named keyspace. The field is free: an
/// embedded store has no leases.
const IN_NAMED: i64 = 1;

/// New values by key; `None` deletes.
pub(super) type SpaceWrites = BTreeMap<WriteKey, Option<Bytes>>;
/// All writes of a transaction, by key space and index key.
pub(super) type Writes = PerSpace<SpaceWrites>;

impl Writes {
    pub(super) fn len(&self) -> usize {
        self[Space::Kv].len() + self[NAMED].len()
    }

    /// Iterates over the writes in index order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Space, &Bytes, &Option<Bytes>)> {
        let of = |space| self[space].iter().map(move |(key, value)| (space, key.bytes(), value));
        of(Space::Kv).chain(of(NAMED))
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = (Space, &Bytes)> {
        self.iter().map(|(space, key, _)| (space, key))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Option<Bytes>> {
        self.iter().map(|(_, _, value)| value)
    }
}

/// The state of a key before a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Latest {
    /// Revision of the key's last change; 0 if there was none, or compaction has discarded it.
    pub(super) modified: i64,
    /// Revision at which the key was created; 0 if it does not exist.
    pub(super) create: i64,
    /// Number of puts since the key was created; 0 if it does not exist.
    pub(super) version: i64,
}

impl Latest {
    /// The state after a change at `revision`: a put if `puts`, else a deletion.
    pub(super) fn after(self, revision: i64, puts: bool) -> Self {
        let create = if self.exists() { self.create } else { revision };
        let (create, version) = if puts { (create, self.version + 1) } else { (0, 0) };
        Latest { modified: revision, create, version }
    }

    /// Whether writing `value` changes the key. Every write does, except the deletion of a missing key.
    pub(super) fn is_changed_by(self, value: &Option<Bytes>) -> bool {
        value.is_some() || self.exists()
    }

    fn exists(self) -> bool {
        self.version > 0
    }
}

/// Builds the writes that delete `keys`.
///
/// # Errors
/// The first error of `keys`; [`Error::TooLarge`] as soon as the keys alone exceed an entry.
pub(super) fn deletions(keys: impl Iterator<Item = Result<Bytes>>) -> Result<SpaceWrites> {
    let (mut bytes, bytes_max) = (0, BODY_BYTES_MAX as u64);
    keys.map(|key| {
        let key = key?;
        bytes += key.len() as u64;
        if bytes > bytes_max {
            Err(Error::TooLarge { bytes, bytes_max })
        } else {
            Ok((WriteKey::new(key), None))
        }
    })
    .collect()
}

/// The body of the log entry for `writes`; `None` if they change nothing. `latest` has the state of each key,
/// in order.
///
/// # Errors
/// [`Error::TooLarge`] if the uncompressed body exceeds the size limit, even if it would fit after
/// compression.
pub(super) fn encode(writes: &Writes, latest: &[Latest], compressor: &Compressor) -> Result<Option<Bytes>> {
    const OVERHEAD: usize = 32;
    const PREFETCHED: usize = 32;
    let changes = || writes.iter().zip(latest).filter(|((_, _, value), latest)| latest.is_changed_by(value));
    let (mut ops, mut len) = (0, HEADER_LEN);
    for ((_, key, value), _) in changes() {
        ops += 1;
        len += OVERHEAD + key.len() + value.as_ref().map_or(0, Bytes::len);
    }
    if ops == 0 {
        return Ok(None);
    }
    let mut encoder = Encoder::new(len);
    encoder.begin_txn(ops);
    let mut ahead = changes();
    for (at, ((space, key, value), latest)) in changes().enumerate() {
        // The values lie in memory in the order of the puts, not of their keys.
        if ops > PREFETCHED && at % PREFETCHED == 0 {
            ahead
                .by_ref()
                .take(PREFETCHED)
                .for_each(|((_, _, value), _)| prefetch(value.as_deref().unwrap_or_default()));
        }
        let compressed =
            value.as_ref().and_then(|value| compressor.compress(&key[prefix_len(space, key)..], value));
        encoder.op(&op(space, key, value.as_deref(), latest), compressed.as_ref());
    }
    let (bytes, bytes_max) = (encoder.original_len() as u64, BODY_BYTES_MAX as u64);
    if bytes > bytes_max {
        return Err(Error::TooLarge { bytes, bytes_max });
    }
    Ok(Some(encoder.finish(&Header::default())))
}

/// Encodes the deletion of `keys`, which are index keys of `space`; `None` if there are none.
///
/// # Errors
/// The first error of `keys`; [`Error::TooLarge`] as soon as they exceed an entry.
pub(super) fn encode_deletions(space: Space, mut keys: Keys<'_>) -> Result<Option<Deletions>> {
    let mut encoder = DeletionsEncoder::new(old_lease(space));
    while let Some(key) = keys.next_ref().transpose()? {
        let (bytes, bytes_max) = (encoder.add(key) as u64, BODY_BYTES_MAX as u64);
        if bytes > bytes_max {
            return Err(Error::TooLarge { bytes, bytes_max });
        }
    }
    Ok(encoder.finish(&Header::default()))
}

/// The keys and the space of a transaction that only deletes, in one space, at least `keys_min` keys.
pub(super) fn as_deletions(entry: &Entry, keys_min: usize) -> Option<(Space, Deletions)> {
    let deletions = Deletions::parse(&entry.body, keys_min)?;
    Some((space_of(deletions.old_lease())?, deletions))
}

fn old_lease(space: Space) -> i64 {
    if space == NAMED { IN_NAMED } else { 0 }
}

fn space_of(old_lease: i64) -> Option<Space> {
    match old_lease {
        0 => Some(Space::Kv),
        IN_NAMED => Some(NAMED),
        _ => None,
    }
}

fn op<'a>(space: Space, key: &'a [u8], value: Option<&'a [u8]>, latest: &Latest) -> OpRef<'a> {
    let put = value.map(|value| PutRef {
        create: latest.exists().then_some(latest.create),
        version: latest.version + 1,
        lease: 0,
        value,
        value_crc: crc32fast::hash(value),
    });
    OpRef { key, old_lease: old_lease(space), put }
}

/// Builds the log record for the transaction `body`. The revision is the record's index.
pub(super) fn record(revision: i64, body: Bytes) -> Record {
    Record { group: GROUP, kind: Kind::Entry, term: TERM, index: revision.cast_unsigned(), body }
}

/// The record that compacts revisions below `revision`.
pub(super) fn compaction(revision: i64) -> Record {
    let body = Bytes::copy_from_slice(&revision.to_le_bytes());
    Record { group: GROUP, kind: Kind::Vote, term: TERM, index: 0, body }
}

/// The compaction revision recorded in the log; 0 if there is none.
///
/// # Errors
/// [`Error::Corrupt`] if the record does not decode.
pub(super) fn compacted(log: &Log) -> Result<i64> {
    let Some(body) = log.vote(GROUP) else { return Ok(0) };
    let bytes = <[u8; 8]>::try_from(&body[..]);
    let (file, reason) = ("log".to_owned(), "invalid compaction revision");
    bytes.map(i64::from_le_bytes).map_err(|_| Error::Corrupt { file, offset: 0, reason })
}

/// The revision of a transaction's entry.
pub(super) fn revision(entry: &Entry) -> i64 {
    entry.index.cast_signed()
}

/// The ops of the transaction in `entry`, each with the space of its key.
///
/// # Errors
/// [`Error::Corrupt`] if it does not decode.
pub(super) fn ops(entry: &Entry) -> Result<impl Iterator<Item = Result<(Space, StoredOp)>>> {
    let corrupt = |Malformed(reason)| Error::Corrupt {
        file: format!("segment {}", entry.segment),
        offset: entry.body_offset.into(),
        reason,
    };
    let ops = Decoder::new(entry.body.clone()).and_then(Decoder::into_ops).map_err(corrupt)?;
    Ok(ops.map(move |stored| {
        let stored = stored.map_err(corrupt)?;
        let space =
            space_of(stored.op.old_lease).ok_or_else(|| corrupt(Malformed("unknown kind of keyspace")))?;
        Ok((space, stored))
    }))
}

/// Calls `add` with each write to the index that the transaction in `entry` makes.
///
/// # Errors
/// As [`ops`].
pub(super) fn for_each_write(entry: &Entry, mut add: impl FnMut(Write)) -> Result<()> {
    let main = revision(entry);
    for (sub, stored) in (0..).zip(ops(entry)?) {
        let (space, stored) = stored?;
        let (value, op) = (stored.index_value(entry.segment, entry.body_offset), stored.op);
        let weight = op.change.weight();
        let (create, version) = match op.change {
            Change::Delete => (0, 0),
            Change::Put { create, version, .. } => (create.unwrap_or(main), version),
        };
        let revision = Revision { main, sub };
        add(Write { space, key: op.key, revision, create, version, lease: 0, weight, value });
    }
    Ok(())
}
