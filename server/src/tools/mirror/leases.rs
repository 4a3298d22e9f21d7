//! Mirrors the source's leases to the target under the same IDs, and renews them while they exist on the
//! source.
//!
//! INVARIANT: no lease expires on the target, since that would consume a revision. A lease that has ended on
//! the source is revoked once the deletion of its keys has been mirrored like any other change.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::stream;

use super::{Result, source_error, target_error};
use crate::client::Client;
use crate::protocol::pb::etcdserverpb as pb;

/// Seconds for a lease that has ended at the source already, while its last changes still come.
const LAST_SECONDS: i64 = 60;

/// See the module's text.
pub(super) struct Leases {
    /// Those of the target.
    known: BTreeSet<i64>,
}

impl Leases {
    /// What `target` has from its copy.
    pub(super) async fn of(target: &Client, source: &Client) -> Result<Leases> {
        let mut leases = Leases { known: all(target).await.map_err(target_error)? };
        leases.tidy(target, source).await?;
        Ok(leases)
    }

    /// Makes sure that `target` has lease `id`.
    pub(super) async fn grant(&mut self, target: &Client, source: &Client, id: i64) -> Result<()> {
        if self.known.contains(&id) {
            return Ok(());
        }
        let there = time_to_live(source, id, false).await.map_err(source_error)?;
        let ttl = if there.ttl < 0 { LAST_SECONDS } else { there.granted_ttl };
        target.lease().lease_grant(pb::LeaseGrantRequest { id, ttl }).await.map_err(target_error)?;
        self.known.insert(id);
        Ok(())
    }

    /// Grants and renews what the source has, and ends what it has no more.
    pub(super) async fn tidy(&mut self, target: &Client, source: &Client) -> Result<()> {
        let there = all(source).await.map_err(source_error)?;
        for id in &there {
            self.grant(target, source, *id).await?;
        }
        if self.known.is_empty() {
            return Ok(());
        }
        let renewed: Vec<_> = self.known.iter().map(|id| pb::LeaseKeepAliveRequest { id: *id }).collect();
        let answers = target.lease().lease_keep_alive(stream::iter(renewed)).await;
        let mut answers = answers.map_err(target_error)?.into_inner();
        while answers.message().await.map_err(target_error)?.is_some() {}
        let ended: Vec<i64> = self.known.difference(&there).copied().collect();
        for id in ended {
            let lease = time_to_live(target, id, true).await.map_err(target_error)?;
            // Its keys go when their deletion comes.
            if lease.keys.is_empty() {
                self.revoke(target, id).await?;
            }
        }
        Ok(())
    }

    /// The lease that has `key` and `keys` keys in all; `None` if there is none such.
    pub(super) async fn holds(&self, target: &Client, key: &Bytes, keys: usize) -> Result<Option<i64>> {
        // With `keys_only` etcd does not tell the lease.
        let one = pb::RangeRequest { key: key.clone(), ..pb::RangeRequest::default() };
        let found = target.kv().range(one).await.map_err(target_error)?.into_inner().kvs;
        let Some(id) = found.first().map(|pair| pair.lease).filter(|id| *id != 0) else { return Ok(None) };
        let lease = time_to_live(target, id, true).await.map_err(target_error)?;
        Ok((lease.keys.len() == keys).then_some(id))
    }

    /// Ends a lease there, and deletes its keys in one revision.
    pub(super) async fn revoke(&mut self, target: &Client, id: i64) -> Result<Option<pb::ResponseHeader>> {
        self.known.remove(&id);
        let revoked = target.lease().lease_revoke(pb::LeaseRevokeRequest { id }).await;
        Ok(revoked.map_err(target_error)?.into_inner().header)
    }
}

async fn all(store: &Client) -> std::result::Result<BTreeSet<i64>, tonic::Status> {
    let leases = store.lease().lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner().leases;
    Ok(leases.into_iter().map(|lease| lease.id).collect())
}

async fn time_to_live(
    store: &Client,
    id: i64,
    keys: bool,
) -> std::result::Result<pb::LeaseTimeToLiveResponse, tonic::Status> {
    Ok(store.lease().lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys }).await?.into_inner())
}
