//! Mirrors the source's leases to the target under the same IDs, and renews them there.
//!
//! INVARIANTS
//! * No lease expires on the target, since that would consume a revision. Renewals have their own connection
//!   and need only the target, so they go on while the writer is behind or the source is unavailable.
//! * A lease that has ended on the source is revoked only after the deletion of its keys has been mirrored
//!   like any other change, and never while a write that uses it is unconfirmed.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::stream;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::schedule::Schedule;
use super::ttls::{ENDED_TTL_SECONDS, Ttls};
use super::{Result, source_error, target_error};
use crate::client::{Client, ClientError, Failover, REQUEST_TIMEOUT, within};
use crate::leases::{CONCURRENCY, describe, list};
use crate::protocol::pb::etcdserverpb as pb;

/// Maximum number of lease renewals that are sent at once. A lease that becomes due waits for at most one
/// such batch.
const RENEWALS_MAX: usize = 256;
/// How long the target may take for the next renewal, before another member is tried. It doubles with each
/// timeout, up to [`REQUEST_TIMEOUT`], and halves with each fast response: if all members are slow, changing
/// between them only loses time.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the schedule is consulted while nothing is due.
const RENEW_EVERY: Duration = Duration::from_millis(100);
/// Minimum pause between two comparisons with the source's leases. The pause is also at least ten times the
/// duration of the last listing.
const SYNC_EVERY: Duration = Duration::from_secs(1);

/// The target's leases, and their renewal schedule.
pub(super) struct Leases {
    /// The leases that exist on the target, by ID.
    known: Mutex<BTreeMap<i64, Lease>>,
    schedule: Mutex<Schedule>,
    ttls: Mutex<Ttls>,
    /// Held while leases are granted or revoked.
    changing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Lease {
    /// The newest revision that uses this lease and was sent to the target.
    used_at: i64,
    is_being_revoked: bool,
}

impl Leases {
    /// Lists the leases that the target has.
    pub(super) async fn load(target: &Failover) -> Result<Leases> {
        let (ids, _) = list(target).await.map_err(target_error)?;
        Ok(Leases {
            known: Mutex::new(ids.iter().map(|id| (*id, Lease::default())).collect()),
            schedule: Mutex::new(Schedule::new(&ids)),
            ttls: Mutex::default(),
            changing: tokio::sync::Mutex::new(()),
        })
    }

    pub(super) fn count(&self) -> usize {
        self.known.lock().len()
    }

    /// Protects the leases `ids` from revocation until `revision` is confirmed. `false` if the target lacks
    /// one of them: see [`Leases::grant_needed`].
    pub(super) fn reserve(&self, mut ids: impl Iterator<Item = i64>, revision: i64) -> bool {
        let mut known = self.known.lock();
        ids.all(|id| {
            let lease = known.get_mut(&id).filter(|lease| !lease.is_being_revoked);
            lease.map(|lease| lease.used_at = lease.used_at.max(revision)).is_some()
        })
    }

    /// Records that the target does not have `ids`, or is about to lose them.
    pub(super) fn forget(&self, ids: impl IntoIterator<Item = i64>) {
        for id in ids {
            self.known.lock().remove(&id);
            self.schedule.lock().remove(id);
        }
    }

    /// Grants the `needed` leases that the target lacks, with the source's TTLs. `needed` maps each lease ID
    /// to the first revision that uses it. If some TTLs were read ahead, only those leases are granted, which
    /// avoids waiting for the source.
    pub(super) async fn grant_needed(
        &self,
        needed: &BTreeMap<i64, i64>,
        source: &Failover,
        target: &Failover,
    ) -> Result<()> {
        let _changing = self.changing.lock().await;
        let missing = self.missing(needed.keys().copied());
        let mut grants: Vec<_> =
            missing.iter().filter_map(|id| Some((*id, self.ttls.lock().get(*id, needed[id])?))).collect();
        if grants.is_empty() {
            let leases = describe(source, &missing, false).await.map_err(source_error)?;
            let ttls = leases.iter().map(|it| it.as_ref().map_or(ENDED_TTL_SECONDS, |it| it.granted_ttl));
            grants.extend(missing.into_iter().zip(ttls));
        }
        for chunk in grants.chunks(CONCURRENCY) {
            self.grant(chunk, target).await?;
        }
        Ok(())
    }

