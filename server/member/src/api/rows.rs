//! Encodes a range response in chunks, without holding the whole message in memory. A row is one key-value
//! pair.
//!
//! A gRPC message starts with its length. So the length is first computed from the index, unless the response
//! fits in one chunk. Each chunk is then read when the connection can send it. A chunk ([`Piece`]) is encoded
//! later, on any thread, and its values are decompressed straight into its buffer.
//!
//! The response to a compressed request is compressed only if it fits in one chunk, since the compressed
//! length of a longer one is not known in advance. gRPC allows that choice per message.
//!
//! INVARIANT: a message has exactly its announced length, even if a read fails. If the error status arrived
//! in the middle of a message, grpc-go would report `Internal: unexpected EOF` instead. So the message is
//! padded by repeating the field `more = true`, which is correct for the rows already sent, and the status
//! follows.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{self, WireType};
use raft::{Budget, RangePieces, RowSize, StoredRow, StoredRows};
use tonic::Status;
use tonic::codec::CompressionEncoding;

use super::framing;
use crate::protocol::error::{Refusal, status};
use crate::protocol::pb::etcdserverpb::{RangeResponse, ResponseHeader};

/// The protobuf field number of `RangeResponse.kvs`.
const KVS: u32 = 2;
/// The tag of the field `more` of `RangeResponse`.
const MORE_TAG: u8 = 3 << 3;
/// Maximum size in bytes of one chunk of the padding that completes a message after a failed read.
const FILLER_BYTES_MAX: u64 = 16 * 1024;
/// The protobuf field number of `RangeStreamResponse.range_response`.
const RANGE_RESPONSE: u32 = 1;

/// The type and compression of a response message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Form {
    /// Whether the message is a `RangeStreamResponse` rather than a `RangeResponse`.
    pub(super) is_chunk: bool,
    /// How the request was compressed.
    pub(super) compression: Option<CompressionEncoding>,
}

/// The first chunk of a message, which is usually the whole message.
pub(super) struct Begun {
    pub(super) piece: Piece,
    /// Length of the whole message.
    pub(super) len: u64,
    /// The unread remainder of the message, if any. It must be read from the same `RangePieces` as the first
    /// chunk.
    pub(super) rest: Option<Rest>,
    /// Whether this is the last message, which carries `header`, `count` and `more`.
    pub(super) is_last: bool,
}

/// Reads the first chunk of a response message from `pieces`, and computes the message's length. `pieces`
/// limits the rows per message.
///
/// # Errors
/// Those of [`RangePieces::next`] and [`Refusal::AnswerTooLarge`], as gRPC statuses.
pub(super) async fn begin(
    pieces: &mut RangePieces,
    header: Option<ResponseHeader>,
    form: Form,
    budget: &Budget,
) -> Result<Begun, Status> {
    let failed = |error: raft::Error| status(&error);
    let (rows, last) = pieces.next_stored(budget.piece_bytes()).await.map_err(failed)?;
    let (to_come, more) = match last {
        Some(more) => (0, more),
        None => pieces.measure(row_len).await.map_err(failed)?,
    };
    let is_last = !more || !pieces.is_cut();
    // protobuf allows any field order, but etcd encodes by field number, which puts the rows between these
    // two parts.
    let mut begin = RangeResponse::default();
    let mut end = Bytes::new();
    if is_last {
        begin.header = header;
        end =
            RangeResponse { more, count: pieces.count(), ..RangeResponse::default() }.encode_to_vec().into();
    }
    let rows_bytes = rows_len(&rows);
    let len = (begin.encoded_len() + rows_bytes + end.len()) as u64 + to_come;
    let (mut head, len) = prefixed(len, begin.encoded_len(), form.is_chunk)?;
    begin.encode_raw(&mut head);
    let (end, compression, rest) = match last {
        Some(_) => (end, form.compression, None),
        None => (Bytes::new(), None, Some(Rest { to_come, end })),
    };
    let piece = Piece { head: head.freeze(), rows, rows_bytes, end, compression, missing: 0 };
    Ok(Begun { piece, len, rest, is_last })
}

/// Encodes a response that is entirely in memory.
///
/// # Errors
/// [`Refusal::AnswerTooLarge`].
pub(super) fn whole(response: &RangeResponse, form: Form) -> Result<Bytes, Refusal> {
    let len = response.encoded_len();
    let (mut message, _) = prefixed(len as u64, len, form.is_chunk)?;
    response.encode_raw(&mut message);
    Ok(framing::packed(message.freeze(), form.compression))
}

