//! Defines the providers: the backends that terminate a drained node's machine, for example through a cloud
//! API, a webhook or an external program.
//!
//! A request is repeated with the same idempotency key until the provider reports that the machine is gone.
//! So a response may be lost, or the operator may restart, and each machine is still terminated once.

mod call;
mod ec2;
mod exec;
mod gce;
mod webhook;

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use serde::{Deserialize, Serialize};
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use crate::api::{CauseKind, NodeDrain};
use crate::error::with_sources;
use crate::proxy::Proxy;

pub use ec2::Ec2;
pub use exec::Exec;
pub use gce::Gce;
pub use webhook::Webhook;

/// Looks up an environment variable; an empty one counts as unset.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A request to a provider, which is sent as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    /// The requested action: always `terminate`.
    pub action: String,
    /// A UUID that is the same for each retry of this request, and unique otherwise.
    pub idempotency_key: String,
    /// The name of the NodeDrain.
    pub drain: String,
    /// The node's name.
    pub node: String,
    /// The machine, as the node's `spec.providerID` names it.
    #[serde(rename = "providerID")]
    pub provider_id: String,
    /// The machine's zone, if the node reports it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// When the node was cordoned for this machine. A machine with the same name that was created later is a
    /// different one.
    pub since: String,
    /// Whether the machine should be replaced. Otherwise its group should shrink.
    pub replace: bool,
    /// Whether the cluster still has the node.
    #[serde(skip)]
    pub has_node: bool,
}

impl Request {
    pub(crate) fn terminate(drain: &NodeDrain, key: &str, since: Timestamp, has_node: bool) -> Self {
        let machine = drain.machine().cloned().unwrap_or_default();
        Self {
            action: "terminate".to_owned(),
            idempotency_key: key.to_owned(),
            drain: drain.name_any(),
            node: drain.spec.node.clone(),
            provider_id: machine.provider_id.unwrap_or_default(),
            zone: machine.zone,
            replace: !drain.spec.causes.iter().any(|cause| cause.kind == CauseKind::ScaleDown),
            since: since.to_string(),
            has_node,
        }
    }
}

/// The response to an accepted request.
pub(crate) struct Outcome {
    pub(crate) is_gone: bool,
    /// A warning if the provider used a fallback, such as a termination that bypasses lifecycle hooks.
    pub(crate) warning: Option<String>,
}

/// Why a request failed.
pub(crate) enum Failure {
    /// A transient failure. The request may have taken effect, and should be retried.
    Transient(String),
    /// The machine keeps running, and a retry cannot succeed until a user changes something.
    Rejected(String),
}

/// One provider, as the configuration describes it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Provider {
    /// An HTTP server that receives the request.
    Webhook(Webhook),
    /// Google Compute Engine.
    Gce(Gce),
    /// Amazon EC2.
    Ec2(Ec2),
    /// A program that gets the request on its standard input.
    Exec(Exec),
    /// Another controller, which removes the nodes that have this annotation.
    Annotate {
        /// The annotation's key.
        key: String,
        /// The annotation's value.
        #[serde(default)]
        value: String,
    },
}

/// All providers, by the names that policies use.
#[derive(Default)]
pub struct Providers {
    by_name: BTreeMap<String, Way>,
}

/// A configured provider's client.
enum Way {
    Webhook(webhook::Reached),
    Gce(Box<gce::Reached>),
    Ec2(Box<ec2::Reached>),
    Exec(Exec),
    Annotate { client: Client, key: String, value: String },
}

impl std::fmt::Debug for Providers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.by_name.keys()).finish()
    }
}

