//! Extracts eviction hints, such as opt-outs and safe-to-evict, from a pod's annotations and tolerations.
//!
//! Few pods have such hints, so not every hint has a field in [`Pod`]. The others are stored as extra labels
//! of the cached pod. The keys of these labels contain a colon, which Kubernetes rejects in label keys, so no
//! selector matches them.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Toleration, Volume};

use super::placement::tolerates;
use super::{Claim, Pod};
use crate::api::{DO_NOT_DISRUPT, Labels};
use crate::drain::TAINT;

const KARPENTER_OPT_OUT: &str = "karpenter.sh/do-not-disrupt";
const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
const SAFE_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";

/// The annotations, as key and value, that opt a pod out of eviction for as long as it runs.
const OPT_OUTS: [(&str, &str); 5] = [
    (DO_NOT_DISRUPT, "true"),
    (KARPENTER_OPT_OUT, "true"),
    // Karpenter's earlier name for it.
    ("karpenter.sh/do-not-evict", "true"),
    (SAFE_TO_EVICT, "false"),
    (SAFE_TO_EVICT, "on-completion"),
];

/// The `NoSchedule` taints of a node that a drain has cordoned.
const CORDON: [&str; 2] = ["node.kubernetes.io/unschedulable", TAINT];

const OPT_OUT_UNTIL: &str = "hint:opt-out-until";
const IS_SAFE_TO_EVICT: &str = "hint:safe-to-evict";
const TOLERATES_CORDON: &str = "hint:tolerates-cordon";

impl Pod {
    /// Adds the eviction hints from the pod's annotations and tolerations. `started` is the pod's
    /// `status.startTime`.
    pub(super) fn with_hints(
        mut self,
        annotations: &Labels,
        tolerations: &[Toleration],
        started: Option<Timestamp>,
    ) -> Self {
        let is = |key: &str, value: &str| annotations.get(key).is_some_and(|given| given == value);
        self.opt_out = OPT_OUTS.into_iter().find(|(key, value)| is(key, value)).map(|(key, _)| key);
        // Karpenter also takes a duration from the pod's start, and ignores values that are neither.
        let period = annotations.get(KARPENTER_OPT_OUT).and_then(|text| text.parse::<SignedDuration>().ok());
        if let Some(period) = period.filter(|period| period.is_positive() && self.opt_out.is_none()) {
            self.opt_out = Some(KARPENTER_OPT_OUT);
            if let Some(until) = started.and_then(|started| started.checked_add(period).ok()) {
                self.labels.insert(OPT_OUT_UNTIL.to_owned(), until.to_string());
            }
        }
        if is(SAFE_TO_EVICT, "true") {
            self.labels.insert(IS_SAFE_TO_EVICT.to_owned(), String::new());
        }
        if CORDON.iter().all(|key| tolerations.iter().any(|it| tolerates(it, key, "", "NoSchedule"))) {
            self.labels.insert(TOLERATES_CORDON.to_owned(), String::new());
        }
        self
    }

    /// When the pod's opt-out from eviction expires; `None` if it has no expiry.
    pub(crate) fn opt_out_until(&self) -> Option<Timestamp> {
        self.labels.get(OPT_OUT_UNTIL)?.parse().ok()
    }

    /// Whether the pod allows eviction even without a controller, or with an emptyDir.
    pub(crate) fn is_safe_to_evict(&self) -> bool {
        self.labels.contains_key(IS_SAFE_TO_EVICT)
    }

    /// Whether the scheduler may place the pod on a node that a drain has cordoned.
    pub(crate) fn tolerates_cordon(&self) -> bool {
        self.labels.contains_key(TOLERATES_CORDON)
    }
}

/// Whether there is an emptyDir or a generic ephemeral volume that the annotations do not declare expendable.
/// As in `kubectl drain`, an emptyDir in memory counts too.
pub(super) fn has_empty_dir(volumes: &[Volume], annotations: &Labels) -> bool {
    let ends_with_pod = |volume: &&Volume| volume.empty_dir.is_some() || volume.ephemeral.is_some();
    volumes.iter().filter(ends_with_pod).any(|volume| !is_expendable(volume, annotations))
}

/// The claims among the volumes of the pod named `pod`.
pub(super) fn claims(pod: &str, volumes: &[Volume], annotations: &Labels) -> Vec<Claim> {
    let claims = volumes.iter().filter_map(|volume| {
        // Whether this one may be lost is decided with the pod's eviction.
        if volume.ephemeral.is_some() {
            return Some(Claim { name: format!("{pod}-{}", volume.name), is_expendable: true });
        }
        let name = volume.persistent_volume_claim.as_ref()?.claim_name.clone();
        Some(Claim { name, is_expendable: is_expendable(volume, annotations) })
    });
    claims.collect()
}

fn is_expendable(volume: &Volume, annotations: &Labels) -> bool {
    annotations.get(SAFE_VOLUMES).is_some_and(|names| names.split(',').any(|name| name == volume.name))
}
