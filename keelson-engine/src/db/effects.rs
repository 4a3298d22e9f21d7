//! What a transaction is: in the log an entry of its effects, in the index a write for each key.
//!
//! Each transaction is one entry of group 0, and the entry's index is its revision. So the log needs no map from
//! revisions to places, and what the tables lack after a start is what follows the revision that they reach to.
//!
//! The compaction revision is what the log keeps as the group's vote: of those, too, the latest counts, whatever becomes of the
//! segment that it was written to.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::batch::{Change, Decoder, Encoder, HEADER_LEN, Header, Item, Malformed, Op, StoredOp};
use crate::compression::Compressor;
use crate::error::{Error, Result};
use crate::log::{BODY_BYTES_MAX, Entry, GroupId, Kind, Log, Record};
use crate::table::Write;
use crate::types::{Revision, Space};

/// The group whose entries are the transactions.
pub(super) const GROUP: GroupId = 0;
/// Nobody else ever writes here, so there is one term.
pub(super) const TERM: u64 = 1;

/// What becomes of keys: their new values; `None` deletes.
pub(super) type Writes = BTreeMap<Bytes, Option<Bytes>>;

/// What is known of a key before it is changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Latest {
    /// Revision of its last change; 0 if there was none, or none that compaction has left.
    pub(super) modified: i64,
    /// Revision that created it, and its version; `None` if it does not exist.
    pub(super) alive: Option<(i64, i64)>,
}

impl Latest {
    /// What is known once the key was changed at `revision`: given a value if `puts`, else deleted.
    pub(super) fn after(self, revision: i64, puts: bool) -> Self {
        let (create, version) = self.alive.unwrap_or((revision, 0));
        Latest { modified: revision, alive: puts.then_some((create, version + 1)) }
    }
}

/// The deletion of `keys`.
///
/// # Errors
/// The first error of `keys`; [`Error::TooLarge`] as soon as the keys alone exceed an entry.
pub(super) fn deletions(keys: impl Iterator<Item = Result<Bytes>>) -> Result<Writes> {
    let (mut bytes, bytes_max) = (0, BODY_BYTES_MAX as u64);
    keys.map(|key| {
        let key = key?;
        bytes += key.len() as u64;
        if bytes > bytes_max { Err(Error::TooLarge { bytes, bytes_max }) } else { Ok((key, None)) }
    })
    .collect()
}

/// The body of the entry that stands for `writes`; `latest` tells of each key in turn. `None` if they change nothing.
///
/// # Errors
/// [`Error::TooLarge`], whether or not it would fit compressed.
pub(super) fn encode(writes: &Writes, latest: &[Latest], compressor: &Compressor) -> Result<Option<Bytes>> {
    let mut ops = Vec::with_capacity(writes.len());
    ops.extend(writes.iter().zip(latest).filter_map(|((key, value), latest)| op(key, value, latest)));
    if ops.is_empty() {
        return Ok(None);
    }
    const OVERHEAD: usize = 32;
    let len =
        |(key, value): (&Bytes, &Option<Bytes>)| OVERHEAD + key.len() + value.as_ref().map_or(0, Bytes::len);
    let mut encoder = Encoder::new(HEADER_LEN + writes.iter().map(len).sum::<usize>());
    encoder.compressed_txn(&ops, |key, value| compressor.compress(key, value));
    let (bytes, bytes_max) = (encoder.original_len() as u64, BODY_BYTES_MAX as u64);
    if bytes > bytes_max {
        return Err(Error::TooLarge { bytes, bytes_max });
    }
    Ok(Some(encoder.finish(&Header::default())))
}

fn op(key: &Bytes, value: &Option<Bytes>, latest: &Latest) -> Option<Op> {
    let change = match value {
        // To delete what is not there changes nothing.
        None => latest.alive.map(|_| Change::Delete)?,
        Some(value) => Change::Put {
            create: latest.alive.map(|(create, _)| create),
            version: latest.alive.map_or(1, |(_, version)| version + 1),
            lease: 0,
            value: value.clone(),
            value_crc: crc32fast::hash(value),
            value_at: 0,
        },
    };
    Some(Op { key: key.clone(), old_lease: 0, change })
}

/// The record of the transaction with this revision.
pub(super) fn record(revision: i64, body: Bytes) -> Record {
    Record { group: GROUP, kind: Kind::Entry, term: TERM, index: revision.cast_unsigned(), body }
}

/// The record that gives up revisions below `revision`.
pub(super) fn compaction(revision: i64) -> Record {
    let body = Bytes::copy_from_slice(&revision.to_le_bytes());
    Record { group: GROUP, kind: Kind::Vote, term: TERM, index: 0, body }
}

/// The compaction revision that the log knows; 0 if there was none.
///
/// # Errors
/// [`Error::Corrupt`] if it is no number.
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

/// What the transaction in `entry` changed.
///
/// # Errors
/// [`Error::Corrupt`] if it is none.
pub(super) fn ops(entry: &Entry) -> Result<Vec<StoredOp>> {
    let decode = || {
        let mut decoder = Decoder::new(entry.body.clone())?;
        let mut ops = Vec::new();
        match decoder.next_stored(&mut ops)? {
            Some(Item::Txn) if decoder.items_left() == 0 => Ok(ops),
            _ => Err(Malformed("expected exactly one transaction")),
        }
    };
    decode().map_err(|Malformed(reason)| Error::Corrupt {
        file: format!("segment {}", entry.segment),
        offset: entry.body_offset.into(),
        reason,
    })
}

/// Adds what the index is to take in of the transaction in `entry`.
///
/// # Errors
/// As [`ops`].
pub(super) fn add_writes(entry: &Entry, writes: &mut Vec<Write>) -> Result<()> {
    let main = revision(entry);
    let ops = ops(entry)?;
    writes.reserve(ops.len());
    for (sub, stored) in (0..).zip(ops) {
        let (value, op) = (stored.index_value(entry.segment, entry.body_offset), stored.op);
        let weight = op.change.weight();
        let (create, version) = match op.change {
            Change::Delete => (0, 0),
            Change::Put { create, version, .. } => (create.unwrap_or(main), version),
        };
        let revision = Revision { main, sub };
        writes.push(Write {
            space: Space::Kv,
            key: op.key,
            revision,
            create,
            version,
            lease: 0,
            weight,
            value,
        });
    }
    Ok(())
}
