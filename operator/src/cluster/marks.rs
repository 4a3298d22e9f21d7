//! Interprets a node's taints, labels and annotations: termination notices, opt-outs, and signs that another
//! tool is removing the node.
//!
//! The keys are those of Karpenter, the cluster autoscaler, AWS's node termination handler, GKE and AKS.

use jiff::Timestamp;

use super::Node;
use crate::api::{Cause, CauseKind, DO_NOT_DISRUPT};

/// Label that takes a node out of external load balancers, whatever its value.
pub(crate) const EXCLUDE_FROM_LOAD_BALANCERS: &str =
    "node.kubernetes.io/exclude-from-external-load-balancers";

/// Prefix of the value that the operator gives the `EXCLUDE_FROM_LOAD_BALANCERS` label. The Unix time of the
/// exclusion follows it.
pub(crate) const EXCLUDED_BY_US: &str = "keelson-operator-";

/// Annotation that lists, comma-separated, the drain-requesting taints that a node kept across a restart.
/// They refer to the previous boot.
pub(crate) const STALE_NOTICES: &str = "ops.keelson.dev/stale-notices";

const GKE_TERMINATION: &str = "cloud.google.com/impending-node-termination";

/// Labels of GKE nodes that are preempted instead of being restarted for maintenance.
const GKE_SPOT: [&str; 2] = ["cloud.google.com/gke-spot", "cloud.google.com/gke-preemptible"];

/// A taint that requests a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Notice {
    pub(crate) taint: &'static str,
    pub(crate) kind: CauseKind,
    /// Seconds from the taint to the machine's termination, if known.
    pub(crate) seconds: Option<i64>,
    /// Whether the provider must not terminate the machine, because it will return from maintenance or a
    /// lifecycle hook will terminate it.
    pub(crate) keeps_machine: bool,
}

impl Notice {
    const fn ends_in(taint: &'static str, seconds: i64) -> Self {
        Self { taint, kind: CauseKind::Interruption, seconds: Some(seconds), keeps_machine: false }
    }

    const fn drain_only(taint: &'static str) -> Self {
        Self { taint, kind: CauseKind::Interruption, seconds: None, keeps_machine: true }
    }

    /// Whether the taint is in the operator's own namespace, so that no other tool removes it.
    pub(crate) fn is_ours(&self) -> bool {
        self.taint.starts_with("ops.keelson.dev/")
    }
}

const NOTICES: [Notice; 6] = [
    Notice::ends_in("ops.keelson.dev/interruption", 30),
    Notice::ends_in(GKE_TERMINATION, 30),
    Notice::ends_in("aws-node-termination-handler/spot-itn", 120),
    Notice::drain_only("aws-node-termination-handler/scheduled-maintenance"),
    Notice::drain_only("aws-node-termination-handler/asg-lifecycle-termination"),
    Notice {
        taint: "ops.keelson.dev/scale-down",
        kind: CauseKind::ScaleDown,
        seconds: None,
        keeps_machine: false,
    },
];

/// Taints of a node that another tool drains, and then removes or restarts.
const CLAIMS: [&str; 7] = [
    "karpenter.sh/disrupted",
    // Before Karpenter 1.0.
    "karpenter.sh/disruption",
    "karpenter.sh/rebooting",
    "ToBeDeletedByClusterAutoscaler",
    "cloud.google.com/maintenance-window-started",
    "remediator.kubernetes.azure.com/unschedulable",
    "remediator.aks.microsoft.com/unschedulable",
];

/// Label that is `ONGOING` while GKE stops a node's workloads.
const GKE_MAINTENANCE: &str = "cloud.google.com/active-node-maintenance";

/// Taint that keeps new pods off a spot instance at elevated risk of interruption. No termination is
/// scheduled.
const REBALANCE: &str = "aws-node-termination-handler/rebalance-recommendation";

/// Annotations that exempt a node from voluntary disruption, if `true`.
const OPT_OUTS: [&str; 3] =
    [DO_NOT_DISRUPT, "karpenter.sh/do-not-disrupt", "cluster-autoscaler.kubernetes.io/scale-down-disabled"];

impl Node {
    pub(crate) fn has_taint(&self, key: &str) -> bool {
        self.taints.iter().any(|taint| taint.key == key)
    }

    /// Notices whose taints are on the node, stale ones included.
    pub(crate) fn notice_taints(&self) -> impl Iterator<Item = Notice> {
        NOTICES.into_iter().filter(|notice| self.has_taint(notice.taint)).map(|notice| {
            let is_spot = |key: &&str| self.labels.get(*key).is_some_and(|value| value == "true");
            let is_maintenance = notice.taint == GKE_TERMINATION && !GKE_SPOT.iter().any(is_spot);
            if is_maintenance { Notice::drain_only(notice.taint) } else { notice }
        })
    }

    /// The taints listed in [`STALE_NOTICES`].
    pub(crate) fn stale_notices(&self) -> impl Iterator<Item = &str> {
        self.annotations.get(STALE_NOTICES).into_iter().flat_map(|taints| taints.split(','))
    }

    /// The node's drain-requesting taints, except those left over from a previous boot.
    pub(crate) fn notices(&self) -> impl Iterator<Item = Notice> {
        self.notice_taints().filter(|notice| self.stale_notices().all(|stale| stale != notice.taint))
    }

    /// The current notice that `cause` was created from.
    pub(crate) fn notice_for(&self, cause: &Cause) -> Option<Notice> {
        self.notices().find(|notice| cause.by.as_deref() == Some(notice.taint))
    }

    /// Whether `cause` was created from a taint that has since been removed.
    pub(crate) fn has_withdrawn(&self, cause: &Cause) -> bool {
        NOTICES.iter().any(|notice| cause.by.as_deref() == Some(notice.taint))
            && self.notice_for(cause).is_none()
    }

    /// The taint or label by which another tool says that it is removing or restarting the node.
    pub(crate) fn claim(&self) -> Option<&'static str> {
        let in_maintenance = self.labels.get(GKE_MAINTENANCE).is_some_and(|value| value == "ONGOING");
        CLAIMS.into_iter().find(|key| self.has_taint(key)).or(in_maintenance.then_some(GKE_MAINTENANCE))
    }

    /// Whether another tool keeps new pods off the node. Most tools use a taint for that instead of a cordon.
    pub(super) fn is_closed_by_others(&self) -> bool {
        self.claim().is_some()
            || self.has_taint(REBALANCE)
            || self.notice_taints().any(|notice| notice.kind == CauseKind::Interruption)
    }

    /// The annotation by which the node opts out of voluntary drains.
    pub(crate) fn opt_out(&self) -> Option<&'static str> {
        OPT_OUTS.into_iter().find(|key| self.annotations.get(*key).is_some_and(|value| value == "true"))
    }

    /// Formats `time` as the annotation value `TIME/BOOT`, where `BOOT` is a prefix of the current boot ID.
    pub(crate) fn stamp(&self, time: Timestamp) -> String {
        format!("{time}/{}", self.boot_id.chars().take(8).collect::<String>())
    }

    /// When the operator excluded the node from load balancers; `None` if it did not.
    pub(crate) fn excluded_at(&self) -> Option<Timestamp> {
        let seconds = self.labels.get(EXCLUDE_FROM_LOAD_BALANCERS)?.strip_prefix(EXCLUDED_BY_US)?;
        Timestamp::from_second(seconds.parse().ok()?).ok()
    }
}