/// Starts a message for a `RangeResponse` of `len` bytes. Returns a buffer with the prefix and `room` bytes
/// of spare capacity, and the length of the whole message.
fn prefixed(len: u64, room: usize, is_chunk: bool) -> Result<(BytesMut, u64), Refusal> {
    let around = if is_chunk { 1 + encoding::encoded_len_varint(len) } else { 0 };
    let all = len + around as u64;
    let mut message = framing::prefixed(all, around + room)?;
    if is_chunk {
        encoding::encode_key(RANGE_RESPONSE, WireType::LengthDelimited, &mut message);
        encoding::encode_varint(len, &mut message);
    }
    Ok((message, all))
}

/// A part of a message that was read, but not yet encoded.
pub(super) struct Piece {
    head: Bytes,
    rows: StoredRows,
    rows_bytes: usize,
    end: Bytes,
    /// The gRPC compression to apply; set only if the chunk is a whole message.
    compression: Option<CompressionEncoding>,
    /// Number of message bytes to pad if encoding fails: this chunk and all later ones. 0 if this chunk
    /// begins the message.
    missing: u64,
}

impl Piece {
    /// The chunk's encoded size, before gzip.
    pub(super) fn bytes(&self) -> usize {
        self.head.len() + self.rows_bytes + self.end.len()
    }

    /// Whether [`Piece::encode`] has values to decompress.
    pub(super) fn is_compressed(&self) -> bool {
        self.rows.is_compressed()
    }

    /// Encodes the chunk for the wire.
    ///
    /// # Errors
    /// A value does not decompress.
    pub(super) fn encode(&self) -> Result<Bytes, Failure> {
        let mut out = Vec::with_capacity(self.bytes());
        out.extend_from_slice(&self.head);
        for row in self.rows.rows() {
            put_field(KVS, WireType::LengthDelimited, pair_len(&row.size) as u64, &mut out);
            put_row(&self.rows, row, &mut out)
                .map_err(|error| Failure { missing: self.missing, status: status(&error) })?;
        }
        out.extend_from_slice(&self.end);
        assert_eq!(out.len(), self.bytes(), "bytes that were encoded and announced");
        Ok(framing::packed(out.into(), self.compression))
    }
}

/// The remainder of a message after the chunks read so far.
pub(super) struct Rest {
    /// Encoded bytes of the remaining rows.
    to_come: u64,
    /// The encoded fields that follow the rows.
    end: Bytes,
}

impl Rest {
    /// Reads the next chunk, and returns it with the new remainder.
    ///
    /// # Errors
    /// Those of [`RangePieces::next`].
    pub(super) async fn next(
        self,
        pieces: &mut RangePieces,
        budget: &Budget,
    ) -> Result<(Piece, Option<Rest>), Failure> {
        let missing = self.to_come + self.end.len() as u64;
        let read = pieces.next_stored(budget.list_piece_bytes()).await;
        let (rows, last) = read.map_err(|error| Failure { missing, status: status(&error) })?;
        let rows_bytes = rows_len(&rows);
        assert!(
            rows_bytes as u64 <= self.to_come,
            "{rows_bytes} bytes of rows where {} were told",
            self.to_come
        );
        let to_come = self.to_come - rows_bytes as u64;
        let (end, rest) = if last.is_some() {
            assert_eq!(to_come, 0, "bytes of rows that were told and are not there");
            (self.end, None)
        } else {
            (Bytes::new(), Some(Rest { to_come, ..self }))
        };
        Ok((Piece { head: Bytes::new(), rows, rows_bytes, end, compression: None, missing }, rest))
    }
}

/// An error that ends a response, possibly in the middle of a message.
pub(super) struct Failure {
    /// Number of bytes that the current message still lacks, and that must be padded before the error is
    /// sent.
    pub(super) missing: u64,
    pub(super) status: Status,
}

impl Failure {
    /// The next chunk of padding, or the error status once the message is complete. Every field has at least
    /// two bytes, so `missing` is never 1.
    pub(super) fn fill(&mut self) -> Result<Bytes, Status> {
        let filler = match self.missing {
            0 => return Err(self.status.clone()),
            1 => unreachable!("one byte of a message is missing"),
            // An overlong varint is valid, and makes the field three bytes long.
            odd if odd % 2 == 1 => vec![MORE_TAG, 0x81, 0],
            even => {
                [MORE_TAG, 1].repeat(usize::try_from(even.min(FILLER_BYTES_MAX) / 2).expect("it is small"))
            }
        };
        self.missing -= filler.len() as u64;
        Ok(filler.into())
    }
}

