//! Reads the leases of a running cluster, for `migrate` and `mirror`.

use futures_util::future::try_join_all;

use crate::client::{ClientError, Failover};
use crate::protocol::pb::etcdserverpb::{
    LeaseLeasesRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};

/// Requests about leases that are in flight at once.
pub(super) const CONCURRENCY: usize = 128;

/// The IDs of all leases, soonest expiry first, and the cluster's revision after they were listed. The keys of a lease that is
/// missing have been deleted by that revision.
pub(super) async fn list(cluster: &Failover) -> Result<(Vec<i64>, i64), ClientError> {
    let listed = cluster.call(async |client| {
        // etcd lists what the member has applied, so a linearizable read goes first.
        client.revision().await?;
        let leases = client.lease().lease_leases(LeaseLeasesRequest {}).await?.into_inner().leases;
        Ok((leases.into_iter().map(|lease| lease.id).collect(), client.revision().await?))
    });
    listed.await
}

/// The state of each of `ids`, in their order; `None` if there is no such lease. One that has expired exists until it is revoked.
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
