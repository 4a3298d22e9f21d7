//! Converts Kubernetes API objects to the operator's reduced types.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{self as core, PodTemplateSpec};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{
    Attachment, Controller, Needs, Node, Pdb, Phase, Pod, Sums, Workload, hints, machine, placement,
};
use crate::api::Share;

/// Annotation of pods that a kubelet runs from a file.
const MIRROR: &str = "kubernetes.io/config.mirror";

fn created(meta: &ObjectMeta) -> Option<Timestamp> {
    meta.creation_timestamp.as_ref().map(|Time(at)| *at)
}

/// Moves the namespace out of `meta`. Returns `default` if there is none: a manifest may leave the namespace
/// to be chosen when it is applied.
fn namespace(meta: &mut ObjectMeta) -> String {
    meta.namespace.take().unwrap_or_else(|| "default".to_owned())
}

/// Converts an optional count, with `unless_given` as the default. A negative one, which the API server never
/// admits, becomes 0.
fn count(number: Option<i32>, unless_given: u32) -> u32 {
    number.map_or(unless_given, |number| u32::try_from(number).unwrap_or(0))
}

impl From<core::Node> for Node {
    fn from(node: core::Node) -> Self {
        let created = created(&node.metadata);
        let status = node.status.unwrap_or_default();
        let info = status.node_info.unwrap_or_default();
        let spec = node.spec.unwrap_or_default();
        let mut annotations = node.metadata.annotations.unwrap_or_default();
        if !info.system_uuid.is_empty() {
            annotations.insert(machine::SYSTEM_UUID.to_owned(), info.system_uuid);
        }
        Self {
            name: node.metadata.name.unwrap_or_default(),
            uid: node.metadata.uid.unwrap_or_default(),
            boot_id: info.boot_id,
            resource_version: node.metadata.resource_version.unwrap_or_default(),
            created,
            labels: node.metadata.labels.unwrap_or_default(),
            annotations,
            schedulable: !spec.unschedulable.unwrap_or(false),
            taints: spec.taints.unwrap_or_default(),
            provider_id: spec.provider_id,
            conditions: status
                .conditions
                .unwrap_or_default()
                .into_iter()
                .map(|condition| (condition.type_, condition.status))
                .collect(),
            kernel: info.kernel_version,
            os_image: info.os_image,
            kubelet: info.kubelet_version,
            runtime: info.container_runtime_version,
            arch: info.architecture,
        }
    }
}

impl From<core::Pod> for Pod {
    fn from(mut pod: core::Pod) -> Self {
        let created = created(&pod.metadata);
        let namespace = namespace(&mut pod.metadata);
        let meta = pod.metadata;
        let annotations = meta.annotations.unwrap_or_default();
        let spec = pod.spec.unwrap_or_default();
        let status = pod.status.unwrap_or_default();
        let conditions = status.conditions.unwrap_or_default();
        let ready =
            conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True");
        let homeless = conditions.iter().find(|condition| {
            condition.type_ == "PodScheduled" && condition.reason.as_deref() == Some("Unschedulable")
        });
        let controller = meta
            .owner_references
            .unwrap_or_default()
            .into_iter()
            .find(|owner| owner.controller == Some(true))
            .map(|owner| Controller { api_version: owner.api_version, kind: owner.kind, name: owner.name });
        let name = meta.name.unwrap_or_default();
        let volumes = spec.volumes.as_deref().unwrap_or_default();
        let claims = hints::claims(&name, volumes, &annotations);
        Self {
            namespace,
            name,
            uid: meta.uid.unwrap_or_default(),
            created,
            labels: placement::with_hint(meta.labels.unwrap_or_default(), &spec),
            node: spec.node_name,
            phase: match status.phase.as_deref() {
                Some("Succeeded" | "Failed") => Phase::Finished,
                Some("Running" | "Unknown") => Phase::Running,
                _ => Phase::Pending,
            },
            ready,
            homeless_since: homeless
                .and_then(|condition| condition.last_transition_time.as_ref())
                .map(|Time(at)| *at),
            gone_by: meta.deletion_timestamp.map(|Time(at)| at),
            // Kubernetes' own default.
            grace: spec
                .termination_grace_period_seconds
                .map_or(30, |grace| u32::try_from(grace).unwrap_or(0)),
            finalizers: meta.finalizers.unwrap_or_default(),
            controller,
            is_mirror: annotations.contains_key(MIRROR),
            has_empty_dir: hints::has_empty_dir(volumes, &annotations),
            claims,
            opt_out: None,
        }
        .with_hints(
            &annotations,
            &spec.tolerations.unwrap_or_default(),
            status.start_time.map(|Time(at)| at),
        )
    }
}

