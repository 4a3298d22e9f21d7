//! Leader election among the operator's replicas, with a Lease and the timeouts of Kubernetes' own
//! controllers.
//!
//! A candidate considers the Lease expired once its record has not changed for the lease duration on the
//! candidate's own clock, so clocks need not be synchronized. A leader that cannot renew steps down five
//! seconds before another may take over. Its late writes are harmless, since each has a precondition.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::PostParams;
use kube::{Api, Client};
use tokio::time::{Instant, sleep, timeout};

use crate::control::Clock;

/// The lease duration: another replica may take over once the record has not changed for this long.
const LASTS: Duration = Duration::from_secs(15);
/// The holder steps down if it cannot renew for this long.
const RENEWS: Duration = Duration::from_secs(10);
/// The interval between attempts to acquire or renew.
const LOOKS: Duration = Duration::from_secs(2);

/// A candidate for a Lease.
pub struct Elector {
    api: Api<Lease>,
    name: String,
    /// This replica's holder identity, unique per process.
    identity: String,
    clock: Clock,
    /// The last observed record, and when it was first observed.
    seen: RefCell<Option<(LeaseSpec, Instant)>>,
    /// The Lease as this replica last wrote it. It is renewed without a read, unless another writer has
    /// changed it.
    held: RefCell<Option<Lease>>,
    answered_at: Cell<Instant>,
}

impl Elector {
    /// Creates a candidate for the Lease `name` in `namespace`.
    #[must_use]
    pub fn new(client: Client, namespace: &str, name: &str, identity: &str, clock: Clock) -> Self {
        Self {
            api: Api::namespaced(client, namespace),
            name: name.to_owned(),
            identity: identity.to_owned(),
            clock,
            seen: RefCell::default(),
            held: RefCell::default(),
            answered_at: Cell::new(Instant::now()),
        }
    }

    /// The time since the API server last responded.
    pub fn silent_for(&self) -> Duration {
        self.answered_at.get().elapsed()
    }

    /// Waits until this replica is the leader.
    pub async fn acquire(&self) {
        while !timeout(RENEWS, self.try_hold()).await.unwrap_or(false) {
            sleep(LOOKS).await;
        }
    }

    /// Polls the Lease without acquiring it, to track whether the API server responds. Never returns.
    pub async fn look_on(&self) {
        loop {
            if matches!(timeout(RENEWS, self.api.get_opt(&self.name)).await, Ok(Ok(_))) {
                self.answered_at.set(Instant::now());
            }
            sleep(LOOKS).await;
        }
    }

    /// Renews the Lease, and returns once this replica must stop leading.
    pub async fn keep(&self) {
        let mut renewed = Instant::now();
        loop {
            sleep(LOOKS).await;
            let left = RENEWS.saturating_sub(renewed.elapsed());
            if timeout(left, self.try_hold()).await.unwrap_or(false) {
                renewed = Instant::now();
            } else if renewed.elapsed() >= RENEWS || self.is_taken() {
                return;
            }
        }
    }

    /// Releases the Lease, so that another replica can take over at once.
    pub async fn release(&self) {
        if let Ok(Some(lease)) = self.api.get_opt(&self.name).await
            && holder(&lease) == self.identity
        {
            let spec =
                LeaseSpec { holder_identity: Some(String::new()), ..lease.spec.clone().unwrap_or_default() };
            // If this fails, another replica takes over when the Lease expires.
            let _ = self.write(lease, spec).await;
        }
    }

    fn is_taken(&self) -> bool {
        let seen = self.seen.borrow();
        let holder = seen.as_ref().and_then(|(spec, _)| spec.holder_identity.as_deref());
        holder.is_some_and(|holder| holder != self.identity)
    }

    /// Takes or renews the Lease, if it is free or ours.
    async fn try_hold(&self) -> bool {
        let held = self.held.take().filter(|lease| holder(lease) == self.identity);
        if let Some(lease) = held {
            let spec = lease.spec.clone().unwrap_or_default();
            let spec = LeaseSpec { renew_time: Some(MicroTime((self.clock)())), ..spec };
            if self.write(lease, spec).await {
                return true;
            }
        }
        let Ok(found) = self.api.get_opt(&self.name).await else {
            return false;
        };
        self.answered_at.set(Instant::now());
        let now = MicroTime((self.clock)());
        let mut spec = LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(LASTS.as_secs()).ok(),
            acquire_time: Some(now.clone()),
            renew_time: Some(now),
            ..LeaseSpec::default()
        };
        let Some(lease) = found else {
            let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
            let created = Lease { metadata, spec: Some(spec) };
            return self.api.create(&PostParams::default(), &created).await.is_ok();
        };
        let old = lease.spec.clone().unwrap_or_default();
        if holder(&lease) == self.identity {
            spec.acquire_time.clone_from(&old.acquire_time);
            spec.lease_transitions = old.lease_transitions;
        } else if self.is_over(&old) {
            spec.lease_transitions = Some(old.lease_transitions.unwrap_or(0) + 1);
        } else {
            return false;
        }
        self.write(lease, spec).await
    }

    /// Updates the Lease. Of two concurrent updates, the API server rejects one.
    async fn write(&self, lease: Lease, spec: LeaseSpec) -> bool {
        let new = Lease { spec: Some(spec.clone()), ..lease };
        let Ok(written) = self.api.replace(&self.name, &PostParams::default(), &new).await else {
            return false;
        };
        self.answered_at.set(Instant::now());
        *self.seen.borrow_mut() = Some((spec, Instant::now()));
        *self.held.borrow_mut() = Some(written);
        true
    }

    /// Whether the holder has released the Lease, or has not renewed it for the lease duration.
    fn is_over(&self, spec: &LeaseSpec) -> bool {
        let mut seen = self.seen.borrow_mut();
        let since = match &*seen {
            Some((old, since)) if old == spec => *since,
            _ => {
                *seen = Some((spec.clone(), Instant::now()));
                Instant::now()
            }
        };
        spec.holder_identity.as_deref().is_none_or(str::is_empty) || since.elapsed() >= LASTS
    }
}

fn holder(lease: &Lease) -> &str {
    lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or_default()
}
