//! What the requests of KV are to the store's accounting, which `keelson top` shows.
//!
//! [`Accounted::is_costly`] runs for every request, and only compares lengths. [`Accounted::subject`] runs for those that are sampled.

use prost::Message as _;
use raft::activity::{Effect, Subject};

use super::NestedTxn;
use crate::protocol::pb::etcdserverpb::request_op::Request;
use crate::protocol::pb::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest,
};

/// The length from which a value makes its put costly.
const COSTLY_VALUE_BYTES: usize = 32 * 1024;

/// A request that is accounted for.
pub(super) trait Accounted {
    /// Whether a single such request can matter, so that it is always sampled.
    fn is_costly(&self) -> bool;

    fn subject(&self) -> Subject<'_>;
}

impl Accounted for RangeRequest {
    fn is_costly(&self) -> bool {
        !self.range_end.is_empty()
    }

    fn subject(&self) -> Subject<'_> {
        Subject { method: "Range", effect: Effect::Read, key: &self.key, bytes: self.encoded_len() }
    }
}

impl Accounted for PutRequest {
    fn is_costly(&self) -> bool {
        self.value.len() >= COSTLY_VALUE_BYTES
    }

    fn subject(&self) -> Subject<'_> {
        Subject { method: "Put", effect: Effect::Write, key: &self.key, bytes: self.encoded_len() }
    }
}

impl Accounted for DeleteRangeRequest {
    fn is_costly(&self) -> bool {
        !self.range_end.is_empty()
    }

    fn subject(&self) -> Subject<'_> {
        Subject { method: "DeleteRange", effect: Effect::Write, key: &self.key, bytes: self.encoded_len() }
    }
}

impl Accounted for NestedTxn {
    fn is_costly(&self) -> bool {
        operations(&self.request).any(|operation| match operation {
            Request::RequestRange(range) => range.is_costly(),
            Request::RequestPut(put) => put.is_costly(),
            Request::RequestDeleteRange(delete) => delete.is_costly(),
            Request::RequestTxn(_) => true,
        })
    }

    fn subject(&self) -> Subject<'_> {
        let txn = &self.request;
        let (effect, key) = match first_key(txn, Effect::Write) {
            Some(key) => (Effect::Write, key),
            None => {
                let compared = txn.compare.first().map(|compare| &compare.key[..]);
                (Effect::Read, first_key(txn, Effect::Read).or(compared).unwrap_or_default())
            }
        };
        Subject { method: "Txn", effect, key, bytes: self.encoded_len() }
    }
}

impl Accounted for CompactionRequest {
    fn is_costly(&self) -> bool {
        true
    }

    fn subject(&self) -> Subject<'_> {
        Subject { method: "Compact", effect: Effect::Other, key: &[], bytes: self.encoded_len() }
    }
}

fn operations(txn: &TxnRequest) -> impl Iterator<Item = &Request> {
    txn.success.iter().chain(&txn.failure).filter_map(|operation| operation.request.as_ref())
}

/// The key of the first operation with `effect`, in either branch and at any depth.
fn first_key(txn: &TxnRequest, effect: Effect) -> Option<&[u8]> {
    operations(txn).find_map(|operation| match operation {
        Request::RequestRange(range) => (effect == Effect::Read).then_some(&range.key[..]),
        Request::RequestPut(put) => (effect == Effect::Write).then_some(&put.key[..]),
        Request::RequestDeleteRange(delete) => (effect == Effect::Write).then_some(&delete.key[..]),
        Request::RequestTxn(nested) => first_key(nested, effect),
    })
}
