//! The conditions, other than budgets, that stop new drains in a pool: it is paused, its drains or its
//! provider keep failing, or earlier drains have left pods unschedulable.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};

use crate::api::{CauseKind, NodePolicy, Phase, Progress};
use crate::cluster::Cluster;

/// How long a pod must be unschedulable before that counts as more than the scheduler's usual delay.
const HOMELESS: SignedDuration = SignedDuration::from_secs(60);

/// The reason why no new drain starts in a pool. Machines that will be terminated anyway are still drained.
pub(crate) fn halted(
    cluster: &Cluster,
    policy: &NodePolicy,
    unconfigured: &BTreeSet<String>,
    now: Timestamp,
) -> Option<String> {
    let name = policy.metadata.name.as_deref();
    if policy.spec.pause {
        return Some(format!("policy {} is paused", name.unwrap_or_default()));
    }
    if let Some(provider) = policy.spec.provider.as_ref().filter(|name| unconfigured.contains(*name)) {
        return Some(not_configured(provider));
    }
    if let Some(provider) =
        policy.spec.provider.as_ref().filter(|name| cluster.failing_providers.contains(*name))
    {
        return Some(format!("provider {provider} fails, so that empty machines could not be turned off"));
    }
    let ours = || cluster.statuses_in(name).map(|(_, status)| status.progress);
    let failed = ours().filter(|progress| progress.phase == Phase::Failed).count();
    let allowed = policy.spec.budget.allowed_failed_drains;
    if u32::try_from(failed).unwrap_or(u32::MAX) > allowed {
        return Some(format!("failed drains: {failed}, and {allowed} are allowed; delete them to go on"));
    }
    // Only running and recent drains count: pods that became unschedulable before them, or long after, have
    // another cause.
    let recent = now - policy.spec.settle.duration();
    let is_recent = |progress: &Progress| {
        progress.phase.is_running()
            || progress.phase.is_final() && progress.since.is_some_and(|at| at > recent)
    };
    let first = ours().filter(is_recent).filter_map(|progress| progress.begun_at).min()?;
    let homeless = cluster.pods.iter().find(|pod| {
        pod.homeless_since.is_some_and(|since| since >= first && now.duration_since(since) >= HOMELESS)
    })?;
    Some(format!("no node has room for pod {}/{}", homeless.namespace, homeless.name))
}

pub(crate) fn not_configured(provider: &str) -> String {
    format!(
        "provider {provider} is not configured: add it to the operator's providers, or correct the policy"
    )
}

/// How many nodes each migration drains now.
pub(super) fn migrating(cluster: &Cluster) -> BTreeMap<String, u32> {
    let mut migrating = BTreeMap::new();
    for drain in &cluster.drains {
        if drain.phase().is_running() {
            let causes = drain.spec.causes.iter().filter(|cause| cause.kind == CauseKind::Migration);
            for by in causes.filter_map(|cause| cause.by.clone()) {
                *migrating.entry(by).or_default() += 1;
            }
        }
    }
    migrating
}
