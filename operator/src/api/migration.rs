//! Defines the NodeMigration custom resource, which requests a one-time replacement of the nodes that do not
//! meet its requirements.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use kube::CustomResource;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::{Value, json};

use super::drain::time;
use super::{Condition, Selector, Share};

/// Specifies the desired state of nodes. Nodes that do not match are replaced, within the budgets of their policies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(
    group = "ops.keelson.dev",
    version = "v1alpha1",
    kind = "NodeMigration",
    status = "NodeMigrationStatus",
    derive = "PartialEq",
    doc = "NodeMigration is a one-time replacement of the nodes that do not meet its requirements.",
    printcolumn(name = "Policy", type_ = "string", json_path = ".spec.policy"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Nodes", type_ = "integer", json_path = ".status.nodes"),
    printcolumn(name = "As-Desired", type_ = "integer", json_path = ".status.asDesired"),
    printcolumn(name = "Draining", type_ = "integer", json_path = ".status.draining"),
    printcolumn(name = "Blocked", type_ = "integer", json_path = ".status.blocked")
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[allow(clippy::duplicated_attributes, reason = "columns have the same attributes")]
pub struct NodeMigrationSpec {
    /// Name of a NodePolicy. If set, only nodes of its pool are selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Label selector for the nodes to migrate. Control plane nodes match only if this selector or their policy's names the
    /// label `node-role.kubernetes.io/control-plane`.
    #[serde(default)]
    pub nodes: Selector,
    /// Requirements that a node must meet to be kept.
    #[schemars(length(min = 1, max = 50))]
    pub desired: Vec<Desired>,
    /// Whether a node must meet all requirements or at least one.
    #[serde(default, rename = "match")]
    pub matching: Match,
    /// Maximum number of concurrent drains: an absolute number, or a percentage of the nodes that `policy` and `nodes` select.
    /// A nonzero percentage is rounded down, to a minimum of 1. The policies' budgets also apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_unavailable: Option<Share>,
    /// If true, no new drains start. Running drains continue.
    #[serde(default)]
    pub pause: bool,
    /// If true, no new drains start, and running drains are rolled back unless their machines are already terminating.
    #[serde(default)]
    pub undo: bool,
}

/// Most recently observed status of the migration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeMigrationStatus {
    /// The `metadata.generation` most recently observed by the operator.
    pub observed_generation: i64,
    /// Current phase of the migration.
    pub phase: MigrationPhase,
    /// Number of selected nodes.
    pub nodes: u32,
    /// Number of nodes that meet the requirements.
    pub as_desired: u32,
    /// Number of nodes that do not meet the requirements and wait for a drain.
    pub due: u32,
    /// Number of drains in progress, including those that wait for a replacement node.
    pub draining: u32,
    /// Number of nodes that cannot be drained without intervention.
    pub blocked: u32,
    /// Number of nodes for which a requirement cannot be evaluated.
    pub unknown: u32,
    /// Estimated completion time, based on the median duration of earlier drains.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "time")]
    pub eta: Option<Timestamp>,
    /// Current conditions. `Progressing`: the migration is running; the message names any delay. `Blocked`: a node cannot be
    /// drained. `Stalled`: three consecutive replacement nodes did not meet the requirements.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// Phase of a migration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MigrationPhase {
    /// The migration has not been processed, or selects no nodes.
    #[default]
    Pending,
    /// Nodes remain to be replaced.
    Running,
    /// No new drains start.
    Paused,
    /// All nodes met the requirements. Nodes that join later are ignored.
    Completed,
}

/// How requirements are combined.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Match {
    /// A node must meet all requirements.
    #[default]
    All,
    /// A node must meet at least one requirement.
    Any,
}

/// A requirement on a node: a trait, an operator and values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules()))]
pub struct Desired {
    /// Node property to compare: `kernel`, `osImage`, `osRelease` (the version in osImage), `kubeletVersion`, `runtimeVersion`,
    /// `arch`, `instanceType`, `zone`, `age` (at the migration's creation), `label:KEY`, `annotation:KEY` or `condition:TYPE`.
    #[serde(rename = "trait")]
    pub subject: Trait,
    /// Relationship of the trait to `values`.
    pub operator: Comparison,
    /// Values to compare with: one or more for In and NotIn, none for Exists and DoesNotExist, otherwise one. Versions are
    /// compared by component, ignoring a leading `v`: `6.8.0-48` is less than `6.8.0-101`. Equality of other traits is exact.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), inner(length(max = 253)))]
    pub values: Vec<String>,
}

