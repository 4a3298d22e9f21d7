//! Defines the operator's model of a cluster: Kubernetes objects, reduced to the fields that affect
//! decisions.
//!
//! This keeps a cache of 20,000 pods small, and the decision logic can be read and tested without the many
//! optional fields of Kubernetes' types. Only `objects`, `hints`, `placement` and `volumes` use those types.
//!
//! A missing timestamp is `None`, and never makes a drain due.

mod hints;
mod machine;
mod marks;
mod objects;
mod placement;
mod volumes;

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Taint;

use crate::api::{Labels, NodeDrain, NodeDrainStatus, NodeMigration, NodePolicy, Selector, Share};

pub(crate) use machine::MACHINE;
pub(crate) use marks::{EXCLUDE_FROM_LOAD_BALANCERS, EXCLUDED_BY_US, Notice, STALE_NOTICES};
pub(crate) use volumes::LOCAL_DATA;
pub use volumes::{Claim, Volume};

/// Everything that a plan depends on, apart from the time.
#[derive(Debug, Clone, Default)]
#[allow(missing_docs)]
pub struct Cluster {
    pub nodes: Vec<Node>,
    pub pods: Vec<Pod>,
    pub pdbs: Vec<Pdb>,
    pub workloads: Vec<Workload>,
    pub policies: Vec<NodePolicy>,
    pub migrations: Vec<NodeMigration>,
    pub drains: Vec<NodeDrain>,
    pub volumes: Vec<Volume>,
    pub attachments: Vec<Attachment>,
    /// Names of the providers that have failed too often, and are not used to terminate machines for now.
    pub failing_providers: BTreeSet<String>,
}

impl Cluster {
    pub(crate) fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// The drains that have a status, each with it.
    pub(crate) fn statuses(&self) -> impl Iterator<Item = (&NodeDrain, &NodeDrainStatus)> {
        self.drains.iter().filter_map(|drain| Some((drain, drain.status.as_ref()?)))
    }

    /// Like [`Self::statuses`], for the drains that count against the budget of `policy`.
    pub(crate) fn statuses_in(
        &self,
        policy: Option<&str>,
    ) -> impl Iterator<Item = (&NodeDrain, &NodeDrainStatus)> {
        self.statuses().filter(move |(_, status)| status.policy.as_deref() == policy)
    }

    /// The node's unfinished drain; the running one, if there are several.
    pub(crate) fn open_drain(&self, node: &Node) -> Option<&NodeDrain> {
        let open =
            self.drains.iter().filter(|drain| drain.spec.node == node.name && !drain.phase().is_final());
        open.max_by_key(|drain| drain.phase().is_running())
    }
}

/// The fields of a Kubernetes Node that the operator uses.
#[derive(Debug, Clone, Default, PartialEq)]
#[allow(missing_docs)]
pub struct Node {
    pub name: String,
    /// The node's UID, which distinguishes nodes that had the same name. Empty in handwritten manifests.
    pub uid: String,
    /// The node's boot ID, which changes with each boot of the machine.
    pub boot_id: String,
    /// The object's resource version, which changes with each update.
    pub resource_version: String,
    pub created: Option<Timestamp>,
    pub labels: Labels,
    /// The node's annotations, plus internal hints under keys that begin with `hint:`.
    pub annotations: Labels,
    /// Whether the node is not cordoned.
    pub schedulable: bool,
    pub taints: Vec<Taint>,
    /// The machine's ID at its cloud provider.
    pub provider_id: Option<String>,
    /// The status of each condition, by type: `True`, `False` or `Unknown`.
    pub conditions: Labels,
    pub kernel: String,
    pub os_image: String,
    pub kubelet: String,
    pub runtime: String,
    pub arch: String,
}

impl Node {
    /// Whether the node's `Ready` condition is true.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.conditions.get("Ready").is_some_and(|status| status == "True")
    }

    /// Whether the node can accept pods now.
    #[must_use]
    pub fn is_available(&self) -> bool {
        self.schedulable && self.is_ready() && !self.is_closed_by_others()
    }

    /// Whether `drain` was admitted for the node's current UID and boot ID.
    pub(crate) fn is_machine_of(&self, drain: &NodeDrain) -> bool {
        drain.machine().is_some_and(|machine| machine.uid == self.uid && machine.boot == self.boot_id)
    }

    /// The node's zone label, if it has one.
    #[must_use]
    pub fn zone(&self) -> Option<&str> {
        self.labels.get("topology.kubernetes.io/zone").map(String::as_str)
    }
}