/// Appends one of `rows` as an `mvccpb.KeyValue`.
///
/// # Errors
/// Those of [`StoredRows::append_value`].
pub(super) fn put_row(rows: &StoredRows, row: &StoredRow, out: &mut Vec<u8>) -> raft::Result<()> {
    put_pair(&row.key, &row.size, |out| rows.append_value(row, out), out)
}

/// Appends a key-value pair in protobuf. Writes the same bytes as prost, which would need the value in a
/// buffer of its own.
fn put_pair(
    key: &[u8],
    size: &RowSize,
    put_value: impl FnOnce(&mut Vec<u8>) -> raft::Result<()>,
    out: &mut Vec<u8>,
) -> raft::Result<()> {
    put_field(1, WireType::LengthDelimited, key.len() as u64, out);
    out.extend_from_slice(key);
    put_field(2, WireType::Varint, size.create_revision.cast_unsigned(), out);
    put_field(3, WireType::Varint, size.mod_revision.cast_unsigned(), out);
    put_field(4, WireType::Varint, size.version.cast_unsigned(), out);
    put_field(5, WireType::LengthDelimited, size.value as u64, out);
    put_value(out)?;
    put_field(6, WireType::Varint, size.lease.cast_unsigned(), out);
    Ok(())
}

/// Appends a field's tag and `number`, which is its value or its length. Appends nothing if `number` is 0.
#[inline]
fn put_field(field: u32, kind: WireType, number: u64, out: &mut Vec<u8>) {
    if number != 0 {
        encoding::encode_key(field, kind, out);
        encoding::encode_varint(number, out);
    }
}

fn rows_len(rows: &StoredRows) -> usize {
    rows.rows().iter().map(|row| row_len(&row.size)).sum()
}

/// The encoded size of a row as an element of `kvs`.
fn row_len(row: &RowSize) -> usize {
    let pair = pair_len(row);
    1 + encoding::encoded_len_varint(pair as u64) + pair
}

/// The encoded size of a row's `mvccpb.KeyValue`.
pub(super) fn pair_len(row: &RowSize) -> usize {
    let bytes = |len: usize| if len == 0 { 0 } else { 1 + encoding::encoded_len_varint(len as u64) + len };
    let number = |n: i64| if n == 0 { 0 } else { 1 + encoding::encoded_len_varint(n.cast_unsigned()) };
    bytes(row.key)
        + bytes(row.value)
        + [row.create_revision, row.mod_revision, row.version, row.lease].map(number).iter().sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::framing::MESSAGE_BYTES_MAX;
    use super::*;
    use crate::protocol::pb::mvccpb::KeyValue;
    use proptest::prelude::*;
    use tonic::Code;

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn a_row_has_prosts_bytes_and_its_announced_length(
            key in 0usize..300, value in prop_oneof![Just(0), 0usize..20_000],
            create in 0..i64::MAX, modified in 0..300i64, version in 0..i64::MAX, lease in any::<i64>(),
        ) {
            let size = RowSize { key, value, create_revision: create, mod_revision: modified, version, lease };
            let pair = KeyValue {
                key: vec![1; key].into(), value: vec![2; value].into(),
                create_revision: create, mod_revision: modified, version, lease,
            };
            let mut buffer = Vec::new();
            let put_value = |out: &mut Vec<u8>| {
                out.extend_from_slice(&pair.value);
                Ok(())
            };
            put_pair(&pair.key, &size, put_value, &mut buffer).unwrap();
            prop_assert_eq!(buffer, pair.encode_to_vec());
            prop_assert_eq!(row_len(&size), encoding::message::encoded_len(KVS, &pair));
        }
    }

    #[test]
    fn what_etcd_cannot_send_is_refused_before_a_byte_of_it() {
        assert!(prefixed(MESSAGE_BYTES_MAX, 0, false).is_ok());
        let refused = Status::from(prefixed(MESSAGE_BYTES_MAX + 1, 0, false).expect_err("one more"));
        assert_eq!(refused.code(), Code::ResourceExhausted);
        assert_eq!(refused.message(), "trying to send message larger than max (2147483648 vs. 2147483647)");
    }

    #[test]
    fn filler_has_the_missing_length_and_says_only_that_there_is_more() {
        for len in [0, 2, 3, 5, FILLER_BYTES_MAX + 1, 3 * FILLER_BYTES_MAX] {
            let mut failure = Failure { missing: len, status: Status::out_of_range("") };
            let filler: Vec<u8> = std::iter::from_fn(|| failure.fill().ok()).flatten().collect();
            assert_eq!(filler.len() as u64, len);
            assert_eq!(
                RangeResponse::decode(&filler[..]),
                Ok(RangeResponse { more: len > 0, ..RangeResponse::default() })
            );
        }
    }
}