/// CEL validation rules that the API server enforces.
fn rules() -> Value {
    let rule = |rule: &str, message: &str| json!({ "rule": rule, "message": message });
    json!([
        rule(
            "self.operator in ['Exists', 'DoesNotExist'] ? !has(self.values) || size(self.values) == 0 \
             : has(self.values) && (self.operator in ['In', 'NotIn'] ? size(self.values) > 0 : size(self.values) == 1)",
            "In and NotIn take values, Exists and DoesNotExist none, the others one",
        ),
        rule(
            "!(self.trait in ['osImage', 'arch', 'instanceType', 'zone'] || self.trait.startsWith('condition:')) \
             || self.operator in ['Eq', 'Ne', 'In', 'NotIn']",
            "this trait has no order: use Eq, Ne, In or NotIn",
        ),
        rule(
            "self.trait != 'age' || self.operator in ['Lt', 'Le', 'Gt', 'Ge']",
            "an age is compared with Lt, Le, Gt or Ge",
        ),
        rule(
            "!(self.operator in ['Exists', 'DoesNotExist']) || self.trait.startsWith('label:') \
             || self.trait.startsWith('annotation:')",
            "only labels and annotations can be missing",
        ),
    ])
}

/// Relationship of a trait to values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Comparison {
    /// Equal to the value.
    Eq,
    /// Not equal to the value.
    Ne,
    /// Less than the value.
    Lt,
    /// Less than or equal to the value.
    Le,
    /// Greater than the value.
    Gt,
    /// Greater than or equal to the value.
    Ge,
    /// Equal to one of the values.
    In,
    /// Equal to none of the values.
    NotIn,
    /// The label or annotation is present.
    Exists,
    /// The label or annotation is absent.
    DoesNotExist,
}

/// A property of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Trait {
    Kernel,
    OsImage,
    OsRelease,
    KubeletVersion,
    RuntimeVersion,
    Arch,
    InstanceType,
    Zone,
    Age,
    Label(String),
    Annotation(String),
    Condition(String),
}

const NAMED: [(&str, Trait); 9] = [
    ("kernel", Trait::Kernel),
    ("osImage", Trait::OsImage),
    ("osRelease", Trait::OsRelease),
    ("kubeletVersion", Trait::KubeletVersion),
    ("runtimeVersion", Trait::RuntimeVersion),
    ("arch", Trait::Arch),
    ("instanceType", Trait::InstanceType),
    ("zone", Trait::Zone),
    ("age", Trait::Age),
];

impl FromStr for Trait {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some((_, named)) = NAMED.iter().find(|(name, _)| *name == text) {
            return Ok(named.clone());
        }
        match text.split_once(':') {
            Some(("label", key)) if !key.is_empty() => Ok(Self::Label(key.to_owned())),
            Some(("annotation", key)) if !key.is_empty() => Ok(Self::Annotation(key.to_owned())),
            Some(("condition", kind)) if !kind.is_empty() => Ok(Self::Condition(kind.to_owned())),
            _ => {
                let names = NAMED.map(|(name, _)| name).join(", ");
                Err(format!(
                    "unknown trait {text:?}: there are {names}, label:KEY, annotation:KEY and condition:TYPE"
                ))
            }
        }
    }
}

impl fmt::Display for Trait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Label(key) => write!(f, "label:{key}"),
            Self::Annotation(key) => write!(f, "annotation:{key}"),
            Self::Condition(kind) => write!(f, "condition:{kind}"),
            named => {
                let known = NAMED.iter().find(|(_, known)| known == named);
                f.write_str(known.expect("the others have names").0)
            }
        }
    }
}

impl Serialize for Trait {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Trait {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Cow::<str>::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

impl JsonSchema for Trait {
    fn schema_name() -> Cow<'static, str> {
        "Trait".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let names = NAMED.map(|(name, _)| name).join("|");
        json_schema!({
            "type": "string",
            "maxLength": 320,
            "pattern": format!("^({names}|(label|annotation|condition):.+)$"),
        })
    }
}
