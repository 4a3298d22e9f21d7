//! Classifies KV, lease, lock and election requests for the request accounting that `keelson top` shows.
//!
//! [`Accounted::is_costly`] runs for every request, and only compares lengths. [`Accounted::subject`] runs
//! for those that are sampled.

use prost::Message as _;
use raft::activity::{Effect, Subject};

use crate::protocol::nested::NestedTxn;
use crate::protocol::pb::etcdserverpb::request_op::Request;
use crate::protocol::pb::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest, TxnRequest,
};
use crate::protocol::pb::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use crate::protocol::pb::v3lockpb::{LockRequest, UnlockRequest};

/// The value size from which a put counts as costly, and so is always sampled.
const COSTLY_VALUE_BYTES: usize = 32 * 1024;

/// A request that is counted in the load statistics of `keelson top`.
pub(super) trait Accounted {
    /// Whether the request may cause significant load by itself, so that it is always sampled.
    fn is_costly(&self) -> bool;

    fn subject(&self) -> Subject<'_>;
}

/// Implements `Accounted` for request types. Each row has a request's method and effect, then its key and
/// whether it is costly.
macro_rules! accounted {
    ($($type:ty: $method:literal, $effect:ident, |$request:pat_param| $key:expr, $is_costly:expr;)*) => {$(
        #[allow(unused_variables, reason = "a row may use the request in only one of its expressions")]
        impl Accounted for $type {
            fn is_costly(&self) -> bool {
                let $request = self;
                $is_costly
            }

            fn subject(&self) -> Subject<'_> {
                let $request = self;
                Subject { method: $method, effect: Effect::$effect, key: $key, bytes: self.encoded_len() }
            }
        }
    )*};
}

accounted! {
    RangeRequest: "Range", Read, |range| &range.key, !range.range_end.is_empty();
    PutRequest: "Put", Write, |put| &put.key, put.value.len() >= COSTLY_VALUE_BYTES;
    DeleteRangeRequest: "DeleteRange", Write, |delete| &delete.key, !delete.range_end.is_empty();
    CompactionRequest: "Compact", Other, |_| &[], true;
    LeaseGrantRequest: "LeaseGrant", Write, |_| &[], false;
    LeaseRevokeRequest: "LeaseRevoke", Write, |_| &[], true;
    LeaseKeepAliveRequest: "LeaseKeepAlive", Write, |_| &[], false;
    LeaseTimeToLiveRequest: "LeaseTimeToLive", Read, |lease| &[], lease.keys;
    LeaseLeasesRequest: "LeaseLeases", Read, |_| &[], true;
    LockRequest: "Lock", Write, |lock| &lock.name, false;
    UnlockRequest: "Unlock", Write, |unlock| &unlock.key, false;
    CampaignRequest: "Campaign", Write, |campaign| &campaign.name, false;
    ProclaimRequest: "Proclaim", Write, |proclaim| leader_key(proclaim.leader.as_ref()), false;
    ResignRequest: "Resign", Write, |resign| leader_key(resign.leader.as_ref()), false;
    LeaderRequest: "Leader", Read, |leader| &leader.name, false;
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

fn leader_key(leader: Option<&LeaderKey>) -> &[u8] {
    leader.map_or(&[], |leader| &leader.key)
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