    /// Reads the source's TTLs periodically, while the target is behind. It never waits for the target.
    pub(super) async fn read_ahead(
        &self,
        source: Failover,
        confirmed: &watch::Sender<i64>,
    ) -> Result<Infallible> {
        let mut took = Duration::ZERO;
        loop {
            let revision = source.revision().await.map_err(source_error)?;
            sleep(pause_after(took)).await;
            if *confirmed.borrow() >= revision {
                (*self.ttls.lock(), took) = (Ttls::default(), Duration::ZERO);
                continue;
            }
            let (started, earlier) = (Instant::now(), self.ttls.lock().clone());
            let ttls = earlier.refreshed(&source, |id| !self.known.lock().contains_key(&id)).await;
            *self.ttls.lock() = ttls.map_err(source_error)?;
            took = started.elapsed();
        }
    }

    /// Renews the leases as they become due.
    pub(super) async fn keep_alive(&self, target: Failover) -> Result<Infallible> {
        let mut timeout = RENEWAL_TIMEOUT;
        loop {
            let ids = self.schedule.lock().next(Instant::now(), RENEWALS_MAX);
            if ids.is_empty() {
                sleep(RENEW_EVERY).await;
                continue;
            }
            let client = target.client().await.map_err(target_error)?;
            let started = Instant::now();
            match self.renew(ids, &client, timeout).await {
                Ok(()) if started.elapsed() < timeout / 4 => timeout = RENEWAL_TIMEOUT.max(timeout / 2),
                Ok(()) => {}
                Err(error) => {
                    if started.elapsed() >= timeout {
                        timeout = REQUEST_TIMEOUT.min(timeout * 2);
                    }
                    target.recover(error).await.map_err(target_error)?;
                }
            }
        }
    }

    /// Calls [`Leases::sync`] periodically.
    pub(super) async fn follow(
        &self,
        (source, target): (Failover, Failover),
        confirmed: &watch::Sender<i64>,
    ) -> Result<Infallible> {
        loop {
            let took = self.sync(&source, &target, confirmed).await?;
            sleep(pause_after(took)).await;
        }
    }

    /// Grants the source's leases that no write has used yet, and revokes those that have ended. Returns how
    /// long the listing took.
    pub(super) async fn sync(
        &self,
        source: &Failover,
        target: &Failover,
        confirmed: &watch::Sender<i64>,
    ) -> Result<Duration> {
        let (started, before) = (Instant::now(), self.known.lock().keys().copied().collect::<Vec<_>>());
        let (mut listed, revision) = list(source).await.map_err(source_error)?;
        listed.sort_unstable();
        let ended: Vec<i64> = before.into_iter().filter(|id| listed.binary_search(id).is_err()).collect();
        let (missing, took) = (self.missing(listed), started.elapsed());
        for chunk in missing.chunks(CONCURRENCY) {
            let leases = describe(source, chunk, false).await.map_err(source_error)?;
            let grants: Vec<_> = leases.iter().flatten().map(|lease| (lease.id, lease.granted_ttl)).collect();
            let _changing = self.changing.lock().await;
            self.grant(&grants, target).await?;
        }
        super::reached(confirmed, revision).await;
        for chunk in ended.chunks(CONCURRENCY) {
            self.revoke(chunk, revision, target).await.map_err(target_error)?;
        }
        Ok(took)
    }

    fn missing(&self, ids: impl IntoIterator<Item = i64>) -> Vec<i64> {
        let known = self.known.lock();
        ids.into_iter().filter(|id| !known.contains_key(id)).collect()
    }

