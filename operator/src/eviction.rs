//! Predicts the outcome for each pod if its node is drained.
//!
//! It applies the checks of `kubectl drain` in the same order, then those of the Eviction API. So a pod that
//! would block a drain forever is detected before the node is changed.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use crate::api::{Drain, OptOut, Verdict};
use crate::cluster::{Cluster, Phase, Pod, Sums};
use crate::pdb::{self, Judged, Standing};

/// A pod that still exists this long after its deletion timestamp counts as stuck.
const LATE: SignedDuration = SignedDuration::from_secs(60);

/// The predicted outcome for a pod when its node is drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Fate {
    /// The pod can be evicted now, or is already terminating or finished.
    Goes,
    /// The pod stays on the node, because it belongs to a DaemonSet or is a static pod.
    Stays,
    /// The pod can be evicted once other replicas are healthy.
    Waiting,
    /// Other replicas fail to become healthy, or the pod fails to terminate.
    Stuck,
    /// The pod's PDB allows no eviction, even if all replicas are healthy.
    Never,
    /// The pod's PDB cannot be evaluated, or several PDBs select the pod.
    Misconfigured,
    /// The pod opts out of eviction.
    OptOut,
    /// The pod has no controller to recreate it.
    Unmanaged,
    /// The pod would lose the data in an emptyDir or a generic ephemeral volume.
    EmptyDir,
}

impl Fate {
    /// Whether waiting cannot make the pod evictable. Its node's drain then does not start, or is only tried
    /// for `tryBlocked`.
    #[must_use]
    pub fn bars_node(self) -> bool {
        match self {
            Self::Goes | Self::Stays | Self::Waiting | Self::Stuck => false,
            Self::Never | Self::Misconfigured | Self::OptOut | Self::Unmanaged | Self::EmptyDir => true,
        }
    }

    /// Whether eviction is attempted although the PDB allows none: its owner may relax it in response.
    pub(crate) fn is_tried(self, drain: &Drain) -> bool {
        self == Self::Never && drain.try_blocked.seconds() > 0
    }

    /// Whether a pod with this outcome keeps a drain with these settings from starting. A drain that
    /// `is_forced` overrides PDBs and opt-outs, but is no permission to lose data.
    pub(crate) fn prevents(self, drain: &Drain, is_forced: bool) -> bool {
        self == Self::EmptyDir || !is_forced && self.bars_node() && !self.is_tried(drain)
    }
}

/// The predicted outcome for one pod, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PodPlan {
    /// The pod's `namespace/name`.
    pub pod: String,
    /// The predicted outcome.
    pub fate: Fate,
    /// The reason, unless the pod is simply evicted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The PDBs that select the pod, with their counts. More than one is a misconfiguration.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pdbs: Vec<PdbSums>,
}

/// A PDB's name and pod counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PdbSums {
    /// The PDB's `namespace/name`.
    pub name: String,
    /// The PDB's pod counts.
    #[serde(flatten)]
    pub sums: Sums,
}

/// The evictions that each PDB still allows, by its `namespace/name`.
pub(crate) type Left = BTreeMap<String, u32>;

/// The evaluated PDBs of a cluster.
pub(crate) struct Evictions<'a> {
    by_namespace: BTreeMap<&'a str, Vec<Judged<'a>>>,
    now: Timestamp,
}

impl<'a> Evictions<'a> {
    pub(crate) fn new(cluster: &'a Cluster, now: Timestamp) -> Self {
        let mut by_namespace: BTreeMap<&str, Vec<Judged<'_>>> = BTreeMap::new();
        for pdb in &cluster.pdbs {
            let judged = pdb::judge(pdb, &cluster.pods, &cluster.workloads, now);
            by_namespace.entry(&pdb.namespace).or_default().push(judged);
        }
        Self { by_namespace, now }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Judged<'a>> {
        self.by_namespace.values().flatten()
    }

    pub(crate) fn left(&self) -> Left {
        self.all().map(|judged| (judged.pdb.id(), judged.sums.allowed)).collect()
    }

