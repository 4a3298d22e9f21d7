//! NodeMigration: what nodes shall be, once.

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

/// Nodes that are not as desired are replaced, within the budgets of their policies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, JsonSchema)]
#[kube(
    group = "ops.keelson.dev",
    version = "v1alpha1",
    kind = "NodeMigration",
    status = "NodeMigrationStatus",
    derive = "PartialEq",
    doc = "Replaces the nodes that are not as desired.",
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
    /// Only nodes of this policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Only these nodes. Those of the control plane are meant if this or their policy asks for their label.
    #[serde(default)]
    pub nodes: Selector,
    /// What a node shall be like.
    #[schemars(length(min = 1, max = 50))]
    pub desired: Vec<Desired>,
    /// Whether a node must be all of it or any of it.
    #[serde(default, rename = "match")]
    pub matching: Match,
    /// How many nodes it may drain at once, where that is less than the budgets allow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_unavailable: Option<Share>,
    /// Begins nothing new.
    #[serde(default)]
    pub pause: bool,
    /// Also undoes what runs, as long as the machine has not been turned off.
    #[serde(default)]
    pub undo: bool,
}

/// How far a migration is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeMigrationStatus {
    /// The `metadata.generation` that this is about.
    #[serde(default)]
    pub observed_generation: i64,
    /// How far it is.
    #[serde(default)]
    pub phase: MigrationPhase,
    /// Nodes that it looks at.
    #[serde(default)]
    pub nodes: u32,
    /// Those that are as they shall be.
    #[serde(default)]
    pub as_desired: u32,
    /// Those that are not, and wait for their turn.
    #[serde(default)]
    pub due: u32,
    /// Those that go.
    #[serde(default)]
    pub draining: u32,
    /// Those whose pods never would.
    #[serde(default)]
    pub blocked: u32,
    /// Those that do not tell what is asked.
    #[serde(default)]
    pub unknown: u32,
    /// When it is over, if nodes go on taking as long as those before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "time")]
    pub eta: Option<Timestamp>,
    /// `Progressing`, with what it waits for; `Blocked`, with a pod that never goes; `Stalled` once three replacement nodes in a row
    /// were not as desired either.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// How far a migration is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MigrationPhase {
    /// Nobody has looked at it.
    #[default]
    Pending,
    /// Nodes are to go.
    Running,
    /// Nothing new begins.
    Paused,
    /// All nodes are as they shall be. What comes later is not looked at.
    Completed,
}

/// How many of the desired things a node must have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Match {
    /// It must be all.
    #[default]
    All,
    /// One is enough.
    Any,
}

/// One thing that a node shall be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = rules()))]
pub struct Desired {
    /// What is looked at: `kernel`, `osImage`, `osRelease` (the version in osImage), `kubeletVersion`, `runtimeVersion`,
    /// `arch`, `instanceType`, `zone`, `age` (when the migration was made), `label:KEY`, `annotation:KEY`, `condition:TYPE`.
    #[serde(rename = "trait")]
    pub subject: Trait,
    /// How it shall relate to `values`.
    pub operator: Comparison,
    /// Versions compare number by number: `6.8.0-48` is below `6.8.0-101`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), inner(length(max = 253)))]
    pub values: Vec<String>,
}

/// What the API server refuses, in CEL.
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

/// How a trait relates to values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Comparison {
    /// The same.
    Eq,
    /// Another.
    Ne,
    /// Below.
    Lt,
    /// Below, or the same.
    Le,
    /// Above.
    Gt,
    /// Above, or the same.
    Ge,
    /// One of several.
    In,
    /// None of several.
    NotIn,
    /// There at all.
    Exists,
    /// Not there.
    DoesNotExist,
}

/// Something that can be read off a node.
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
