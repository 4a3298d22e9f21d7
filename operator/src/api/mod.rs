//! The custom resources of the API group `ops.keelson.dev`. A field is added only once it is implemented.
//!
//! The CRDs are generated from these types ([`definitions`]), so the API server validates the same schema
//! that the operator parses.

mod amount;
mod drain;
mod migration;
mod policy;
mod selector;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps, JSONSchemaPropsOrArray,
};
use kube::CustomResourceExt as _;

pub use amount::{Share, Span};
pub use drain::{
    Cause, CauseKind, Condition, Held, Machine, NodeDrain, NodeDrainSpec, NodeDrainStatus, Phase, Progress,
};
pub(crate) use drain::{TERMINATION_REJECTED, WAITING};
pub use migration::{
    Comparison, Desired, Match, MigrationPhase, NodeMigration, NodeMigrationSpec, NodeMigrationStatus, Trait,
};
pub use policy::{
    Budget, Deadline, Drain, Late, Lifetime, NodePolicy, NodePolicySpec, NodePolicyStatus, OptOut,
    Precedence, Verdict, Window,
};
pub use selector::{Expression, Labels, Relation, Selector};

/// Node annotation with the time at which its drain is due, as `TIME` or `TIME/BOOT`: an RFC 3339 time, and a
/// prefix of the boot ID to which it applies. Users may set it.
pub const EXPIRES_AT: &str = "ops.keelson.dev/expires-at";

/// Node annotation with the start of the node's age, as `TIME/BOOT`. Set if the node was restarted during a
/// drain, or came back as a new machine under its old name.
pub const SINCE: &str = "ops.keelson.dev/since";

/// Opt-out annotation. If it is `true`, a pod must not be evicted, and policies must not drain a node.
pub const DO_NOT_DISRUPT: &str = "ops.keelson.dev/do-not-disrupt";

/// The CustomResourceDefinitions of all kinds.
#[must_use]
pub fn definitions() -> [CustomResourceDefinition; 3] {
    [NodePolicy::crd(), NodeMigration::crd(), NodeDrain::crd()].map(|mut definition| {
        for version in &mut definition.spec.versions {
            let schema = version.schema.as_mut().and_then(|schema| schema.open_api_v3_schema.as_mut());
            schema.into_iter().for_each(keep_known_formats);
        }
        definition
    })
}

/// Removes the integer formats that Kubernetes does not know and warns about.
fn keep_known_formats(schema: &mut JSONSchemaProps) {
    if schema.format.as_ref().is_some_and(|format| format.starts_with("uint")) {
        schema.format = None;
    }
    schema.properties.iter_mut().flat_map(|fields| fields.values_mut()).for_each(keep_known_formats);
    if let Some(JSONSchemaPropsOrArray::Schema(each)) = &mut schema.items {
        keep_known_formats(each);
    }
}
