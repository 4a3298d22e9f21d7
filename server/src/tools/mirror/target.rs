//! Applies each revision of the source to the mirror's target, as one request that makes exactly the same
//! changes.

use bytes::Bytes;
use raft::ImportedChange;
use raft::request::KeyValue;

use super::leases::Leases;
use super::{MirrorError, Result, source_error, target_error};
use crate::client::{Client, ClientOptions};
use crate::protocol::pb::etcdserverpb as pb;
use crate::protocol::pb::etcdserverpb::request_op::Request;

/// See the module's text.
pub(super) struct Target {
    client: Client,
    leases: Leases,
    /// The newest one there.
    revision: i64,
    /// Operations that it takes in one transaction.
    ops_max: usize,
}

impl Target {
    pub(super) async fn connect(options: &ClientOptions, source: Client, ops_max: usize) -> Result<Target> {
        let client = Client::connect(options).await.map_err(target_error)?;
        let revision = client.revision().await.map_err(target_error)?;
        let leases = Leases::of(&client, &source).await?;
        Ok(Target { client, leases, revision, ops_max })
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// The newest revision there, which is the source's of the same number.
    pub(super) fn revision(&self) -> i64 {
        self.revision
    }

    /// Looks after what is no change of a key.
    pub(super) async fn tidy(&mut self, source: &Client) -> Result<()> {
        self.leases.tidy(&self.client, source).await
    }

    /// Makes changes of whole revisions, in order.
    pub(super) async fn follow(&mut self, changes: Vec<ImportedChange>, source: &Client) -> Result<()> {
        for changes in changes.chunk_by(|one, next| one.revision.main == next.revision.main) {
            for change in changes.iter().filter(|change| change.pair.lease != 0) {
                self.leases.grant(&self.client, source, change.pair.lease).await?;
            }
            let here = changes[0].revision.main;
            let there = self.send(changes, source).await?;
            if there != here {
                return Err(MirrorError::Strayed { here, there });
            }
            self.revision = here;
        }
        Ok(())
    }

    /// Makes the changes of one revision; gives the one that they have there.
    async fn send(&mut self, changes: &[ImportedChange], source: &Client) -> Result<i64> {
        let mut kv = self.client.kv();
        let header = match changes {
            // A transaction around it would be longer than what the source took.
            [ImportedChange { pair, deleted: false, .. }] => {
                kv.put(put(pair)).await.map_err(target_error)?.into_inner().header
            }
            [ImportedChange { pair, .. }] => {
                let delete = delete(&pair.key, Bytes::new());
                kv.delete_range(delete).await.map_err(target_error)?.into_inner().header
            }
            changes if changes.len() <= self.ops_max => {
                let success = changes.iter().map(|change| op(&change.pair, change.deleted)).collect();
                let txn = pb::TxnRequest { success, ..pb::TxnRequest::default() };
                kv.txn(txn).await.map_err(target_error)?.into_inner().header
            }
            changes => return self.send_many(changes, source).await,
        };
        Ok(header.map_or(0, |header| header.revision))
    }

    /// What changes more keys than a transaction may name is a deletion of an interval, or the end of a lease.
    async fn send_many(&mut self, changes: &[ImportedChange], source: &Client) -> Result<i64> {
        let revision = changes[0].revision.main;
        let too_many = || MirrorError::TooMany { revision, changes: changes.len(), ops_max: self.ops_max };
        if changes.iter().any(|change| !change.deleted) {
            return Err(too_many());
        }
        let keys = || changes.iter().map(|change| &change.pair.key);
        let (first, last) = keys().min().zip(keys().max()).expect("more than one");
        let end = Bytes::from([&last[..], b"\0"].concat());
        let left = pb::RangeRequest {
            key: first.clone(),
            range_end: end.clone(),
            revision,
            count_only: true,
            ..pb::RangeRequest::default()
        };
        let left = source.kv().range(left).await.map_err(source_error)?.into_inner().count;
        let header = if left == 0 {
            let deleted = self.client.kv().delete_range(delete(first, end)).await;
            deleted.map_err(target_error)?.into_inner().header
        } else {
            let lease = self.leases.holds(&self.client, first, changes.len()).await?;
            self.leases.revoke(&self.client, lease.ok_or_else(too_many)?).await?
        };
        Ok(header.map_or(0, |header| header.revision))
    }
}

fn op(pair: &KeyValue, deleted: bool) -> pb::RequestOp {
    let request = if deleted {
        Request::RequestDeleteRange(delete(&pair.key, Bytes::new()))
    } else {
        Request::RequestPut(put(pair))
    };
    pb::RequestOp { request: Some(request) }
}

fn put(pair: &KeyValue) -> pb::PutRequest {
    let KeyValue { key, value, lease, .. } = pair.clone();
    pb::PutRequest { key, value, lease, ..pb::PutRequest::default() }
}

fn delete(key: &Bytes, range_end: Bytes) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key.clone(), range_end, prev_kv: false }
}
