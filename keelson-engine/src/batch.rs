//! What an entry of the log says: a batch of transactions, each a list of effects.
//!
//! An entry carries effects, not requests: a replica applies them without reading. A batch is encoded
//! once by whoever evaluates, travels as those bytes, lies in the log as those bytes, and the values in it
//! are never copied again: the index points into them.
//!
//! LAYOUT of a batch (little-endian; `varint` is LEB128, `zigzag` a varint of the zig-zag form)
//! ```text
//! | kind u8 = 2 | fence_term u64 | fence_gen u32 | seq u64 | s0_seen u64 | lease_time_ms u64 | wall_time_ms u64 | n_items u32 |
//! | n_ops varint, >= 1 | op ... |                                                    item: a transaction
//! | 0 u8 | len varint | bytes |                                                      item: a note
//! op: | flags u8 | key_len varint | key | old_lease zigzag |                                   both kinds
//!     | create zigzag | version varint | lease zigzag | value_len varint |                           put only
//!     | original_len varint | dictionary varint |                                              if compressed
//!     | value_crc u32 | value |                                                                put only
//! flags: bit 0 tombstone, bit 1 creates the key (weight +1; create is this revision and stored as 0), bit 2 compressed
//! ```
//! Each transaction is one revision and has at least one op; `sub` of an op is its position in it. A note is
//! a change of replicated state that is not a key (a lease, a compaction); its bytes belong to the layer above.
//! Items take effect in order. The first byte tells a batch from what else an entry of the log may hold.
//! The decoder takes any bytes without panicking: what does not decode is [`Malformed`].

mod deletions;

use bytes::{BufMut, Bytes, BytesMut};

pub(crate) use self::deletions::{Deletions, DeletionsEncoder};
use crate::encoding::fields::Fields;
pub use crate::encoding::varint::{put_varint, unzigzag, zigzag};
use crate::types::{Compression, FileId, Pointer, Value};

/// Bytes of the header of a batch.
pub const HEADER_LEN: usize = 49;

/// First byte of every batch.
pub const KIND_BATCH: u8 = 2;

const TOMBSTONE: u8 = 1;
const CREATES: u8 = 1 << 1;
const COMPRESSED: u8 = 1 << 2;

/// The bytes do not decode as a batch; the caller knows which file and offset they came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed batch: {0}")]
pub struct Malformed(pub &'static str);

/// What orders a batch: see the fence rule in docs/internals/replication.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Header {
    /// Raft term of the fence under which the batch was evaluated.
    pub fence_term: u64,
    /// Generation of that fence within its term.
    pub fence_gen: u32,
    /// Number of the batch after its fence; applied only if it is the last applied one + 1.
    pub seq: u64,
    /// Index of the home group that the evaluator had applied.
    pub s0_seen: u64,
    /// Lease time of the leader when it proposed, milliseconds; it never goes back.
    pub lease_time_ms: u64,
    /// When the leader proposed it, by its calendar, milliseconds since 1970; it goes back if that does. Nothing is decided by it:
    /// it says which revision was the newest at some time of a day.
    pub wall_time_ms: u64,
}

/// One change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Op {
    /// The user's key.
    pub key: Bytes,
    /// Lease that held the key before this change, 0 for none: its attachment ends.
    pub old_lease: i64,
    /// What becomes of the key.
    pub change: Change,
}

/// An [`Op`] that borrows its key and value.
pub(crate) struct OpRef<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) old_lease: i64,
    /// `None` for a deletion.
    pub(crate) put: Option<PutRef<'a>>,
}

/// The encoded fields of [`Change::Put`].
pub(crate) struct PutRef<'a> {
    pub(crate) create: Option<i64>,
    pub(crate) version: i64,
    pub(crate) lease: i64,
    pub(crate) value: &'a [u8],
    pub(crate) value_crc: u32,
}

/// An [`Op`] as the log has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredOp {
    /// Its value and checksum are those of the stored bytes.
    pub op: Op,
    /// How its value is compressed; see [`crate::Engine::decompress`].
    pub compression: Option<Compression>,
}

