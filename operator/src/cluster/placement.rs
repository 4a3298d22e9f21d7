//! Determines the nodes on which the operator's own pods can be scheduled, from their node selector, required
//! node affinity and tolerations.
//!
//! Free resources, pod affinity and topology spread are not considered. These constraints are cached only for
//! the operator's pods.

use k8s_openapi::api::core::v1::{NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Taint, Toleration};
use serde::{Deserialize, Serialize};

use super::{Node, Pod};
use crate::api::Labels;

const PLACEMENT: &str = "hint:placement";

/// A pod's scheduling constraints.
#[derive(Serialize, Deserialize)]
pub(crate) struct Placement {
    selector: Labels,
    /// The required node affinity terms, if any. At least one must match.
    affinity: Option<Vec<NodeSelectorTerm>>,
    tolerations: Vec<Toleration>,
}

/// Stores a pod's scheduling constraints in its `PLACEMENT` hint label, if the pod is a replica of the
/// operator.
pub(super) fn with_hint(mut labels: Labels, spec: &PodSpec) -> Labels {
    if labels.get("app.kubernetes.io/name").is_some_and(|name| name == "keelson-operator") {
        let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
        let required = affinity.and_then(|it| it.required_during_scheduling_ignored_during_execution.clone());
        let placement = Placement {
            selector: spec.node_selector.clone().unwrap_or_default(),
            affinity: required.map(|required| required.node_selector_terms),
            tolerations: spec.tolerations.clone().unwrap_or_default(),
        };
        labels.insert(PLACEMENT.to_owned(), serde_json::to_string(&placement).expect("plain data"));
    }
    labels
}

impl Pod {
    /// The pod's scheduling constraints; `None` unless it is a replica of the operator.
    pub(crate) fn operator_placement(&self) -> Option<Placement> {
        serde_json::from_str(self.labels.get(PLACEMENT)?).ok()
    }
}

impl Placement {
    /// Whether the node matches the selector and the affinity.
    pub(crate) fn selects(&self, node: &Node) -> bool {
        self.selector.iter().all(|(key, value)| node.labels.get(key) == Some(value))
            && self.affinity.as_ref().is_none_or(|terms| terms.iter().any(|term| matches(term, node)))
    }

    /// Whether the pod may be scheduled despite the taint.
    pub(crate) fn tolerates(&self, taint: &Taint) -> bool {
        let value = taint.value.as_deref().unwrap_or_default();
        taint.effect == "PreferNoSchedule"
            || self.tolerations.iter().any(|it| tolerates(it, &taint.key, value, &taint.effect))
    }
}

/// Whether a toleration matches a taint. An empty key or effect matches all.
pub(super) fn tolerates(toleration: &Toleration, key: &str, value: &str, effect: &str) -> bool {
    let covers = |given: Option<&str>, wanted: &str| given.is_none_or(|it| it.is_empty() || it == wanted);
    covers(toleration.key.as_deref(), key)
        && covers(toleration.effect.as_deref(), effect)
        && (toleration.operator.as_deref() == Some("Exists")
            || toleration.value.as_deref().unwrap_or_default() == value)
}

/// Whether `node` matches a node affinity term. An empty term matches no node. The only field that Kubernetes
/// allows is `metadata.name`.
pub(super) fn matches(term: &NodeSelectorTerm, node: &Node) -> bool {
    let labels = term.match_expressions.iter().flatten().map(|it| holds(it, node.labels.get(&it.key)));
    let fields = term.match_fields.iter().flatten().map(|it| holds(it, Some(&node.name)));
    labels.chain(fields).reduce(|one, other| one && other).unwrap_or(false)
}

fn holds(requirement: &NodeSelectorRequirement, value: Option<&String>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let number = |text: Option<&String>| text?.parse::<i64>().ok();
    let numbers = number(value).zip(number(values.first()));
    match requirement.operator.as_str() {
        "In" => value.is_some_and(|value| values.contains(value)),
        "NotIn" => value.is_none_or(|value| !values.contains(value)),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers.is_some_and(|(value, bound)| value > bound),
        "Lt" => numbers.is_some_and(|(value, bound)| value < bound),
        _ => false,
    }
}
