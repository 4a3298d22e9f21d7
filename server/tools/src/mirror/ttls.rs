//! The TTLs of the source's leases, read ahead of a writer that is behind.
//!
//! A put needs its lease on the target, and a watch event lacks the TTL. It cannot be guessed and corrected
//! later: that takes a revocation, which deletes the lease's keys. With the TTLs at hand, queued revisions
//! are applied even after the source is lost.

use std::collections::BTreeMap;

use crate::client::{ClientError, Failover};
use crate::leases::{describe, list};

/// The TTL that the target grants to a lease that has already ended on the source, but that revisions yet to
/// be mirrored still use.
pub(super) const ENDED_TTL_SECONDS: i64 = 60;

/// One listing of the source's leases.
#[derive(Default, Clone)]
pub(super) struct Ttls {
    /// The source's revision before the listing. A lease that was used up to then, and is not listed, has
    /// ended.
    revision: i64,
    /// The TTL of each listed lease, by ID; `None` if the target had the lease, so that its TTL was not read.
    listed: BTreeMap<i64, Option<i64>>,
}

impl Ttls {
    /// Returns a new listing of the source's leases. Known TTLs are reused; an unknown TTL is read only if
    /// `is_needed` returns true for the lease's ID.
    pub(super) async fn refreshed(
        &self,
        source: &Failover,
        is_needed: impl Fn(i64) -> bool,
    ) -> Result<Ttls, ClientError> {
        let revision = source.revision().await?;
        let (ids, _) = list(source).await?;
        let mut listed: BTreeMap<_, _> =
            ids.iter().map(|id| (*id, self.listed.get(id).copied().flatten())).collect();
        let unknown: Vec<i64> = ids.into_iter().filter(|id| listed[id].is_none() && is_needed(*id)).collect();
        for (id, lease) in unknown.iter().zip(describe(source, &unknown, false).await?) {
            match lease {
                Some(lease) => listed.insert(*id, Some(lease.granted_ttl)),
                None => listed.remove(id),
            };
        }
        Ok(Ttls { revision, listed })
    }

    /// The TTL with which to grant lease `id`, which revision `used_at` uses. `None` if this listing cannot
    /// tell, and the source must be queried.
    pub(super) fn get(&self, id: i64, used_at: i64) -> Option<i64> {
        if used_at > self.revision {
            return None;
        }
        self.listed.get(&id).copied().unwrap_or(Some(ENDED_TTL_SECONDS))
    }
}
