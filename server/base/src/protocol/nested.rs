//! Decodes transactions that contain transactions.
//!
//! prost stops at 100 nested messages, which is 50 transactions, and that limit can only be turned off for
//! all messages at once. So the two fields by which a transaction contains itself are decoded here, with a
//! limit of their own; every other field is left to prost.
//!
//! INVARIANT: nothing deeper than [`TXN_DEPTH_MAX`] is decoded, so code that walks a transaction recursively
//! uses a bounded amount of stack.

use bytes::{Buf, BufMut};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};

use crate::protocol::limits::TXN_DEPTH_MAX;
use crate::protocol::pb::etcdserverpb::request_op::Request;
use crate::protocol::pb::etcdserverpb::{RequestOp, TxnRequest};

/// The protobuf field number of `TxnRequest.success`. `FAILURE` is that of `TxnRequest.failure`.
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
/// The protobuf field number of `RequestOp.request_txn`.
const REQUEST_TXN: u32 = 4;

/// A `TxnRequest` that is decoded with a limit on its nesting depth.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct NestedTxn {
    pub request: TxnRequest,
    /// Whether the nesting limit was exceeded. The deeper transactions are then empty in `request`, which
    /// must not be executed.
    pub is_too_deep: bool,
}

impl Message for NestedTxn {
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        let mut decoder = Decoder { depth: 0, is_too_deep: &mut self.is_too_deep, context };
        decoder.txn_field(&mut self.request, tag, wire_type, buffer)
    }

    fn encode_raw(&self, buffer: &mut impl BufMut) {
        self.request.encode_raw(buffer);
    }

    fn encoded_len(&self) -> usize {
        self.request.encoded_len()
    }

    fn clear(&mut self) {
        *self = NestedTxn::default();
    }
}

struct Decoder<'a> {
    /// Number of transactions that enclose the one being decoded.
    depth: usize,
    is_too_deep: &'a mut bool,
    /// prost's recursion budget, the same at every depth.
    context: DecodeContext,
}

impl Decoder<'_> {
    fn txn_field<B: Buf>(
        &mut self,
        txn: &mut TxnRequest,
        tag: u32,
        wire_type: WireType,
        buffer: &mut B,
    ) -> Result<(), DecodeError> {
        let ops = match (tag, wire_type) {
            (SUCCESS, WireType::LengthDelimited) => &mut txn.success,
            (FAILURE, WireType::LengthDelimited) => &mut txn.failure,
            _ => return txn.merge_field(tag, wire_type, buffer, self.context.clone()),
        };
        ops.push(RequestOp::default());
        let op = ops.last_mut().expect("just pushed");
        encoding::merge_loop(op, buffer, self.context.clone(), |op, buffer, context| {
            match encoding::decode_key(buffer)? {
                (REQUEST_TXN, WireType::LengthDelimited) => self.nested(op, buffer),
                (tag, wire_type) => op.merge_field(tag, wire_type, buffer, context),
            }
        })
    }

    fn nested<B: Buf>(&mut self, op: &mut RequestOp, buffer: &mut B) -> Result<(), DecodeError> {
        // A message field that occurs twice is merged.
        let mut txn = match op.request.take() {
            Some(Request::RequestTxn(txn)) => txn,
            _ => TxnRequest::default(),
        };
        if self.depth == TXN_DEPTH_MAX {
            *self.is_too_deep = true;
            encoding::skip_field(WireType::LengthDelimited, REQUEST_TXN, buffer, self.context.clone())?;
        } else {
            self.depth += 1;
            encoding::merge_loop(&mut txn, buffer, self.context.clone(), |txn, buffer, _| {
                let (tag, wire_type) = encoding::decode_key(buffer)?;
                self.txn_field(txn, tag, wire_type, buffer)
            })?;
            self.depth -= 1;
        }
        op.request = Some(Request::RequestTxn(txn));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Fields with the numbers that transactions use, nested at random: most are valid, some are not.
    fn fields() -> impl Strategy<Value = Vec<u8>> {
        let leaf = prop_oneof![8 => Just(Vec::new()), 1 => Just(vec![8, 1]), 1 => any::<[u8; 2]>().prop_map(Vec::from)];
        leaf.prop_recursive(6, 40, 3, |inner| {
            prop::collection::vec((1..6u32, inner), 1..3).prop_map(|fields| {
                let mut message = Vec::new();
                fields.iter().for_each(|(tag, body)| encoding::bytes::encode(*tag, body, &mut message));
                message
            })
        })
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn shallow_transactions_decode_as_with_prost(message in fields()) {
            let nested = NestedTxn::decode(&message[..]).ok();
            let plain = TxnRequest::decode(&message[..]).ok();
            prop_assert_eq!(nested, plain.map(|request| NestedTxn { request, is_too_deep: false }));
        }
    }
}
