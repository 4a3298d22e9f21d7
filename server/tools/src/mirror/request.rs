//! Turns one revision of the source into one request that makes exactly the same changes on the target.

use std::collections::BTreeSet;

use bytes::Bytes;
use raft::ImportedChange;

use crate::client::{Client, ClientError, Failover};
use crate::leases::describe;
use crate::protocol::pb::etcdserverpb as pb;
use crate::protocol::pb::etcdserverpb::request_op::Request as Op;
use crate::scan::successor;

/// A write to the target.
pub(super) enum Request {
    /// A transaction's comparisons and operations. Without comparisons, a single operation is sent without a
    /// transaction, which would be larger.
    Write(Vec<pb::Compare>, Vec<Op>),
    /// A lease revocation, which deletes the lease's keys.
    Revoke(i64),
}

impl Request {
    /// Builds a request with one operation for each change.
    pub(super) fn by_key(guard: Vec<pb::Compare>, changes: &[ImportedChange]) -> Request {
        Request::Write(guard, changes.iter().map(op).collect())
    }

    /// Builds the request for a revision that changes more than `ops_max` keys, by deleting ranges or by
    /// ending a lease. The target must be at the revision before it. `None` if it cannot be expressed in that
    /// many operations.
    pub(super) async fn by_range(
        guard: Vec<pb::Compare>,
        changes: &[ImportedChange],
        target: &Failover,
        ops_max: usize,
    ) -> Result<Option<Request>, ClientError> {
        // A transaction must not put a key in a range that it deletes.
        let puts: BTreeSet<&Bytes> = changes.iter().filter(|it| !it.deleted).map(|it| &it.pair.key).collect();
        let is_run = |one: &ImportedChange, next: &ImportedChange| {
            let (from, to) = (&one.pair.key, &next.pair.key);
            one.deleted && next.deleted && from < to && puts.range::<&Bytes, _>(from..to).next().is_none()
        };
        let mut ops = Vec::new();
        for mut run in changes.chunk_by(is_run) {
            while !run.is_empty() {
                let (range, rest) = run.split_at(adjacent(run, target).await?);
                if ops.is_empty()
                    && !rest.is_empty()
                    && run.len() == changes.len()
                    && let Some(lease) = lease_of(changes, target).await?
                {
                    return Ok(Some(Request::Revoke(lease)));
                }
                if ops.len() == ops_max {
                    return Ok(None);
                }
                ops.push(match range {
                    [first, .., last] => delete(&first.pair.key, successor(&last.pair.key)),
                    _ => op(&range[0]),
                });
                run = rest;
            }
        }
        Ok(Some(Request::Write(guard, ops)))
    }

    /// Sends the request once. Returns the target's revision after it, or `None` if the guard did not hold.
    pub(super) async fn send(self, target: Client) -> Result<Option<i64>, tonic::Status> {
        let header = match self {
            Request::Revoke(id) => {
                target.lease().lease_revoke(pb::LeaseRevokeRequest { id }).await?.into_inner().header
            }
            Request::Write(compare, ops) => match (&compare[..], &ops[..]) {
                ([], [Op::RequestPut(put)]) => target.kv().put(put.clone()).await?.into_inner().header,
                ([], [Op::RequestDeleteRange(delete)]) => {
                    target.kv().delete_range(delete.clone()).await?.into_inner().header
                }
                _ => {
                    let success = ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
                    let txn = pb::TxnRequest { compare, success, failure: Vec::new() };
                    let response = target.kv().txn(txn).await?.into_inner();
                    if !response.succeeded {
                        return Ok(None);
                    }
                    response.header
                }
            },
        };
        Ok(Some(header.map_or(0, |header| header.revision)))
    }
}

/// The number of leading deletions in the sorted `run` that one range deletion can replace, because the
/// target has no other key between them; at least 1.
async fn adjacent(run: &[ImportedChange], target: &Failover) -> Result<usize, ClientError> {
    let (mut low, mut high, mut count) = (1, run.len(), run.len());
    while low < high {
        let request = pb::RangeRequest {
            key: run[0].pair.key.clone(),
            range_end: successor(&run[count - 1].pair.key),
            count_only: true,
            ..pb::RangeRequest::default()
        };
        if usize::try_from(target.range(request).await?.count) == Ok(count) {
            low = count;
        } else {
            high = count - 1;
        }
        count = (low + high).div_ceil(2);
    }
    Ok(low)
}

/// The lease that holds exactly the keys of the sorted `deletions`.
async fn lease_of(deletions: &[ImportedChange], target: &Failover) -> Result<Option<i64>, ClientError> {
    // With `keys_only`, etcd omits the lease.
    let first = pb::RangeRequest { key: deletions[0].pair.key.clone(), ..pb::RangeRequest::default() };
    let found = target.range(first).await?;
    let Some(id) = found.kvs.first().map(|pair| pair.lease).filter(|id| *id != 0) else { return Ok(None) };
    let Some(mut lease) = describe(target, &[id], true).await?.pop().flatten() else { return Ok(None) };
    lease.keys.sort_unstable();
    Ok(lease.keys.iter().eq(deletions.iter().map(|change| &change.pair.key)).then_some(id))
}

fn op(change: &ImportedChange) -> Op {
    let raft::request::KeyValue { key, value, lease, .. } = change.pair.clone();
    if change.deleted {
        return delete(&key, Bytes::new());
    }
    Op::RequestPut(pb::PutRequest { key, value, lease, ..pb::PutRequest::default() })
}

fn delete(key: &Bytes, range_end: Bytes) -> Op {
    Op::RequestDeleteRange(pb::DeleteRangeRequest { key: key.clone(), range_end, prev_kv: false })
}