impl StoredOp {
    /// Its value for the index, if its batch begins at `body_offset` of the segment `segment`; `None` for a deletion. An inline value is a
    /// slice of the batch.
    #[must_use]
    pub fn index_value(&self, segment: u32, body_offset: u32) -> Option<Value> {
        let Change::Put { value, value_crc, value_at, .. } = &self.op.change else { return None };
        if value.len() <= Value::INLINE_MAX && self.compression.is_none() {
            return Some(Value::Inline(value.clone()));
        }
        let (file, offset) = (FileId::segment(segment), body_offset + value_at);
        let len = u32::try_from(value.len()).expect("a value lies in one batch");
        Some(Value::Pointer(Pointer::new(file, offset, len, *value_crc).with_compression(self.compression)))
    }
}

/// What an [`Op`] does to its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The key ends; weight −1.
    Delete,
    /// The key gets a value.
    Put {
        /// Revision that created the key; `None` if it is this one (weight +1).
        create: Option<i64>,
        /// etcd's version: 1 at creation, +1 with each put.
        version: i64,
        /// Lease that holds the key from now on, 0 for none.
        lease: i64,
        /// The value.
        value: Bytes,
        /// CRC-32 of the value.
        value_crc: u32,
        /// Offset of the value in the batch's bytes; filled by the decoder, ignored by the encoder.
        value_at: u32,
    },
}

impl Change {
    /// What the change adds to the number of keys: +1 create, 0 update, −1 delete.
    #[must_use]
    pub fn weight(&self) -> i8 {
        match self {
            Change::Delete => -1,
            Change::Put { create: None, .. } => 1,
            Change::Put { .. } => 0,
        }
    }
}

/// What [`Decoder::next_item`] found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item {
    /// A transaction; its ops are in the caller's list.
    Txn,
    /// Bytes of the layer above.
    Note(Bytes),
}

/// Writes a batch, item by item.
#[derive(Debug)]
pub struct Encoder {
    buffer: BytesMut,
    items: u32,
    /// Bytes that compression has saved.
    saved: usize,
}

