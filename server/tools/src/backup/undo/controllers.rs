//! Restarts kube-controller-manager around a restore, by holding its leader lease.
//!
//! Its garbage collector caches the UIDs of deleted owners and never looks them up again, so it deletes a
//! restored dependent whenever it examines one. Only a new process has an empty cache. A leader that cannot
//! renew its lease exits, and a standby starts no controller until it leads.
//!
//! INVARIANTS
//! * Nothing is restored until the lease has been held for twice its duration. A leader starts a renewal
//!   within its retry period and gives up after its renew deadline, and both are shorter than the duration.
//! * If the restore is killed, the lease expires after twice its duration, and no sooner than
//!   [`HOLD_SECONDS_MIN`]. Then the controllers resume, or another restore takes it.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::view::{View, is_denied};
use super::write::transaction;
use crate::backup::{BackupError, Result};
use crate::client::Failover;
use crate::diff::Change;
use crate::kube::{Layout, Lease};
use crate::protocol::pb::mvccpb::KeyValue;
use crate::scan::{Snapshot as _, key_range};

/// The prefix of a restore's holder identity.
const HOLDER: &str = "keelson-restore_";
const HOLD_SECONDS_MIN: i32 = 30;
const RENEW_EVERY: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(250);

/// kube-controller-manager's leader election.
pub(super) struct Election<'a> {
    cluster: &'a Failover,
    key: Bytes,
    identity: String,
    /// The lease duration of kube-controller-manager; 0 until this restore has tried to take the lease.
    duration_seconds: Cell<i32>,
}

