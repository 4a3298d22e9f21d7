//! Writes the changes of a key restore, in transactions that succeed only if each key still has the revision
//! that was read during planning. That avoids overwriting concurrent writes, and makes a transaction safe to
//! repeat after its response was lost.
//!
//! LEASES: a key that exists keeps its current lease; a deleted key is attached to the lease that it had. If
//! that lease no longer exists, the key is skipped in both cases: a lock or a registration of a dead client
//! must not come back as a key that never expires. See [`ExpiredKeys`].

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::backup::Result;
use crate::client::Failover;
use crate::diff::{Change, Counts};
use crate::protocol::pb::etcdserverpb as pb;
use crate::protocol::pb::etcdserverpb::request_op::Request;
use crate::protocol::pb::etcdserverpb::response_op::Response;

/// Maximum number of keys in a transaction. `TXN_BYTES` also limits a transaction with several keys. By
/// default, a server accepts 128 operations and 1.5 MiB.
const TXN_KEYS: usize = 100;
const TXN_BYTES: usize = 1 << 20;

/// What to do with a key whose lease at the restore point has since expired or been revoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ExpiredKeys {
    /// Do not restore it.
    #[default]
    Skip,
    /// Restore it without that lease: a deleted key comes back permanent.
    Restore,
}

/// The result of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// The keys that were written, or would be.
    pub counts: Counts,
    /// The number of keys that stay deleted, for whatever reason.
    pub left_deleted: usize,
    /// A report of the deletions that an undo does not cover, and of how to take them back too.
    pub uncovered: Vec<String>,
    /// Keys that exist with another value than the restored one, and were not to be reverted.
    pub kept: Vec<Bytes>,
    /// Keys that were skipped because another client changed them.
    pub conflicts: Vec<Bytes>,
    /// Keys whose lease no longer exists, whether skipped or restored.
    pub expired: Vec<Bytes>,
    /// Kubernetes objects that were left alone because the change is not safe, each with the reason.
    pub skipped: Vec<(Bytes, String)>,
    /// Restored Kubernetes objects that were deleted again before they were verified.
    pub gone: Vec<Bytes>,
    /// Why kube-controller-manager is not known to have restarted, and what to do. The writes are complete.
    pub restart_failure: Option<String>,
    /// Further warnings, about objects that were deleted after the plan was read.
    pub warnings: Vec<String>,
}