impl Encoder {
    /// An encoder with room for `capacity` bytes.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        let mut buffer = BytesMut::with_capacity(capacity.max(HEADER_LEN));
        buffer.put_bytes(0, HEADER_LEN);
        Encoder { buffer, items: 0, saved: 0 }
    }

    /// Bytes written so far, with the header.
    #[must_use]
    pub fn len(&self) -> usize {
        self.buffer.len()
    }

    /// As [`Encoder::len`], if no value were compressed. Limits on a batch apply to this, since readers decompress it.
    #[must_use]
    pub fn original_len(&self) -> usize {
        self.buffer.len() + self.saved
    }

    /// Whether no item was written yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.items == 0
    }

    /// Appends one note.
    pub fn note(&mut self, bytes: &[u8]) {
        self.items += 1;
        self.buffer.put_u8(0);
        put_varint(&mut self.buffer, bytes.len() as u64);
        self.buffer.put_slice(bytes);
    }

    /// Appends one transaction.
    ///
    /// # Panics
    /// If `ops` is empty: what changes nothing is not logged.
    pub fn txn(&mut self, ops: &[Op]) {
        self.compressed_txn(ops, |_, _| None);
    }

    /// As [`Encoder::txn`]. `compress` is given each key and value, like [`crate::compression::Compressor::compress`].
    ///
    /// # Panics
    /// If `ops` is empty.
    pub fn compressed_txn(
        &mut self,
        ops: &[Op],
        compress: impl FnMut(&[u8], &[u8]) -> Option<(Vec<u8>, Compression)>,
    ) {
        self.txn_with(ops, compress, |_, value_crc| value_crc);
    }

    /// As [`Encoder::compressed_txn`], but ignores each `value_crc` and checksums the stored bytes itself. The
    /// original of a compressed value then needs no checksum.
    ///
    /// # Panics
    /// If `ops` is empty.
    pub fn checksummed_txn(
        &mut self,
        ops: &[Op],
        compress: impl FnMut(&[u8], &[u8]) -> Option<(Vec<u8>, Compression)>,
    ) {
        self.txn_with(ops, compress, |value, _| crc32fast::hash(value));
    }

    /// `checksum` is given each value that stays uncompressed, and its op's `value_crc`.
    #[inline]
    fn txn_with(
        &mut self,
        ops: &[Op],
        mut compress: impl FnMut(&[u8], &[u8]) -> Option<(Vec<u8>, Compression)>,
        checksum: impl Fn(&[u8], u32) -> u32,
    ) {
        self.begin_txn(ops.len());
        for op in ops {
            let (put, compressed) = match op.change {
                Change::Delete => (None, None),
                Change::Put { create, version, lease, ref value, value_crc, .. } => {
                    let compressed = compress(&op.key, value);
                    let value_crc = if compressed.is_some() { 0 } else { checksum(value, value_crc) };
                    (Some(PutRef { create, version, lease, value, value_crc }), compressed)
                }
            };
            self.op(&OpRef { key: &op.key, old_lease: op.old_lease, put }, compressed.as_ref());
        }
    }

    /// Starts a transaction; `ops` calls of [`Encoder::op`] follow.
    #[inline]
    pub(crate) fn begin_txn(&mut self, ops: usize) {
        assert!(ops > 0, "a logged transaction changes something");
        self.items += 1;
        put_varint(&mut self.buffer, ops as u64);
    }

    #[inline(always)] // `txn` then has no branches for compression.
    pub(crate) fn op(&mut self, op: &OpRef<'_>, compressed: Option<&(Vec<u8>, Compression)>) {
        let buffer = &mut self.buffer;
        let flags = match op.put {
            None => TOMBSTONE,
            Some(PutRef { create: None, .. }) => CREATES,
            Some(_) => 0,
        };
        buffer.put_u8(if compressed.is_some() { flags | COMPRESSED } else { flags });
        put_varint(buffer, op.key.len() as u64);
        buffer.put_slice(op.key);
        put_varint(buffer, zigzag(op.old_lease));
        let Some(PutRef { create, version, lease, value, value_crc }) = op.put else { return };
        put_varint(buffer, zigzag(create.unwrap_or(0)));
        put_varint(buffer, version.cast_unsigned());
        put_varint(buffer, zigzag(lease));
        let (stored, crc) = match compressed {
            None => {
                put_varint(buffer, value.len() as u64);
                (value, value_crc)
            }
            Some((frame, compression)) => {
                put_varint(buffer, frame.len() as u64);
                put_varint(buffer, compression.original_len().into());
                put_varint(buffer, compression.dictionary().into());
                self.saved += value.len().saturating_sub(frame.len());
                (&frame[..], crc32fast::hash(frame))
            }
        };
        buffer.put_u32_le(crc);
        buffer.put_slice(stored);
    }

    /// Ends the batch.
    #[must_use]
    pub fn finish(mut self, header: &Header) -> Bytes {
        let mut head = &mut self.buffer[..HEADER_LEN];
        head.put_u8(KIND_BATCH);
        head.put_u64_le(header.fence_term);
        head.put_u32_le(header.fence_gen);
        head.put_u64_le(header.seq);
        head.put_u64_le(header.s0_seen);
        head.put_u64_le(header.lease_time_ms);
        head.put_u64_le(header.wall_time_ms);
        head.put_u32_le(self.items);
        // The log keeps the batch in memory, and counts only its length.
        let is_oversized = self.saved > 0 && self.buffer.capacity() > self.buffer.len() / 4 * 5;
        if is_oversized { Bytes::copy_from_slice(&self.buffer) } else { self.buffer.freeze() }
    }
}

/// Reads a batch; keys and values are slices of its bytes, not copies.
#[derive(Debug, Clone)]
pub struct Decoder {
    bytes: Bytes,
    at: usize,
    header: Header,
    items_left: u32,
}

