//! Decides when voluntary drains are on hold. Work for a machine that will be terminated anyway is exempt.
//!
//! A hold lasts while the cache of a watched kind is stale, or while the API server's error budget is
//! exhausted.

use std::time::Duration;

use kube::ResourceExt as _;
use tokio::time::Instant;

use super::kinds::Kept;
use super::store::Listed;
use super::{Controller, Key, Trouble, watch};
use crate::api::Cause;
use crate::error_budget::{PAUSE, Scope};
use crate::plan::Plan;
use crate::steer::Change;

impl Controller {
    /// The time until the next check, if voluntary work is on hold because the API server's error budget is
    /// exhausted or the cache is stale.
    pub(super) fn hold(&self) -> Option<Duration> {
        let pause = self.errors.borrow_mut().pause(&Scope::ApiServer, Instant::now());
        pause.or(self.store.stale().map(|_| PAUSE))
    }

    /// Lists the objects again, and checks that the API server still has exactly those that a plan was based
    /// on. A stalled watch is not detected at once, and a user who pauses a policy expects no further drain.
    pub(super) async fn confirm<T: Kept>(&self, planned: &[T]) -> Result<(), Trouble> {
        let current = self.list::<T>().await?.objects;
        let is_planned =
            |new: &T| planned.iter().any(|old| (old.id(), old.version()) == (new.id(), new.version()));
        if current.len() == planned.len() && current.iter().all(is_planned) {
            Ok(())
        } else {
            Err(Trouble::Stale)
        }
    }

    /// Lists a kind from the API server, bypassing the cache.
    pub(super) async fn list<T: Kept>(&self) -> Result<Listed<T>, Trouble> {
        self.start_request(&Scope::ApiServer);
        // The watch reports unreadable objects.
        let listed = watch::list::<T>(&self.client, &|_| {}).await;
        self.heard(&Scope::ApiServer, listed.is_ok());
        listed.map_err(Trouble::Failed)
    }

    /// Whether `key` is reconciled even while voluntary work is on hold. That applies to involuntary drains,
    /// and to the cluster-wide reconciliation, which detects termination notices and defers its non-urgent
    /// changes itself.
    pub(super) fn has_deadline(&self, key: &Key) -> bool {
        let Key::Drain(name) = key else { return true };
        self.store.cached().drains.iter().any(|drain| drain.name_any() == *name && drain.is_involuntary())
    }
}

/// Whether the change admits a drain that has reached its latest start time, or adds an involuntary cause to
/// a drain.
pub(super) fn is_urgent(change: &Change, plan: &Plan) -> bool {
    match change {
        Change::Admit(admission) => plan
            .nodes
            .iter()
            .any(|node| node.node == admission.node && node.at_latest.is_some_and(|at| at <= plan.at)),
        Change::AddCauses { causes, .. } => causes.iter().any(Cause::is_involuntary),
        _ => false,
    }
}

/// The maximum backoff after a failed request to the API server. It is short for work with a deadline, since
/// a termination notice may give only 30 s.
pub(super) fn retry_max(has_deadline: bool) -> Duration {
    if has_deadline { Duration::from_secs(2) } else { PAUSE }
}