pub(super) struct Writer<'a> {
    cluster: &'a Failover,
    expired_keys: ExpiredKeys,
    each: &'a mut dyn FnMut(&Change),
    /// Whether each lease that was looked up exists.
    leases: BTreeMap<i64, bool>,
    batch: Vec<Change>,
    pub(super) outcome: Outcome,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        cluster: &'a Failover,
        expired_keys: ExpiredKeys,
        each: &'a mut dyn FnMut(&Change),
    ) -> Self {
        Writer {
            cluster,
            expired_keys,
            each,
            leases: BTreeMap::new(),
            batch: Vec::new(),
            outcome: Outcome::default(),
        }
    }

    /// Returns whether to apply `change`. If the key's lease no longer exists, records the key as expired and
    /// removes the lease from `change`; `expired_keys` then decides.
    pub(super) async fn admit(&mut self, change: &mut Change) -> Result<bool> {
        let (Change::Created(old) | Change::Changed(_, old)) = change else { return Ok(true) };
        if old.lease == 0 || self.has_lease(old.lease).await? {
            return Ok(true);
        }
        old.lease = 0;
        self.outcome.expired.push(old.key.clone());
        let is_admitted = self.expired_keys == ExpiredKeys::Restore;
        self.outcome.left_deleted += usize::from(!is_admitted && matches!(change, Change::Created(_)));
        Ok(is_admitted)
    }

    pub(super) fn report(&mut self, change: &Change) {
        self.outcome.counts.add(change);
        (self.each)(change);
    }

    pub(super) async fn push(&mut self, change: Change) -> Result<()> {
        let size = |change: &Change| change.key().len() * 3 + change.after().map_or(0, |it| it.value.len());
        if self.batch.len() >= TXN_KEYS
            || self.batch.iter().chain([&change]).map(size).sum::<usize>() > TXN_BYTES
        {
            self.flush().await?;
        }
        self.batch.push(change);
        Ok(())
    }

    /// Writes the batched changes in order. A transaction that fails because of one key, or because it is too
    /// large, is split and retried.
    pub(super) async fn flush(&mut self) -> Result<()> {
        let mut pending = vec![std::mem::take(&mut self.batch)];
        // Whether a transaction may have been applied without a response.
        let mut is_uncertain = false;
        while let Some(mut batch) = pending.pop().filter(|batch| !batch.is_empty()) {
            let (request, mut attempts) = (transaction(&batch), 0);
            let result = self.cluster.call(async |client| {
                attempts += 1;
                Ok(client.kv().txn(request.clone()).await?.into_inner())
            });
            let result = result.await;
            is_uncertain |= attempts > 1;
            match (result, &mut batch[..]) {
                (Ok(response), all) if response.succeeded => {
                    all.iter().for_each(|change| self.report(change))
                }
                (Ok(response), [change]) if is_uncertain && is_applied(change, &response) => {
                    self.report(change)
                }
                (Ok(_), [change]) => self.outcome.conflicts.push(change.key().clone()),
                (Err(error), [Change::Created(old)])
                    if old.lease != 0 && error.has_message("lease not found") =>
                {
                    self.leases.insert(old.lease, false);
                    if self.admit(&mut batch[0]).await? {
                        pending.push(batch);
                    }
                }
                (Err(error), all) if all.len() == 1 || error.is_transient() => return Err(error.into()),
                _ => pending.extend([batch.split_off(batch.len() / 2), batch]),
            }
        }
        Ok(())
    }

    async fn has_lease(&mut self, id: i64) -> Result<bool> {
        if let Some(exists) = self.leases.get(&id) {
            return Ok(*exists);
        }
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let response =
            self.cluster.call(async |client| Ok(client.lease().lease_time_to_live(request).await?)).await?;
        Ok(*self.leases.entry(id).or_insert(response.get_ref().ttl >= 0))
    }
}

/// Builds a transaction that applies `changes` if their keys are unchanged since they were read. If it has
/// only one key, its failure branch reads that key.
pub(super) fn transaction(changes: &[Change]) -> pb::TxnRequest {
    let mut txn = pb::TxnRequest::default();
    for change in changes {
        let key = change.key().clone();
        let put = |value: &Bytes, lease, ignore_lease| {
            let (key, value) = (key.clone(), value.clone());
            Request::RequestPut(pb::PutRequest { key, value, lease, ignore_lease, ..Default::default() })
        };
        let (seen, request) = match change {
            Change::Created(old) => (0, put(&old.value, old.lease, false)),
            Change::Changed(current, old) => (current.mod_revision, put(&old.value, 0, true)),
            Change::Deleted(current) => {
                let delete = pb::DeleteRangeRequest { key: key.clone(), ..Default::default() };
                (current.mod_revision, Request::RequestDeleteRange(delete))
            }
        };
        txn.success.push(pb::RequestOp { request: Some(request) });
        txn.compare.push(pb::Compare {
            target: pb::compare::CompareTarget::Mod as i32,
            key,
            target_union: Some(pb::compare::TargetUnion::ModRevision(seen)),
            ..Default::default()
        });
    }
    if let [change] = changes {
        let get = pb::RangeRequest { key: change.key().clone(), ..Default::default() };
        txn.failure.push(pb::RequestOp { request: Some(Request::RequestRange(get)) });
    }
    txn
}

/// Whether the key that a failed transaction has read is already in its restored state.
fn is_applied(change: &Change, response: &pb::TxnResponse) -> bool {
    matches!(&response.responses[..], [pb::ResponseOp { response: Some(Response::ResponseRange(read)) }]
        if read.kvs.first().map(|it| &it.value) == change.after().map(|it| &it.value))
}