    /// Grants leases, given as ID and TTL.
    pub(super) async fn grant(&self, grants: &[(i64, i64)], target: &Failover) -> Result<()> {
        let grant = async |client: &Client, id, ttl: i64| {
            let (sent_at, full) = (Instant::now(), Duration::from_secs(ttl.unsigned_abs()));
            let left = match client.lease().lease_grant(pb::LeaseGrantRequest { id, ttl }).await {
                Ok(_) => full,
                // From an earlier attempt, of unknown age.
                Err(status) if status.message().contains("lease already exists") => Duration::ZERO,
                Err(status) => return Err(ClientError::from(status)),
            };
            self.known.lock().entry(id).or_default();
            self.schedule.lock().set(id, sent_at, full, left);
            Ok(())
        };
        let all = target
            .call(async |client| try_join_all(grants.iter().map(|&(id, ttl)| grant(&client, id, ttl))).await);
        all.await.map(drop).map_err(target_error)
    }

    /// Revokes the leases in `ids` on the target. Skips a lease that has keys, or that a write after the
    /// confirmed `revision` uses: the source may have reused its ID.
    pub(super) async fn revoke(
        &self,
        ids: &[i64],
        revision: i64,
        target: &Failover,
    ) -> std::result::Result<(), ClientError> {
        let _changing = self.changing.lock().await;
        let mark = |id: &i64, is_being_revoked| {
            let mut known = self.known.lock();
            let lease = known.get_mut(id).filter(|lease| lease.used_at <= revision);
            lease.map(|lease| lease.is_being_revoked = is_being_revoked).is_some()
        };
        let ids: Vec<i64> = ids.iter().copied().filter(|id| mark(id, true)).collect();
        let mut unused = Vec::new();
        for (id, lease) in ids.iter().zip(describe(target, &ids, true).await?) {
            if lease.is_none_or(|lease| lease.keys.is_empty()) {
                unused.push(*id);
            } else {
                mark(id, false);
            }
        }
        let revoke = async |client: &Client, id| match client
            .lease()
            .lease_revoke(pb::LeaseRevokeRequest { id })
            .await
        {
            Err(status) if status.code() != tonic::Code::NotFound => Err(ClientError::from(status)),
            _ => Ok(()),
        };
        target.call(async |client| try_join_all(unused.iter().map(|id| revoke(&client, *id))).await).await?;
        self.forget(unused);
        Ok(())
    }

    async fn renew(
        &self,
        ids: Vec<i64>,
        client: &Client,
        timeout: Duration,
    ) -> std::result::Result<(), ClientError> {
        let (sent_at, count) = (Instant::now(), ids.len());
        let requests = stream::iter(ids.into_iter().map(|id| pb::LeaseKeepAliveRequest { id }));
        let mut responses = within(timeout, client.lease().lease_keep_alive(requests)).await?.into_inner();
        for _ in 0..count {
            let response = within(timeout, responses.message()).await?;
            let pb::LeaseKeepAliveResponse { id, ttl, .. } =
                response.ok_or_else(|| tonic::Status::unavailable("the keepalive stream was closed"))?;
            if ttl > 0 && self.known.lock().contains_key(&id) {
                let ttl = Duration::from_secs(ttl.unsigned_abs());
                self.schedule.lock().set(id, sent_at, ttl, ttl);
            } else if self.schedule.lock().is_set_after(id, sent_at) {
                // It was granted again while the renewal was in flight.
            } else {
                if self.known.lock().get(&id).is_some_and(|lease| !lease.is_being_revoked) {
                    tracing::warn!(lease = format!("{id:x}"), "lease expired on the target");
                }
                self.forget([id]);
            }
        }
        // A stream that is dropped before its end counts as cancelled.
        within(timeout, responses.message()).await.map(drop)
    }
}

/// The pause after a listing of the source's leases that `took` this long.
fn pause_after(took: Duration) -> Duration {
    (10 * took).clamp(SYNC_EVERY, 30 * SYNC_EVERY)
}
