//! Finds the PersistentVolumes whose data would be lost with a node's machine.
//!
//! Such data outlives its pods, so it is found through the volume's node affinity, whether or not a pod runs.
//! A PersistentVolume names its claim, so PersistentVolumeClaims are not read.

use k8s_openapi::api::core::v1::{NodeSelectorTerm, PersistentVolume, PersistentVolumeSpec};

use super::placement::matches;
use super::{Cluster, Node, Pod};
use crate::api::{Drain, Verdict};

/// The prefix of the reason why a node's local data blocks its drain.
pub(crate) const LOCAL_DATA: &str = "has local data in ";

/// Maximum number of volumes that a reason names.
const NAMED_MAX: usize = 3;

/// Suffixes of the CSI topology keys that identify a node rather than a zone or a rack, as in
/// `kubernetes.io/hostname`, `topology.topolvm.io/node` and `openebs.io/nodename`.
const NODE_KEYS: [&str; 7] = ["host", "hostname", "node", "nodeid", "node-id", "nodename", "node-name"];

/// A PersistentVolume.
#[derive(Debug, Clone, PartialEq)]
pub struct Volume {
    /// The volume's name.
    pub name: String,
    /// `None` for network storage, and for a volume without data to keep.
    local: Option<LocalData>,
}

/// A pod's use of a PersistentVolumeClaim in its namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The claim's name.
    pub name: String,
    /// Whether the pod allows the loss of the data, or the claim is deleted with the pod.
    pub is_expendable: bool,
}

/// The data of a claim on a node's own disk.
#[derive(Debug, Clone, PartialEq)]
struct LocalData {
    namespace: String,
    claim: String,
    /// The data is on the nodes that match a term. If there are no terms, it is wherever a pod mounts it.
    affinity: Vec<NodeSelectorTerm>,
}

impl Cluster {
    /// The reason why local PersistentVolumes block the drain of `node`, if any do. Volumes in `allowed` do
    /// not, nor do the [expendable](Self::expendable_volumes) ones.
    pub(crate) fn blocking_volumes(&self, node: &Node, drain: &Drain, allowed: &[String]) -> Option<String> {
        if drain.local_volumes == Verdict::Evict {
            return None;
        }
        let blocking: Vec<String> = self
            .local_volumes(node)
            .filter(|(name, data)| !allowed.contains(name) && !data.is_expendable(node, &self.pods))
            .map(|(name, data)| format!("PersistentVolume {name} (claim {}/{})", data.namespace, data.claim))
            .collect();
        let named = blocking.chunks(NAMED_MAX).next()?;
        let more = match blocking.len() - named.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        Some(format!("{LOCAL_DATA}{}{more}", named.join(", ")))
    }

    /// The names of the node's local volumes that its pods use, and that all of their users allow to be lost.
    pub(crate) fn expendable_volumes(&self, node: &Node) -> Vec<String> {
        let expendable = self.local_volumes(node).filter(|(_, data)| data.is_expendable(node, &self.pods));
        expendable.map(|(name, _)| name.clone()).collect()
    }

    fn local_volumes(&self, node: &Node) -> impl Iterator<Item = (&String, &LocalData)> {
        let local = self.volumes.iter().filter_map(|volume| Some((&volume.name, volume.local.as_ref()?)));
        local.filter(|(_, data)| match data.affinity.as_slice() {
            [] => data.uses(node, &self.pods).next().is_some(),
            terms => terms.iter().any(|term| matches(term, node)),
        })
    }
}

impl LocalData {
    fn is_expendable(&self, node: &Node, pods: &[Pod]) -> bool {
        self.uses(node, pods).map(|claim| claim.is_expendable).min().unwrap_or(false)
    }

    /// The uses of the claim by the pods on `node`.
    fn uses<'a>(&self, node: &Node, pods: &'a [Pod]) -> impl Iterator<Item = &'a Claim> {
        pods.iter()
            .filter(|pod| pod.node.as_ref() == Some(&node.name) && pod.namespace == self.namespace)
            .flat_map(|pod| &pod.claims)
            .filter(|claim| claim.name == self.claim)
    }
}

impl From<PersistentVolume> for Volume {
    fn from(given: PersistentVolume) -> Self {
        let phase = given.status.and_then(|status| status.phase);
        Self {
            name: given.metadata.name.unwrap_or_default(),
            local: given.spec.and_then(|spec| local_data(spec, phase.as_deref())),
        }
    }
}

fn local_data(spec: PersistentVolumeSpec, phase: Option<&str>) -> Option<LocalData> {
    let has_data = match phase {
        Some("Available") => false,
        Some("Released" | "Failed") => spec.persistent_volume_reclaim_policy.is_none_or(|it| it == "Retain"),
        _ => true,
    };
    let claim = spec.claim_ref.filter(|_| has_data)?;
    let required = spec.node_affinity.and_then(|affinity| affinity.required);
    let affinity = required.map(|required| required.node_selector_terms).unwrap_or_default();
    let is_local = spec.local.is_some()
        || spec.host_path.is_some()
        || spec.csi.is_some() && affinity.iter().any(names_node);
    is_local.then(|| LocalData {
        namespace: claim.namespace.unwrap_or_else(|| "default".to_owned()),
        claim: claim.name.unwrap_or_default(),
        affinity,
    })
}

/// Whether the term selects nodes by their identity. The only field that Kubernetes allows is `metadata.name`.
fn names_node(term: &NodeSelectorTerm) -> bool {
    let is_node_key = |key: &str| NODE_KEYS.iter().any(|suffix| key.to_ascii_lowercase().ends_with(suffix));
    let labels = term.match_expressions.iter().flatten().filter(|it| is_node_key(&it.key));
    labels.chain(term.match_fields.iter().flatten()).any(|it| it.operator == "In")
}