impl From<VolumeAttachment> for Attachment {
    fn from(given: VolumeAttachment) -> Self {
        Self {
            name: given.metadata.name.unwrap_or_default(),
            node: given.spec.node_name,
            volume: given.spec.source.persistent_volume_name.unwrap_or_default(),
        }
    }
}

/// Parses a PDB's `minAvailable` or `maxUnavailable`. A value that the API server would reject yields
/// `unreadable`, which should be the strictest limit, so that nothing is evicted by mistake.
fn share(given: IntOrString, unreadable: Share) -> Share {
    match given {
        IntOrString::Int(number) => u32::try_from(number).map_or(unreadable, Share::Count),
        IntOrString::String(text) => text.parse().unwrap_or(unreadable),
    }
}

impl From<PodDisruptionBudget> for Pdb {
    fn from(mut pdb: PodDisruptionBudget) -> Self {
        let namespace = namespace(&mut pdb.metadata);
        let spec = pdb.spec.unwrap_or_default();
        let is_unset = spec.max_unavailable.is_none() && spec.min_available.is_none();
        let needs = match (spec.max_unavailable, spec.min_available) {
            (Some(given), _) => Needs::MaxUnavailable(share(given, Share::Count(0))),
            (None, Some(given)) => Needs::MinAvailable(share(given, Share::Percent(100))),
            // The disruption controller then expects no pods, and allows no eviction.
            (None, None) => Needs::MaxUnavailable(Share::Count(0)),
        };
        let generation = pdb.metadata.generation;
        // Until the controller has observed this generation, the counts are those of an older spec, or zeros.
        let seen = |seen| generation.is_none_or(|now| now == seen);
        let status = pdb.status.filter(|status| status.observed_generation.is_some_and(seen));
        Self {
            namespace,
            name: pdb.metadata.name.unwrap_or_default(),
            selector: spec.selector.map(Into::into),
            needs,
            unready_may_go: spec.unhealthy_pod_eviction_policy.as_deref() == Some("AlwaysAllow"),
            sync_failed: if is_unset {
                Some(Self::UNSET.to_owned())
            } else {
                status.as_ref().and_then(sync_failed)
            },
            counted: status.as_ref().map(sums),
        }
    }
}

fn sums(status: &PodDisruptionBudgetStatus) -> Sums {
    Sums {
        healthy: count(status.current_healthy, 0),
        desired: count(status.desired_healthy, 0),
        expected: count(status.expected_pods, 0),
        allowed: count(status.disruptions_allowed, 0),
    }
}

fn sync_failed(status: &PodDisruptionBudgetStatus) -> Option<String> {
    let failed = status
        .conditions
        .iter()
        .flatten()
        .find(|condition| condition.type_ == "DisruptionAllowed" && condition.reason == "SyncFailed");
    failed.map(|condition| condition.message.clone())
}

fn workload(
    kind: &'static str,
    mut meta: ObjectMeta,
    replicas: Option<i32>,
    template: Option<PodTemplateSpec>,
) -> Workload {
    Workload {
        kind,
        namespace: namespace(&mut meta),
        name: meta.name.unwrap_or_default(),
        replicas: count(replicas, 1),
        pod_labels: template.and_then(|template| template.metadata?.labels).unwrap_or_default(),
    }
}

impl From<Deployment> for Workload {
    fn from(given: Deployment) -> Self {
        let spec = given.spec;
        workload("Deployment", given.metadata, spec.replicas, Some(spec.template))
    }
}

impl From<StatefulSet> for Workload {
    fn from(given: StatefulSet) -> Self {
        let spec = given.spec;
        workload("StatefulSet", given.metadata, spec.replicas, Some(spec.template))
    }
}

impl Workload {
    /// A standalone ReplicaSet as a workload; `None` if it has a controller, such as a Deployment.
    pub(crate) fn from_replica_set(given: ReplicaSet) -> Option<Self> {
        if given.metadata.owner_references.iter().flatten().any(|owner| owner.controller == Some(true)) {
            return None;
        }
        let spec = given.spec;
        Some(workload("ReplicaSet", given.metadata, spec.replicas, spec.template))
    }
}
