//! The API for the admission policy, and for this member's admission statistics.

use std::sync::Arc;

use super::Store;
use crate::admission::{MemoryCharge, Profile, Urgency, measure};
use crate::types::policy::{ClassStats, Client, Method, Policy, Quota, QuotaUsage};
use crate::types::request::At;
use crate::types::{Boxed, Command, Error, Result, boxed};

impl Store {
    /// Returns a handle for the requests of one client connection. All handles without a client count as a
    /// single client.
    #[must_use]
    pub fn for_client(self, client: Client) -> Store {
        Store { client, ..self }
    }

    /// The policy, as this member has applied it. Call [`Store::linearizable_barrier`] first for the newest.
    #[must_use]
    pub fn policy(&self) -> Arc<Policy> {
        Arc::clone(&self.parts.applied.policy())
    }

    /// Checks that [`Store::set_policy`] would accept a policy.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] for all but root; [`Error::InvalidPolicy`].
    pub fn check_policy(&self, policy: &Policy) -> Result<()> {
        self.check_root()?;
        policy.check().map_err(Error::InvalidPolicy)
    }

    /// Replaces the policy of the cluster. No policy, quota or alarm keeps root from doing so.
    ///
    /// # Errors
    /// As [`Store::check_policy`]; [`Error::LeaderChanged`] if the outcome is unknown.
    pub async fn set_policy(&self, policy: &Policy) -> Result<At<()>> {
        self.check_policy(policy)?;
        let json = serde_json::to_string(policy).expect("plain data");
        let At { revision, .. } = self.submit(Command::SetPolicy(json)).await?;
        Ok(At { revision, answer: () })
    }

    /// The usage of each quota in the policy, by prefix. The usage in other replica sets may be up to an
    /// election timeout old.
    #[must_use]
    pub fn quota_usage(&self) -> Vec<QuotaUsage> {
        self.parts.usage.report()
    }

    /// Requests the usage of the other replica sets now, for [`Store::quota_usage`]. It takes two election
    /// timeouts at most.
    pub async fn refresh_quota_usage(&self) {
        self.parts.remote.refresh_shares().await;
    }

    /// Counts the keys under a quota that need not be in the policy. Reads the index, at the pace of a list;
    /// writes meanwhile may be missed. The result is not exact if a replica set does not respond.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] for all but root; [`Error::Storage`].
    pub fn measure_quota<'a>(&'a self, quota: &'a Quota) -> Boxed<'a, Result<QuotaUsage>> {
        boxed(async move {
            self.check_root()?;
            let mut usage =
                measure(&self.parts.engine, &self.parts.remote.disk, quota, &self.pacer(Method::List))
                    .await?;
            self.parts.remote.count_other_sets(&mut usage).await;
            Ok(usage)
        })
    }

    /// Limits the memory of the requests that this member is receiving or executing. Only the first call has
    /// an effect.
    pub fn limit_request_memory(&self, bytes: usize) {
        self.parts.gate.limit_memory(bytes);
    }

    /// Starts the memory accounting, at zero bytes, for a request that `client` has begun to send; `None` if
    /// request memory is unlimited.
    #[must_use]
    pub fn charge_request(&self, client: Client) -> Option<MemoryCharge> {
        self.parts.gate.charge(client)
    }

    /// Returns and resets the highest urgency of the work that this shard has done since the last call. A
    /// server that divides the shard's time among connections should favour those with urgent work.
    #[must_use]
    pub fn take_urgency(&self) -> Urgency {
        self.shard.lanes.take_urgency()
    }

    /// Reports that a connection that carries heartbeats has used up a time slice, and that its requests have
    /// been waiting behind other tasks for `age`. If that makes the heartbeats late, other writes are
    /// throttled in proportion to the connection's time slices, and dictionary training pauses.
    pub fn note_heartbeat_backlog(&self, age: std::time::Duration) {
        self.parts.gate.note_heartbeat_backlog(age);
    }

    /// A function that tells whether writes or live watches are late for lack of CPU. Long work on other
    /// threads should then yield.
    pub fn cpu_shortage(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let pressure = std::sync::Arc::clone(self.parts.gate.pressure());
        move || pressure.is_high()
    }

    /// Returns a function that counts a request of `method` as shed, for use by a queue outside the store. If
    /// `method` is `None`, the request counts in the default class.
    pub fn shed_counter(&self, method: Option<Method>) -> impl Fn() + Send + Sync + use<> {
        let (gate, caller) = (Arc::clone(&self.parts.gate), self.caller.clone());
        move || gate.note_shed(method.map(Profile::without_keys), &caller)
    }

    /// This member's admission statistics for each class.
    #[must_use]
    pub fn class_stats(&self) -> Vec<ClassStats> {
        self.parts.gate.stats()
    }
}
