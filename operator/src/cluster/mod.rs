//! Defines the operator's model of a cluster: Kubernetes objects, reduced to the fields that affect
//! decisions.
//!
//! This keeps a cache of 20,000 pods small, and the decision logic can be read and tested without the many
//! optional fields of Kubernetes' types. Only `objects`, `hints` and `placement` use those types.
//!
//! A missing timestamp is `None`, and never makes a drain due.

mod hints;
mod machine;
mod marks;
mod objects;
mod placement;

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Taint;

use crate::api::{Labels, NodeDrain, NodeMigration, NodePolicy, Selector, Share};

pub(crate) use machine::MACHINE;
pub(crate) use marks::{EXCLUDE_FROM_LOAD_BALANCERS, EXCLUDED_BY_US, Notice, STALE_NOTICES};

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
    pub attachments: Vec<Attachment>,
    /// Providers that have failed too often, by their names: machines cannot be turned off now.
    pub failing_providers: BTreeSet<String>,
}

/// A node.
#[derive(Debug, Clone, Default, PartialEq)]
#[allow(missing_docs)]
pub struct Node {
    pub name: String,
    /// Tells machines apart that had the same name. Empty in manifests that were written by hand.
    pub uid: String,
    /// Another one after each start of the machine.
    pub boot_id: String,
    /// Another one after each change of the object.
    pub resource_version: String,
    pub created: Option<Timestamp>,
    pub labels: Labels,
    /// Its annotations, and the operator's own notes under keys that begin with `hint:`.
    pub annotations: Labels,
    /// Takes new pods: nobody has cordoned it.
    pub schedulable: bool,
    pub taints: Vec<Taint>,
    /// The machine's name at its provider.
    pub provider_id: Option<String>,
    /// By type, as `True`, `False` or `Unknown`.
    pub conditions: Labels,
    pub kernel: String,
    pub os_image: String,
    pub kubelet: String,
    pub runtime: String,
    pub arch: String,
}

impl Node {
    /// Its kubelet says that it is ready.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.conditions.get("Ready").is_some_and(|status| status == "True")
    }

    /// Whether it can take pods now.
    #[must_use]
    pub fn is_available(&self) -> bool {
        self.schedulable && self.is_ready() && !self.is_closed_by_others()
    }

    /// Where it stands, if anybody says so.
    #[must_use]
    pub fn zone(&self) -> Option<&str> {
        self.labels.get("topology.kubernetes.io/zone").map(String::as_str)
    }
}

/// A pod.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Pod {
    pub namespace: String,
    pub name: String,
    /// Tells it from others that had or will have its name.
    pub uid: String,
    pub created: Option<Timestamp>,
    /// Its labels, and the operator's own notes under keys that begin with `hint:`, which no valid selector matches.
    pub labels: Labels,
    /// Where it runs; `None` until it is scheduled.
    pub node: Option<String>,
    pub phase: Phase,
    pub ready: bool,
    /// Since when the scheduler has found no node for it.
    pub homeless_since: Option<Timestamp>,
    /// It was told to end, and is to be gone by then.
    pub gone_by: Option<Timestamp>,
    /// Seconds that it is given to end.
    pub grace: u32,
    /// What keeps it from vanishing once it has ended.
    pub finalizers: Vec<String>,
    /// What makes it again when it is gone.
    pub controller: Option<Controller>,
    /// The kubelet's own, from a file on the node.
    pub is_mirror: bool,
    /// It has an emptyDir that its annotations do not declare expendable.
    pub has_empty_dir: bool,
    /// The annotation by which it asks to be left alone.
    pub opt_out: Option<&'static str>,
}

/// A volume that is attached to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Attachment {
    pub name: String,
    pub node: String,
    /// The PersistentVolume, if it is one.
    pub volume: String,
}

/// How far a pod is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Not all of its containers have started.
    Pending,
    /// They have.
    Running,
    /// They have ended for good.
    Finished,
}

/// What owns a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Controller {
    pub api_version: String,
    pub kind: String,
    pub name: String,
}

impl Controller {
    /// Whether its pods belong to their nodes: they are never evicted, since they would come back at once.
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
    /// `None` selects nothing, an empty one everything.
    pub selector: Option<Selector>,
    pub needs: Needs,
    /// Whether pods that are not ready may always go, or only while enough others are healthy.
    pub unready_may_go: bool,
    /// What the disruption controller has counted, if it has seen the budget as it is now.
    pub counted: Option<Sums>,
    /// Why it can't count.
    pub sync_failed: Option<String>,
}

impl Pdb {
    /// The `sync_failed` of a budget without a number.
    pub(crate) const UNSET: &str = "it sets neither minAvailable nor maxUnavailable";
}

/// What a PDB asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// So many pods stay healthy.
    MinAvailable(Share),
    /// So many pods may be away.
    MaxUnavailable(Share),
}

/// The sums of a PDB, in pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct Sums {
    /// Healthy now.
    pub healthy: u32,
    /// To stay healthy.
    pub desired: u32,
    /// There when all is well.
    pub expected: u32,
    /// May be evicted now.
    pub allowed: u32,
}

/// What keeps a number of equal pods: a Deployment, a StatefulSet, or a ReplicaSet of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Workload {
    pub kind: &'static str,
    pub namespace: String,
    pub name: String,
    pub replicas: u32,
    /// What its pods are labelled with.
    pub pod_labels: Labels,
}
