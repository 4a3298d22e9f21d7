//! Defines Kubernetes-style label selectors, and matches them against labels.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Labels, or annotations.
pub type Labels = BTreeMap<String, String>;

/// Label of control plane nodes, which often have the only copy of the cluster's store.
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// A label selector. All requirements must be met; an empty selector matches all objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Selector {
    /// Labels that must be present with exactly these values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub match_labels: Labels,
    /// Label selector requirements, all of which must be met.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub match_expressions: Vec<Expression>,
}

/// A label selector requirement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Expression {
    /// Label key to match.
    pub key: String,
    /// Relationship of the label to `values`.
    pub operator: Relation,
    /// Label values for the operators In and NotIn.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<String>,
}

/// Relationship of a label to values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Relation {
    /// The label has one of the values.
    In,
    /// The label is absent or has none of the values.
    NotIn,
    /// The label is present.
    Exists,
    /// The label is absent.
    DoesNotExist,
}

impl Selector {
    /// Whether an object with these labels matches.
    #[must_use]
    pub fn matches(&self, labels: &Labels) -> bool {
        self.match_labels.iter().all(|(key, value)| labels.get(key) == Some(value))
            && self.match_expressions.iter().all(|expression| expression.holds(labels))
    }

    /// Whether a node with these labels is selected. A control plane node is selected only if the selector
    /// names its label: it runs static pods, none of which would block the termination of its machine.
    #[must_use]
    pub fn means_node(&self, labels: &Labels) -> bool {
        let asks_for = |key| {
            self.match_labels.contains_key(key)
                || self.match_expressions.iter().any(|expression| expression.key == key)
        };
        self.matches(labels) && (!labels.contains_key(CONTROL_PLANE) || asks_for(CONTROL_PLANE))
    }
}

impl Expression {
    fn holds(&self, labels: &Labels) -> bool {
        let value = labels.get(&self.key);
        match self.operator {
            Relation::In => value.is_some_and(|value| self.values.contains(value)),
            Relation::NotIn => !value.is_some_and(|value| self.values.contains(value)),
            Relation::Exists => value.is_some(),
            Relation::DoesNotExist => value.is_none(),
        }
    }
}

/// Converts a Kubernetes label selector. A requirement with an unknown operator, which the API server would
/// reject, matches nothing.
impl From<LabelSelector> for Selector {
    fn from(given: LabelSelector) -> Self {
        let match_expressions = given.match_expressions.unwrap_or_default().into_iter().map(|requirement| {
            let (operator, values) = match requirement.operator.as_str() {
                "NotIn" => (Relation::NotIn, requirement.values),
                "Exists" => (Relation::Exists, None),
                "DoesNotExist" => (Relation::DoesNotExist, None),
                "In" => (Relation::In, requirement.values),
                _ => (Relation::In, None),
            };
            Expression { key: requirement.key, operator, values: values.unwrap_or_default() }
        });
        Self {
            match_labels: given.match_labels.unwrap_or_default(),
            match_expressions: match_expressions.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_that_is_given_must_hold() {
        let labels = Labels::from([("pool".to_owned(), "spot".to_owned())]);
        for (selector, want) in [
            ("{}", true),
            ("{matchLabels: {pool: spot}}", true),
            ("{matchLabels: {pool: web}}", false),
            ("{matchLabels: {pool: spot, zone: a}}", false),
            ("{matchExpressions: [{key: pool, operator: In, values: [web, spot]}]}", true),
            ("{matchExpressions: [{key: zone, operator: In, values: [a]}]}", false),
            ("{matchExpressions: [{key: pool, operator: NotIn, values: [spot]}]}", false),
            ("{matchExpressions: [{key: zone, operator: NotIn, values: [a]}]}", true),
            ("{matchExpressions: [{key: pool, operator: Exists}]}", true),
            ("{matchExpressions: [{key: pool, operator: DoesNotExist}]}", false),
            ("{matchLabels: {pool: spot}, matchExpressions: [{key: zone, operator: Exists}]}", false),
        ] {
            let ours: Selector = serde_saphyr::from_str(selector).expect(selector);
            assert_eq!(ours.matches(&labels), want, "{selector}");
            let theirs: LabelSelector = serde_saphyr::from_str(selector).expect(selector);
            assert_eq!(Selector::from(theirs), ours, "{selector}");
        }
    }
}