impl Decoder {
    /// Starts reading `bytes`.
    ///
    /// # Errors
    /// [`Malformed`] if there is no whole header.
    pub fn new(bytes: Bytes) -> Result<Self, Malformed> {
        if bytes.len() < HEADER_LEN {
            return Err(Malformed("truncated header"));
        }
        if bytes[0] != KIND_BATCH {
            return Err(Malformed("not a batch"));
        }
        let u64_at = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("8 bytes"));
        let u32_at = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("4 bytes"));
        let header = Header {
            fence_term: u64_at(1),
            fence_gen: u32_at(9),
            seq: u64_at(13),
            s0_seen: u64_at(21),
            lease_time_ms: u64_at(29),
            wall_time_ms: u64_at(37),
        };
        let items_left = u32_at(45);
        Ok(Decoder { bytes, at: HEADER_LEN, header, items_left })
    }

    /// The header.
    #[must_use]
    pub fn header(&self) -> Header {
        self.header
    }

    /// Items still to be read.
    #[must_use]
    pub fn items_left(&self) -> u32 {
        self.items_left
    }

    /// Whether the next item is a note.
    #[must_use]
    pub fn is_at_note(&self) -> bool {
        self.items_left > 0 && self.bytes.get(self.at) == Some(&0)
    }

    /// Reads the next item; `None` at the end. The ops of a transaction replace what `ops` held.
    ///
    /// # Errors
    /// [`Malformed`] if the bytes end early, are left over, or a field is out of range. Also at a compressed value, which only
    /// [`Decoder::next_stored`] returns.
    pub fn next_item(&mut self, ops: &mut Vec<Op>) -> Result<Option<Item>, Malformed> {
        self.next_with(ops, |StoredOp { op, compression }| match compression {
            None => Ok(op),
            Some(_) => Err(Malformed("unexpected compressed value")),
        })
    }

    /// As [`Decoder::next_item`], for a batch that may have compressed values. They stay compressed.
    ///
    /// # Errors
    /// [`Malformed`] if the bytes end early, are left over, or a field is out of range.
    pub fn next_stored(&mut self, ops: &mut Vec<StoredOp>) -> Result<Option<Item>, Malformed> {
        self.next_with(ops, Ok)
    }

    /// The ops of a batch that consists of one transaction, decoded one by one.
    pub(crate) fn into_ops(mut self) -> Result<impl Iterator<Item = Result<StoredOp, Malformed>>, Malformed> {
        match (self.items_left, self.varint()?) {
            (1, ops @ 1..) => Ok((0..ops).map(move |_| self.op())),
            _ => Err(Malformed("expected exactly one transaction")),
        }
    }

    fn next_with<T>(
        &mut self,
        ops: &mut Vec<T>,
        convert: impl Fn(StoredOp) -> Result<T, Malformed>,
    ) -> Result<Option<Item>, Malformed> {
        ops.clear();
        if self.items_left == 0 {
            return if self.at == self.bytes.len() {
                Ok(None)
            } else {
                Err(Malformed("trailing bytes after the last item"))
            };
        }
        self.items_left -= 1;
        let n_ops = self.varint()?;
        if n_ops == 0 {
            let len = self.length()?;
            return Ok(Some(Item::Note(self.take(len)?)));
        }
        for _ in 0..n_ops {
            ops.push(convert(self.op()?)?);
        }
        Ok(Some(Item::Txn))
    }

    #[inline]
    fn op(&mut self) -> Result<StoredOp, Malformed> {
        let [flags] = self.array()?;
        if flags != TOMBSTONE && flags & !(CREATES | COMPRESSED) != 0 {
            return Err(Malformed("unknown op flags"));
        }
        let key_len = self.length()?;
        let key = self.take(key_len)?;
        let old_lease = unzigzag(self.varint()?);
        if flags == TOMBSTONE {
            return Ok(StoredOp { op: Op { key, old_lease, change: Change::Delete }, compression: None });
        }
        let create = unzigzag(self.varint()?);
        let version = self.varint()?.cast_signed();
        let lease = unzigzag(self.varint()?);
        let value_len = self.length()?;
        let compression = if flags & COMPRESSED == 0 { None } else { Some(self.compression()?) };
        let value_crc = u32::from_le_bytes(self.array()?);
        let value_at = u32::try_from(self.at).map_err(|_| Malformed("batch is 4 GiB or larger"))?;
        let value = self.take(value_len)?;
        let create = (flags & CREATES == 0).then_some(create);
        let change = Change::Put { create, version, lease, value, value_crc, value_at };
        Ok(StoredOp { op: Op { key, old_lease, change }, compression })
    }

    fn compression(&mut self) -> Result<Compression, Malformed> {
        let (original_len, dictionary) = (self.varint()?, u32::try_from(self.varint()?).ok());
        let compression = dictionary.and_then(|dictionary| Compression::new(original_len, dictionary));
        compression.ok_or(Malformed("compression field out of range"))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let array = *self.bytes[self.at..].first_chunk().ok_or(Malformed("truncated field"))?;
        self.at += N;
        Ok(array)
    }

    fn take(&mut self, len: usize) -> Result<Bytes, Malformed> {
        if self.bytes.len() - self.at < len {
            return Err(Malformed("truncated field"));
        }
        let taken = self.bytes.slice(self.at..self.at + len);
        self.at += len;
        Ok(taken)
    }

    fn length(&mut self) -> Result<usize, Malformed> {
        usize::try_from(self.varint()?).map_err(|_| Malformed("length out of range"))
    }

    fn varint(&mut self) -> Result<u64, Malformed> {
        let mut fields = Fields::new(&self.bytes, self.at);
        let value = fields.varint().map_err(Malformed)?;
        self.at = self.bytes.len() - fields.left();
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn op() -> impl Strategy<Value = Op> {
        let bytes = |max| proptest::collection::vec(any::<u8>(), 0..max).prop_map(Bytes::from);
        let put = (proptest::option::of(1i64..), 1i64.., any::<i64>(), bytes(200)).prop_map(
            |(create, version, lease, value)| {
                let value_crc = crc32fast::hash(&value);
                Change::Put { create, version, lease, value, value_crc, value_at: 0 }
            },
        );
        (bytes(40), any::<i64>(), prop_oneof![Just(Change::Delete), put])
            .prop_map(|(key, old_lease, change)| Op { key, old_lease, change })
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn decoding_gives_back_what_was_encoded(
            txns in proptest::collection::vec(proptest::collection::vec(op(), 1..6), 0..6),
            numbers in any::<(u64, u32, u64, u64, u64, u64)>(),
        ) {
            let (fence_term, fence_gen, seq, s0_seen, lease_time_ms, wall_time_ms) = numbers;
            let header = Header { fence_term, fence_gen, seq, s0_seen, lease_time_ms, wall_time_ms };
            let mut encoder = Encoder::new(64);
            for txn in &txns {
                encoder.txn(txn);
                encoder.note(&txn[0].key);
            }
            let bytes = encoder.finish(&header);
            let mut decoder = Decoder::new(bytes.clone()).unwrap();
            prop_assert_eq!(decoder.header(), header);
            let mut ops = Vec::new();
            for txn in &txns {
                prop_assert_eq!(decoder.next_item(&mut ops).unwrap(), Some(Item::Txn));
                prop_assert_eq!(ops.len(), txn.len());
                for (got, want) in ops.iter_mut().zip(txn) {
                    if let Change::Put { value, value_at, .. } = &mut got.change {
                        let at = *value_at as usize;
                        prop_assert_eq!(&bytes[at..at + value.len()], &value[..]);
                        *value_at = 0;
                    }
                    prop_assert_eq!(&*got, want);
                }
                prop_assert_eq!(decoder.next_item(&mut ops).unwrap(), Some(Item::Note(txn[0].key.clone())));
            }
            prop_assert_eq!(decoder.next_item(&mut ops).unwrap(), None);
        }

        #[test]
        fn any_bytes_are_refused_or_read_without_panic(
            mut bytes in proptest::collection::vec(any::<u8>(), 0..300),
            items in any::<u32>(),
        ) {
            if bytes.len() >= HEADER_LEN {
                bytes[0] = KIND_BATCH;
                bytes[37..41].copy_from_slice(&items.to_le_bytes());
            }
            if let Ok(mut decoder) = Decoder::new(Bytes::from(bytes)) {
                let mut ops = Vec::new();
                while let Ok(Some(_)) = decoder.next_stored(&mut ops) {}
            }
        }
    }

    #[test]
    fn weights_say_how_the_number_of_keys_changes() {
        let put = |create| Change::Put {
            create,
            version: 1,
            lease: 0,
            value: Bytes::new(),
            value_crc: 0,
            value_at: 0,
        };
        for (change, want, why) in
            [(put(None), 1, "creates"), (put(Some(7)), 0, "overwrites"), (Change::Delete, -1, "deletes")]
        {
            assert_eq!(change.weight(), want, "{why}");
        }
    }
}