impl Providers {
    /// Builds the configured providers. `client` is used for nodes, and `environment` is the only source of
    /// credentials and proxy settings.
    ///
    /// # Errors
    /// A description of the first invalid provider configuration.
    pub fn new(
        configured: BTreeMap<String, Provider>,
        client: &Client,
        environment: Environment<'_>,
    ) -> Result<Self, String> {
        let mut by_name = BTreeMap::new();
        for (name, provider) in configured {
            let wrong = |reason| format!("provider {name}: {reason}");
            let proxy = Proxy::from_environment(environment).map_err(wrong)?;
            let proxy = proxy.as_ref();
            let way = match provider {
                Provider::Webhook(webhook) => Way::Webhook(webhook.reach(proxy).map_err(wrong)?),
                Provider::Gce(gce) => Way::Gce(Box::new(gce.reach(environment, proxy).map_err(wrong)?)),
                Provider::Ec2(ec2) => {
                    Way::Ec2(Box::new(ec2.reach(client, environment, proxy).map_err(wrong)?))
                }
                Provider::Exec(exec) => Way::Exec(exec),
                Provider::Annotate { key, value } => Way::Annotate { client: client.clone(), key, value },
            };
            by_name.insert(name, way);
        }
        Ok(Self { by_name })
    }

    /// Adds a webhook provider that sends its requests through `client`.
    #[must_use]
    pub fn and_webhook(mut self, name: &str, client: Client) -> Self {
        self.by_name.insert(name.to_owned(), Way::Webhook(webhook::Reached::through(client)));
        self
    }

    /// Sends a request to the named provider. Returns `true` once the machine is gone.
    ///
    /// # Errors
    /// The provider's error, or the reason why it cannot be reached. The request may still have taken effect.
    pub async fn ask(&self, name: &str, request: &Request, now: Timestamp) -> Result<bool, String> {
        match self.terminate(name, request, now).await {
            Ok(outcome) => Ok(outcome.is_gone),
            Err(Failure::Transient(reason) | Failure::Rejected(reason)) => Err(reason),
        }
    }

    /// Fails if the ID alone shows that the provider cannot terminate the machine. Sends no request.
    pub(crate) fn check(&self, name: &str, provider_id: &str) -> Result<(), String> {
        match self.by_name.get(name) {
            Some(Way::Gce(_)) => gce::Place::parse(provider_id).map(drop),
            Some(Way::Ec2(ec2)) => ec2.instance_id(provider_id).map(drop),
            _ => Ok(()),
        }
    }

    /// Sends a termination request to the named provider. Unlike [`Self::ask`], it also returns warnings, and
    /// distinguishes transient failures from rejections.
    pub(crate) async fn terminate(
        &self,
        name: &str,
        request: &Request,
        now: Timestamp,
    ) -> Result<Outcome, Failure> {
        self.check(name, &request.provider_id).map_err(Failure::Rejected)?;
        let result = match self.by_name.get(name) {
            None => Err("the operator's configuration does not name it".to_owned()),
            Some(Way::Webhook(webhook)) => webhook.ask(request).await,
            Some(Way::Gce(gce)) => gce.ask(request, now).await,
            Some(Way::Ec2(ec2)) => return ec2.ask(request).await,
            Some(Way::Exec(exec)) => exec.ask(request).await,
            Some(Way::Annotate { .. }) if !request.has_node => Ok(true),
            Some(Way::Annotate { client, key, value }) => {
                let patch = Patch::Merge(json!({ "metadata": { "annotations": { key: value } } }));
                let nodes = Api::<Node>::all(client.clone());
                let patched = nodes.patch(&request.node, &PatchParams::default(), &patch).await;
                patched.map(|_| false).map_err(|error| with_sources(&error))
            }
        };
        result.map(|is_gone| Outcome { is_gone, warning: None }).map_err(Failure::Transient)
    }
}

/// Derives a new UUID from `key` by replacing its last group with a hash of `key` and `salt`.
pub(crate) fn derived_key(key: &str, salt: &str) -> String {
    let prefix = key.rsplit_once('-').map_or(key, |(prefix, _)| prefix);
    format!("{prefix}-{:012x}", xxh3_64(format!("{key}/{salt}").as_bytes()) >> 16)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