impl<'a> Election<'a> {
    pub(super) fn new(cluster: &'a Failover, layout: &Layout) -> Election<'a> {
        let identity = format!("{HOLDER}{}-{}", std::process::id(), jiff::Timestamp::now().as_nanosecond());
        Election { cluster, key: lease_key(layout), identity, duration_seconds: Cell::new(0) }
    }

    /// How long restarting kube-controller-manager would delay the first write, or why it cannot be
    /// restarted.
    pub(super) async fn inspect(&self) -> Result<std::result::Result<Duration, String>> {
        Ok(self.try_read().await?.map(|(_, lease)| exit_time(&lease)))
    }

    /// Takes the leader lease from its holder, and returns its previous state. If another restore holds it,
    /// takes it only once it has expired or been released, and fails if that restore renews it.
    pub(super) async fn take(&self) -> Result<Lease> {
        let mut previous = None;
        loop {
            let (pair, mut lease) = self.read().await?;
            // Only a write whose response was lost gets here.
            if let Some(previous) = previous.filter(|_| lease.holder == self.identity) {
                return Ok(previous);
            }
            if lease.holder.starts_with(HOLDER) {
                if !self.expires(&pair, &lease).await? {
                    previous = None;
                    continue;
                }
                lease.duration_seconds = (lease.duration_seconds / 2).max(1);
            }
            self.duration_seconds.set(lease.duration_seconds);
            if self.write(pair, lease.clone(), &self.identity, self.hold_seconds()).await? {
                return Ok(lease);
            }
            previous = Some(lease);
        }
    }

    /// Runs `work` once the `previous` holder of the leader lease has had time to exit. Renews the lease
    /// meanwhile, and releases it even after an error.
    pub(super) async fn hold<T>(&self, previous: &Lease, work: impl Future<Output = Result<T>>) -> Result<T> {
        let renew = async {
            loop {
                tokio::time::sleep(RENEW_EVERY).await;
                if let Err(error) = self.renew().await {
                    break error;
                }
            }
        };
        let work = async {
            tokio::time::sleep(exit_time(previous)).await;
            self.renew().await?;
            let result = work.await?;
            self.renew().await.map(|()| result)
        };
        let result = tokio::select! {
            error = renew => Err(error),
            result = work => result,
        };
        let released = self.release().await;
        result.and_then(|result| released.map(|()| result))
    }

    /// Releases the lease. Fails if this restore has taken it, and no longer holds it.
    pub(super) async fn release(&self) -> Result<()> {
        match self.duration_seconds.get() {
            0 => Ok(()),
            duration_seconds => self.update("", duration_seconds).await,
        }
    }

    /// Waits for the next leader. Returns a description of the problem if none appears in time, or if it is
    /// still the previous process.
    pub(super) async fn await_successor(
        &self,
        previous: &Lease,
        timeout: Duration,
    ) -> Result<Option<String>> {
        let leader = async {
            loop {
                let holder = self.read().await?.1.holder;
                if !holder.is_empty() && !holder.starts_with(HOLDER) {
                    break Ok::<_, BackupError>(holder);
                }
                tokio::time::sleep(POLL_EVERY).await;
            }
        };
        Ok(match tokio::time::timeout(timeout, leader).await.ok().transpose()? {
            None => Some(format!(
                "no kube-controller-manager became the leader within {}; start it",
                humantime::format_duration(timeout)
            )),
            Some(holder) if holder == previous.holder => Some(format!(
                "kube-controller-manager {} did not exit, and may delete restored objects; restart it now",
                holder.as_bytes().escape_ascii()
            )),
            Some(_) => None,
        })
    }

    /// Waits one lease duration to see whether another restore's leader lease expires, as an election
    /// candidate does, since clocks may differ. Returns `false` if the lease is released or taken over first,
    /// and an error if it is renewed.
    async fn expires(&self, pair: &KeyValue, lease: &Lease) -> Result<bool> {
        let deadline = Instant::now() + Duration::from_secs(lease.duration_seconds.unsigned_abs().into());
        while Instant::now() < deadline {
            tokio::time::sleep(POLL_EVERY).await;
            let (newest, lease) = self.read().await?;
            if !lease.holder.starts_with(HOLDER) {
                return Ok(false);
            }
            if newest.mod_revision != pair.mod_revision {
                let key = self.key.escape_ascii();
                return Err(BackupError::NotThere(format!("another restore holds the leader lease {key}")));
            }
        }
        Ok(true)
    }

    fn hold_seconds(&self) -> i32 {
        self.duration_seconds.get().saturating_mul(2).max(HOLD_SECONDS_MIN)
    }

    async fn renew(&self) -> Result<()> {
        self.update(&self.identity, self.hold_seconds()).await
    }

    /// Renews or releases the lease that this restore holds.
    async fn update(&self, holder: &str, duration_seconds: i32) -> Result<()> {
        let mut has_tried = false;
        loop {
            let (pair, lease) = self.read().await?;
            if lease.holder != self.identity {
                // A release whose response was lost has taken effect.
                return (has_tried && holder.is_empty()).then_some(()).ok_or_else(|| {
                    let holder = lease.holder.as_bytes().escape_ascii();
                    BackupError::NotThere(format!(
                        "lost kube-controller-manager's leader lease to \"{holder}\""
                    ))
                });
            }
            if self.write(pair, lease, holder, duration_seconds).await? {
                return Ok(());
            }
            has_tried = true;
        }
    }

    /// Writes the lease if it is unchanged since `pair` was read, and returns whether it was.
    async fn write(
        &self,
        pair: KeyValue,
        mut lease: Lease,
        holder: &str,
        duration_seconds: i32,
    ) -> Result<bool> {
        (lease.holder, lease.duration_seconds) = (holder.to_owned(), duration_seconds);
        let new = KeyValue { value: lease.encode(jiff::Timestamp::now()), ..pair.clone() };
        let request = transaction(&[Change::Changed(pair, new)]);
        Ok(self
            .cluster
            .call(async |client| Ok(client.kv().txn(request.clone()).await?))
            .await?
            .get_ref()
            .succeeded)
    }

    async fn read(&self) -> Result<(KeyValue, Lease)> {
        self.try_read().await?.map_err(BackupError::NotThere)
    }

    async fn try_read(&self) -> Result<std::result::Result<(KeyValue, Lease), String>> {
        let problem = match View::live(self.cluster, 0).first(&key_range(&self.key)).await {
            Ok(Some(pair)) => match Lease::parse(&pair.value) {
                Some(lease) => return Ok(Ok((pair, lease))),
                None => "is encrypted at rest or cannot be decoded",
            },
            Ok(None) => "does not exist (check --etcd-prefix)",
            Err(error) if is_denied(&error) => "may not be read by this user",
            Err(error) => return Err(error),
        };
        Ok(Err(format!("the leader lease {} {problem}", self.key.escape_ascii())))
    }
}

pub(super) fn lease_key(layout: &Layout) -> Bytes {
    layout.key("leases", "kube-system/kube-controller-manager")
}

fn exit_time(lease: &Lease) -> Duration {
    Duration::from_secs(2 * u64::from(lease.duration_seconds.unsigned_abs()))
}