/// The fields of a Kubernetes Pod that the operator uses.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Pod {
    pub namespace: String,
    pub name: String,
    /// The pod's UID, which distinguishes pods that have the same name at different times.
    pub uid: String,
    pub created: Option<Timestamp>,
    /// The pod's labels, plus internal hints under keys that begin with `hint:`, which no valid selector
    /// matches.
    pub labels: Labels,
    /// The pod's node; `None` until it is scheduled.
    pub node: Option<String>,
    pub phase: Phase,
    pub ready: bool,
    /// The time since which the pod has been unschedulable.
    pub homeless_since: Option<Timestamp>,
    /// The deletion timestamp of a terminating pod, by which it should be gone.
    pub gone_by: Option<Timestamp>,
    /// The termination grace period, seconds.
    pub grace: u32,
    /// Finalizers, which keep the object after the pod has terminated.
    pub finalizers: Vec<String>,
    /// The controller that recreates the pod.
    pub controller: Option<Controller>,
    /// Whether it mirrors a static pod, which the kubelet runs from a file.
    pub is_mirror: bool,
    /// Whether the pod has an emptyDir or a generic ephemeral volume that its annotations do not declare
    /// expendable.
    pub has_empty_dir: bool,
    /// The PersistentVolumeClaims that it uses.
    pub claims: Vec<Claim>,
    /// The annotation by which the pod opts out of eviction, if any.
    pub opt_out: Option<&'static str>,
}

/// A volume that is attached to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Attachment {
    pub name: String,
    pub node: String,
    /// The name of the attached PersistentVolume, if the source is one.
    pub volume: String,
}

/// The phase of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Not all of its containers have started.
    Pending,
    /// All of its containers have started.
    Running,
    /// Its containers have terminated and will not restart.
    Finished,
}

/// The controller that owns a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Controller {
    pub api_version: String,
    pub kind: String,
    pub name: String,
}

impl Controller {
    /// Whether it is a DaemonSet. Its pods are never evicted, since they would be recreated on the same node
    /// at once.
    #[must_use]
    pub fn is_daemon_set(&self) -> bool {
        self.kind == "DaemonSet" && self.api_version == "apps/v1"
    }
}

/// A PodDisruptionBudget.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Pdb {
    pub namespace: String,
    pub name: String,
    /// The budget's pod selector. `None` matches no pod, and an empty selector matches all.
    pub selector: Option<Selector>,
    pub needs: Needs,
    /// Whether unready pods may always be evicted, rather than only while enough others are healthy.
    pub unready_may_go: bool,
    /// The disruption controller's counts, if it has observed the budget's current generation.
    pub counted: Option<Sums>,
    /// The reason why the budget cannot be evaluated.
    pub sync_failed: Option<String>,
}

impl Pdb {
    /// The `sync_failed` reason of a budget that sets no limit.
    pub(crate) const UNSET: &str = "it sets neither minAvailable nor maxUnavailable";
}

/// The requirement of a PDB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// The number of pods that must stay healthy.
    MinAvailable(Share),
    /// The number of pods that may be unavailable.
    MaxUnavailable(Share),
}

/// The pod counts of a PDB.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct Sums {
    /// Number of pods that are healthy now.
    pub healthy: u32,
    /// Number of pods that must stay healthy.
    pub desired: u32,
    /// Total number of expected pods.
    pub expected: u32,
    /// Number of evictions that are allowed now.
    pub allowed: u32,
}

/// A controller of identical replicas: a Deployment, a StatefulSet, or a standalone ReplicaSet.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Workload {
    pub kind: &'static str,
    pub namespace: String,
    pub name: String,
    pub replicas: u32,
    /// The labels of its pod template.
    pub pod_labels: Labels,
}
