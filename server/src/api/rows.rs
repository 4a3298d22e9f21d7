//! A message with rows, put on the wire piece by piece.
//!
//! gRPC tells the length of a message before it. It is known from the index: so the rows are measured first, and then
//! read and sent one piece after the other, each when the connection has room. A client that does not read costs one
//! piece and what the connection buffers, whatever it asked for. What fits into the first piece is not measured.
//!
//! To a compressed request a message is compressed too if it fits into the first piece. Of a longer one nobody knows how
//! long it would be; it goes as it is, which gRPC allows message by message.
//!
//! INVARIANT: a message has just the length that was told, even if a read fails. grpc-go would report a status within a message as
//! `Internal: unexpected EOF`. So the rest is filled with `more = true`, which is right for the rows before it, and the status follows.

use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{self, WireType};
use raft::request::KeyValue;
use raft::{Budget, Piece, RangePieces, RowSize};
use tonic::Status;
use tonic::codec::CompressionEncoding;

use super::{framing, translate};
use crate::protocol::error::{Refusal, status};
use crate::protocol::pb::etcdserverpb::{RangeResponse, ResponseHeader};

/// The field `kvs` of `RangeResponse`.
const KVS: u32 = 2;
/// The tag of the field `more` of `RangeResponse`.
const MORE_TAG: u8 = 3 << 3;
/// The longest piece of filler.
const FILLER_BYTES_MAX: u64 = 16 * 1024;
/// The field `range_response` of `RangeStreamResponse`.
const RANGE_RESPONSE: u32 = 1;
/// Bytes of a row beside its key and value at most: three lengths and four numbers, each with its tag.
const ROW_FIELDS_MAX: usize = 3 * 6 + 4 * 11;

/// What a message is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Form {
    /// A `RangeStreamResponse`, not a `RangeResponse`.
    pub(super) is_chunk: bool,
    /// How the request was compressed.
    pub(super) compression: Option<CompressionEncoding>,
}

/// The beginning of a message, mostly all of it.
pub(super) struct Begun {
    pub(super) bytes: Bytes,
    /// Length of the whole message.
    pub(super) len: u64,
    /// What is to follow; it is asked for with the same rows.
    pub(super) rest: Option<Rest>,
    /// Whether it has the last rows that are wanted, and with them `header`, the count, and whether there are more.
    pub(super) is_last: bool,
}

/// Begins a message with the rows of `pieces` up to its cut.
///
/// # Errors
/// Those of [`RangePieces::next`] and [`Refusal::AnswerTooLarge`], as a client hears of them.
pub(super) async fn begin(
    pieces: &mut RangePieces,
    header: Option<ResponseHeader>,
    form: Form,
    budget: &Arc<Budget>,
) -> Result<Begun, Status> {
    let failed = |error: raft::Error| status(&error);
    let Piece { kvs, last } = pieces.next(budget.piece_bytes()).await.map_err(failed)?;
    let (to_come, more) = match last {
        Some(more) => (0, more),
        None => pieces.measure(row_len).await.map_err(failed)?,
    };
    let is_last = !more || !pieces.is_cut();
    // protobuf's fields may come in any order; etcd's come by number, with the rows between these two.
    let mut begin = RangeResponse { kvs: translate::pairs(kvs), ..RangeResponse::default() };
    let mut end = Bytes::new();
    if is_last {
        begin.header = header;
        end =
            RangeResponse { more, count: pieces.count(), ..RangeResponse::default() }.encode_to_vec().into();
    }
    let len = begin.encoded_len() as u64 + to_come + end.len() as u64;
    let (mut message, len) = prefixed(len, begin.encoded_len() + end.len(), form.is_chunk)?;
    begin.encode_raw(&mut message);
    if last.is_some() {
        message.put(end);
        return Ok(Begun {
            bytes: framing::packed(message.freeze(), form.compression),
            len,
            rest: None,
            is_last,
        });
    }
    let bytes = budget.hold_piece(message.freeze());
    Ok(Begun { bytes, len, rest: Some(Rest { to_come, end: Some(end), failed: None }), is_last })
}

/// A message that is there as a whole.
///
/// # Errors
/// [`Refusal::AnswerTooLarge`].
pub(super) fn whole(response: &RangeResponse, form: Form) -> Result<Bytes, Refusal> {
    let len = response.encoded_len();
    let (mut message, _) = prefixed(len as u64, len, form.is_chunk)?;
    response.encode_raw(&mut message);
    Ok(framing::packed(message.freeze(), form.compression))
}

