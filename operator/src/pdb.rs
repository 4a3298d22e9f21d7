//! Evaluates a PodDisruptionBudget: whether it allows an eviction now, later or never.
//!
//! The API server rejects an eviction in the same way whether the block is temporary or permanent. The pod
//! counts show the difference: a budget that allows no disruption while all its pods are healthy never will.
//! That distinguishes a slow drain from one that cannot finish.

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use crate::cluster::{Needs, Pdb, Phase, Pod, Sums, Workload};

/// A pod that is still not ready at this age counts as stuck.
const BECOMES_READY: SignedDuration = SignedDuration::from_mins(10);

/// Whether a budget allows evictions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Standing {
    /// The PDB allows an eviction now.
    Allows,
    /// The PDB allows no eviction now, but pods are becoming healthy.
    Waiting,
    /// The PDB allows no eviction, and its unhealthy pods fail to become ready.
    Stuck,
    /// The PDB allows no eviction, even if all pods are healthy.
    Never,
    /// The PDB allows no eviction, because it cannot be evaluated.
    Misconfigured,
}

/// An evaluated budget.
#[derive(Debug, Clone)]
pub(crate) struct Judged<'a> {
    pub(crate) pdb: &'a Pdb,
    pub(crate) sums: Sums,
    pub(crate) standing: Standing,
    /// The reason why no eviction is allowed.
    pub(crate) reason: String,
    /// Whether it selects any pod, or the pod template of a workload.
    pub(crate) selects_any: bool,
}

impl Pdb {
    /// The budget's `namespace/name`.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    pub(crate) fn selects(&self, pod: &Pod) -> bool {
        self.namespace == pod.namespace
            && self.selector.as_ref().is_some_and(|selector| selector.matches(&pod.labels))
    }

    pub(crate) fn selects_pods_of(&self, workload: &Workload) -> bool {
        self.namespace == workload.namespace
            && self.selector.as_ref().is_some_and(|selector| selector.matches(&workload.pod_labels))
    }
}

/// Evaluates a budget from the disruption controller's counts, or else computes those from the pods and
/// workloads.
pub(crate) fn judge<'a>(pdb: &'a Pdb, pods: &[Pod], workloads: &[Workload], now: Timestamp) -> Judged<'a> {
    let pods: Vec<&Pod> =
        pods.iter().filter(|pod| pdb.selects(pod) && pod.phase != Phase::Finished).collect();
    let mut workloads = workloads.iter().filter(|workload| pdb.selects_pods_of(workload)).peekable();
    let selects_any = !pods.is_empty() || workloads.peek().is_some();
    let sums =
        pdb.counted.unwrap_or_else(|| count(pdb.needs, &pods, workloads.map(|workload| workload.replicas)));
    let (standing, reason) = stand(pdb, sums, &pods, now);
    Judged { pdb, sums, standing, reason, selects_any }
}

fn stand(pdb: &Pdb, sums: Sums, pods: &[&Pod], now: Timestamp) -> (Standing, String) {
    let Sums { healthy, desired, expected, allowed } = sums;
    if let Some(message) = &pdb.sync_failed {
        return (Standing::Misconfigured, format!("cannot be worked out: {message}"));
    }
    if expected == 0 && pods.is_empty() {
        // The selected workloads are scaled to zero.
        return (Standing::Allows, String::new());
    }
    if expected == 0 {
        let reason = "counts none of its pods, since no controller says how many there should be";
        return (Standing::Misconfigured, reason.to_owned());
    }
    if allowed > 0 {
        return (Standing::Allows, String::new());
    }
    if desired >= expected {
        return (
            Standing::Never,
            format!("needs {desired} of {expected} pods healthy, so it never lets one go"),
        );
    }
    let unhealthy: Vec<&&Pod> = pods.iter().filter(|pod| !is_healthy(pod)).collect();
    let on_its_way = |pod: &&&Pod| {
        pod.gone_by.is_some() || pod.created.is_none_or(|created| now.duration_since(created) < BECOMES_READY)
    };
    let few = format!("has {healthy} healthy of {expected}, and needs {desired}");
    match unhealthy.iter().find(|pod| !on_its_way(pod)) {
        // Stuck only if no pod is recovering: one that becomes ready is enough to allow another eviction.
        Some(pod) if !unhealthy.iter().any(on_its_way) => {
            (Standing::Stuck, format!("{few}: {} does not become ready", pod.name))
        }
        _ => (Standing::Waiting, format!("{few}: others are to be ready first")),
    }
}

fn is_healthy(pod: &Pod) -> bool {
    pod.ready && pod.gone_by.is_none()
}

/// Computes the counts as the disruption controller does. If no pods exist yet, it assumes that all replicas
/// exist and are healthy.
fn count(needs: Needs, pods: &[&Pod], replicas: impl Iterator<Item = u32>) -> Sums {
    let number = |pods: usize| u32::try_from(pods).unwrap_or(u32::MAX);
    let wanted: u32 = replicas.sum();
    let owned = number(pods.iter().filter(|pod| pod.controller.is_some()).count());
    let all = if wanted > 0 { wanted } else { owned };
    let (expected, desired) = match needs {
        Needs::MinAvailable(share @ crate::api::Share::Count(_)) => {
            let there = if pods.is_empty() { all } else { number(pods.len()) };
            (there, share.rounded_up(there))
        }
        Needs::MinAvailable(share) => (all, share.rounded_up(all)),
        Needs::MaxUnavailable(share) => (all, all.saturating_sub(share.rounded_up(all))),
    };
    let healthy =
        if pods.is_empty() { expected } else { number(pods.iter().filter(|pod| is_healthy(pod)).count()) };
    let allowed = if expected == 0 { 0 } else { healthy.saturating_sub(desired) };
    Sums { healthy, desired, expected, allowed }
}
