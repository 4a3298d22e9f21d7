//! Reads the leases of a running cluster, for `migrate` and `mirror`.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use raft::ImportedChange;

use crate::client::{ClientError, Failover};
use crate::protocol::pb::etcdserverpb::{
    LeaseLeasesRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest,
};

/// Maximum number of lease requests in flight.
pub(super) const CONCURRENCY: usize = 128;

/// The IDs of all leases, soonest expiry first, and the cluster's revision after they were listed. The keys
/// of any unlisted lease have been deleted by that revision.
pub(super) async fn list(cluster: &Failover) -> Result<(Vec<i64>, i64), ClientError> {
    let listed = cluster.call(async |client| {
        // etcd lists what the member has applied, so a linearizable read goes first.
        client.revision().await?;
        let leases = client.lease().lease_leases(LeaseLeasesRequest {}).await?.into_inner().leases;
        Ok((leases.into_iter().map(|lease| lease.id).collect(), client.revision().await?))
    });
    listed.await
}

/// The state of each lease in `ids`, in that order; `None` if there is no such lease. An expired lease exists
/// until it is revoked.
pub(super) async fn describe(
    cluster: &Failover,
    ids: &[i64],
    keys: bool,
) -> Result<Vec<Option<LeaseTimeToLiveResponse>>, ClientError> {
    let mut leases = Vec::with_capacity(ids.len());
    for chunk in ids.chunks(CONCURRENCY) {
        let responses = cluster.call(async |client| {
            let each = chunk.iter().map(async |&id| {
                client.lease().lease_time_to_live(LeaseTimeToLiveRequest { id, keys }).await
            });
            Ok(try_join_all(each).await?)
        });
        let responses = responses.await?.into_iter().map(tonic::Response::into_inner);
        leases.extend(responses.map(|lease| (lease.granted_ttl > 0).then_some(lease)));
    }
    Ok(leases)
}

/// Whether `changes`, which follow `revision`, only delete the keys of leases that have expired or been
/// revoked. `false` also if `revision` has been compacted.
pub(super) async fn are_expiries(
    cluster: &Failover,
    changes: &[ImportedChange],
    revision: i64,
) -> Result<bool, ClientError> {
    if changes.iter().any(|change| !change.deleted) {
        return Ok(false);
    }
    let mut ids = BTreeSet::new();
    for chunk in changes.chunks(CONCURRENCY) {
        let before = cluster.call(async |client| {
            let each = chunk.iter().map(async |change| {
                let key = change.pair.key.clone();
                client.kv().range(RangeRequest { key, revision, ..RangeRequest::default() }).await
            });
            Ok(try_join_all(each).await?)
        });
        match before.await {
            Ok(found) => ids.extend(found.iter().flat_map(|it| &it.get_ref().kvs).map(|pair| pair.lease)),
            Err(error) if error.is_compacted() => return Ok(false),
            Err(error) => return Err(error),
        }
    }
    let ids = Vec::from_iter(ids);
    Ok(!ids.contains(&0) && describe(cluster, &ids, false).await?.iter().all(Option::is_none))
}