/// What goes before a `RangeResponse` of `len` bytes, with room for the first `room` of them; and the length of the
/// message.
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

/// What follows the first piece of a message.
pub(super) struct Rest {
    /// Bytes of the rows to come.
    to_come: u64,
    /// What follows the rows; `None` once it was given.
    end: Option<Bytes>,
    /// Why no more rows can be read. `to_come` then counts filler.
    failed: Option<Status>,
}

impl Rest {
    /// The next piece; `None` after the last.
    pub(super) async fn next(
        &mut self,
        pieces: &mut RangePieces,
        budget: &Arc<Budget>,
    ) -> Result<Option<Bytes>, Status> {
        if self.failed.is_some() {
            return self.fill();
        }
        if self.end.is_none() {
            return Ok(None);
        }
        let bytes = budget.list_piece_bytes();
        let Piece { kvs, last } = match pieces.next(bytes).await {
            Ok(piece) => piece,
            Err(error) => {
                self.to_come += self.end.take().map_or(0, |end| end.len() as u64);
                self.failed = Some(status(&error));
                return self.fill();
            }
        };
        let rows: usize = kvs.iter().map(|pair| pair.key.len() + pair.value.len() + ROW_FIELDS_MAX).sum();
        let mut piece = BytesMut::with_capacity(rows + self.end.as_ref().map_or(0, Bytes::len));
        kvs.into_iter().for_each(|pair| put_row(pair, &mut piece));
        let len = piece.len() as u64;
        assert!(len <= self.to_come, "{len} bytes of rows where {} were told", self.to_come);
        self.to_come -= len;
        if last.is_some() {
            assert_eq!(self.to_come, 0, "bytes of rows that were told and are not there");
            piece.put(self.end.take().expect("not given yet"));
        }
        Ok(Some(budget.hold_piece(piece.freeze())))
    }

    /// The next piece of filler, and after the last the failure. No field is shorter than two bytes, so neither is what is missing.
    fn fill(&mut self) -> Result<Option<Bytes>, Status> {
        let filler = match self.to_come {
            0 => return Err(self.failed.take().expect("a read has failed")),
            1 => unreachable!("one byte of a message is missing"),
            // A varint may be longer than it has to be.
            odd if odd % 2 == 1 => vec![MORE_TAG, 0x81, 0],
            even => {
                [MORE_TAG, 1].repeat(usize::try_from(even.min(FILLER_BYTES_MAX) / 2).expect("it is small"))
            }
        };
        self.to_come -= filler.len() as u64;
        Ok(Some(filler.into()))
    }
}

/// A row as an element of `kvs`.
fn put_row(pair: KeyValue, buffer: &mut BytesMut) {
    encoding::message::encode(KVS, &translate::pair(pair), buffer);
}

/// Bytes that [`put_row`] writes.
fn row_len(row: &RowSize) -> usize {
    let pair = pair_len(row);
    1 + encoding::encoded_len_varint(pair as u64) + pair
}

/// Bytes of a pair in protobuf.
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
    use proptest::prelude::*;
    use tonic::Code;

    proptest! {
        #[test]
        fn a_row_is_as_long_as_told(
            key in 0usize..300, value in prop_oneof![Just(0), 0usize..20_000],
            create in 0..i64::MAX, modified in 0..300i64, version in 0..i64::MAX, lease in any::<i64>(),
        ) {
            let size = RowSize { key, value, create_revision: create, mod_revision: modified, version, lease };
            let pair = KeyValue {
                key: vec![1; key].into(), value: vec![2; value].into(),
                create_revision: create, mod_revision: modified, version, lease,
            };
            let mut buffer = BytesMut::new();
            put_row(pair, &mut buffer);
            prop_assert_eq!(row_len(&size), buffer.len());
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
            let mut rest = Rest { to_come: len, end: None, failed: Some(Status::out_of_range("")) };
            let filler: Vec<u8> = std::iter::from_fn(|| rest.fill().ok()?).flatten().collect();
            assert_eq!(filler.len() as u64, len);
            assert_eq!(
                RangeResponse::decode(&filler[..]),
                Ok(RangeResponse { more: len > 0, ..RangeResponse::default() })
            );
        }
    }
}