    pub(crate) fn selecting(&self, pod: &Pod) -> Vec<&Judged<'a>> {
        let there = self.by_namespace.get(pod.namespace.as_str()).into_iter().flatten();
        there.filter(|judged| judged.pdb.selects(pod)).collect()
    }

    /// Predicts the outcome for `pod`. `left` has the evictions that earlier pods have not used, and is
    /// updated.
    pub(crate) fn plan(&self, pod: &Pod, drain: &Drain, left: &mut Left) -> PodPlan {
        let plan = |fate, reason| PodPlan {
            pod: format!("{}/{}", pod.namespace, pod.name),
            fate,
            reason,
            pdbs: Vec::new(),
        };
        if let Some((fate, reason)) = self.without_pdbs(pod, drain) {
            return plan(fate, reason);
        }
        let judged = self.selecting(pod);
        let pdbs = judged.iter().map(|judged| PdbSums { name: judged.pdb.id(), sums: judged.sums }).collect();
        let (fate, reason) = match judged.as_slice() {
            [] => (Fate::Goes, None),
            [judged] => by_pdb(judged, pod, left),
            several => {
                let names: Vec<_> = several.iter().map(|judged| judged.pdb.id()).collect();
                let reason = format!(
                    "PDBs {} select it, and with more than one no eviction is allowed",
                    names.join(" and ")
                );
                (Fate::Misconfigured, Some(reason))
            }
        };
        PodPlan { pdbs, ..plan(fate, reason) }
    }

    /// Predicts the pod's outcome and its reason without PDBs; `None` if the outcome depends on them.
    fn without_pdbs(&self, pod: &Pod, drain: &Drain) -> Option<(Fate, Option<String>)> {
        let because = |fate, reason: &str| Some((fate, Some(reason.to_owned())));
        if pod.phase == Phase::Finished {
            return because(Fate::Goes, "has ended");
        }
        if pod.is_mirror {
            return because(Fate::Stays, "is the kubelet's own");
        }
        if let Some(owner) = pod.controller.as_ref().filter(|owner| owner.is_daemon_set()) {
            return because(Fate::Stays, &format!("belongs to DaemonSet {}", owner.name));
        }
        if let Some(gone_by) = pod.gone_by {
            if self.now.duration_since(gone_by) < LATE {
                return because(Fate::Goes, "is ending already");
            }
            let held = match pod.finalizers.join(", ") {
                finalizers if finalizers.is_empty() => "its node does not say that it has ended".to_owned(),
                finalizers => format!("finalizers hold it: {finalizers}"),
            };
            return because(Fate::Stuck, &format!("should have ended by {gone_by}; {held}"));
        }
        if pod.has_empty_dir && drain.empty_dir == Verdict::Block && !pod.is_safe_to_evict() {
            return because(Fate::EmptyDir, "has an emptyDir or ephemeral volume, whose data would be lost");
        }
        if pod.controller.is_none() && drain.unmanaged == Verdict::Block && !pod.is_safe_to_evict() {
            return because(Fate::Unmanaged, "has no controller that would make it again");
        }
        if let Some(annotation) = pod.opt_out
            && drain.opt_out == OptOut::Respect
            && pod.opt_out_until().is_none_or(|until| self.now < until)
        {
            let until = pod.opt_out_until().map(|until| format!(" until {until}")).unwrap_or_default();
            return because(Fate::OptOut, &format!("asks to be left alone by {annotation}{until}"));
        }
        // A pending pod serves no traffic yet, so PDBs do not apply.
        (pod.phase == Phase::Pending).then_some((Fate::Goes, None))
    }
}

/// Predicts the response of the Eviction API.
fn by_pdb(judged: &Judged<'_>, pod: &Pod, left: &mut Left) -> (Fate, Option<String>) {
    let Judged { pdb, sums, standing, reason, .. } = judged;
    let id = pdb.id();
    if !pod.ready && (pdb.unready_may_go || sums.desired > 0 && sums.healthy >= sums.desired) {
        return (Fate::Goes, None);
    }
    let fate = match standing {
        Standing::Allows => {
            let left = left.entry(id.clone()).or_default();
            if *left > 0 {
                *left -= 1;
                return (Fate::Goes, None);
            }
            let reason = format!("PDB {id} lets {} go at a time", sums.allowed);
            return (Fate::Waiting, Some(reason));
        }
        Standing::Waiting => Fate::Waiting,
        Standing::Stuck => Fate::Stuck,
        Standing::Never => Fate::Never,
        Standing::Misconfigured => Fate::Misconfigured,
    };
    (fate, Some(format!("PDB {id} {reason}")))
}
