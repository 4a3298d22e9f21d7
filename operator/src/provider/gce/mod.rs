//! Google Compute Engine: replaces or deletes the instance of a node.
//!
//! | instance | to be replaced | request |
//! | --- | --- | --- |
//! | in a managed group | yes | the group's `recreateInstances`, which applies its current template |
//! | in a managed group | no | the group's `deleteInstances`, which shrinks it |
//! | in no group | either | `instances.delete` |
//!
//! Each request returns a long-running operation, which is polled once each time the controller calls this
//! provider. A group's operation is done as soon as the work is scheduled, so only the instance shows that
//! the machine is gone: it is missing, or a newer one has its name.
//!
//! The first request ID is the drain's idempotency key, and the API executes each ID only once. So after the
//! operator restarts, the repeated request returns the same operation. A failed operation would be returned
//! again too, so a retry after a failure uses the next ID of a fixed sequence.

mod api;
mod credentials;

use std::collections::BTreeMap;
use std::sync::Mutex;

use http::Method;
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::json;

use super::call::{self, Http};
use super::{Environment, Request, derived_key};
use crate::proxy::Proxy;
use api::{Api, Group, Instance, Operation, is_segment};
use credentials::Credentials;

/// How long an attempt is kept after its last call. A drain whose node comes back as a new machine can end
/// without a final call, which would leak the attempt.
const ATTEMPT_TTL: SignedDuration = SignedDuration::from_hours(24);

/// Configuration of the Compute Engine provider.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Gce {
    /// The address of the Compute Engine API. Override it for private access.
    pub endpoint: String,
    /// The address of the metadata server, which issues access tokens.
    pub metadata: String,
}

impl Default for Gce {
    fn default() -> Self {
        Self {
            endpoint: "https://compute.googleapis.com".to_owned(),
            metadata: "http://metadata.google.internal".to_owned(),
        }
    }
}

/// The API client, and the terminations in progress.
pub(super) struct Reached {
    api: Api,
    /// The terminations in progress by idempotency key, with the time of the last call.
    attempts: Mutex<BTreeMap<String, (Attempt, Timestamp)>>,
}

#[derive(Clone, Default)]
struct Attempt {
    /// Number of this termination's earlier operations that have failed.
    failures: u32,
    /// The API path of the termination's operation, once the request has been accepted.
    operation: Option<String>,
}

impl Gce {
    pub(super) fn reach(
        &self,
        environment: Environment<'_>,
        proxy: Option<&Proxy>,
    ) -> Result<Reached, String> {
        let api = Api {
            http: Http::new(proxy, None)?,
            origin: call::origin(&self.endpoint)?,
            credentials: Credentials::new(&self.metadata, environment)?,
        };
        Ok(Reached { api, attempts: Mutex::default() })
    }
}

impl Reached {
    /// Starts or continues the termination. Returns `true` once the machine is gone.
    pub(super) async fn ask(&self, request: &Request, now: Timestamp) -> Result<bool, String> {
        let attempts = || self.attempts.lock().expect("nothing panics while it is held");
        let key = &request.idempotency_key;
        let mut attempt = attempts().get(key).map(|(attempt, _)| attempt.clone()).unwrap_or_default();
        let result = self.advance(request, &mut attempt).await;
        let mut attempts = attempts();
        attempts.retain(|other, (_, at)| other != key && now.duration_since(*at) < ATTEMPT_TTL);
        if result != Ok(true) {
            attempts.insert(key.clone(), (attempt, now));
        }
        result
    }

    async fn advance(&self, request: &Request, attempt: &mut Attempt) -> Result<bool, String> {
        let place = Place::parse(&request.provider_id)?;
        let Some(instance) = self.api.call::<Instance>(Method::GET, &place.path(), None).await? else {
            return Ok(true);
        };
        let since: Option<Timestamp> = request.since.parse().ok();
        if since.is_some() && instance.creation_timestamp > since {
            return Ok(true);
        }
        let operation = match &attempt.operation {
            Some(path) => self.api.call::<Operation>(Method::GET, path, None).await?,
            None if instance.status == "STOPPING" => None,
            None => self.start(request, &place, instance.group(), attempt).await?,
        };
        // Operations expire. The next call starts from the state of the instance.
        let Some(operation) = operation else {
            attempt.operation = None;
            return Ok(false);
        };
        match operation.result() {
            None => Ok(false),
            // The API does not promise that a recreated instance has a new creation time.
            Some(Ok(())) => Ok(request.replace
                && instance.group().is_some()
                && operation.insert_time.is_some()
                && instance.last_start_timestamp > operation.insert_time),
            Some(Err(reason)) => {
                *attempt = Attempt { failures: attempt.failures + 1, operation: None };
                Err(reason)
            }
        }
    }

    /// Sends the request that ends the machine. `None` if the instance has disappeared in the meantime.
    async fn start(
        &self,
        request: &Request,
        place: &Place<'_>,
        group: Option<Group<'_>>,
        attempt: &mut Attempt,
    ) -> Result<Option<Operation>, String> {
        let id = request_id(&request.idempotency_key, attempt.failures);
        let (scope, operation): (String, Option<Operation>) = match group {
            Some(Group { scope, name }) => {
                let verb = if request.replace { "recreateInstances" } else { "deleteInstances" };
                let path = format!("{scope}/instanceGroupManagers/{name}/{verb}?requestId={id}");
                let body = json!({ "instances": [format!("zones/{}/instances/{}", place.zone, place.name)] });
                let operation = self.api.call(Method::POST, &path, Some(body)).await?.ok_or_else(|| {
                    format!(
                        "group {name} does not exist; remove the metadata entry created-by from {}",
                        place.name
                    )
                })?;
                (scope.to_owned(), Some(operation))
            }
            None => {
                let path = format!("{}?requestId={id}", place.path());
                (place.scope(), self.api.call(Method::DELETE, &path, None).await?)
            }
        };
        attempt.operation = operation.as_ref().map(|it| format!("{scope}/operations/{}", it.name));
        Ok(operation)
    }
}

/// The request ID of an attempt: the idempotency key, which is a UUID, or after failures another UUID derived
/// from it.
fn request_id(key: &str, failures: u32) -> String {
    if failures == 0 { key.to_owned() } else { derived_key(key, &failures.to_string()) }
}

/// An instance, as in `gce://project/zone/name`.
pub(super) struct Place<'a> {
    project: &'a str,
    zone: &'a str,
    name: &'a str,
}

impl<'a> Place<'a> {
    pub(super) fn parse(provider_id: &'a str) -> Result<Self, String> {
        let parts: Vec<&str> = provider_id.strip_prefix("gce://").unwrap_or_default().split('/').collect();
        match parts[..] {
            [project, zone, name] if parts.iter().all(|part| is_segment(part)) => {
                Ok(Self { project, zone, name })
            }
            _ => Err(format!("{provider_id:?} is no instance of Compute Engine")),
        }
    }

    fn scope(&self) -> String {
        format!("projects/{}/zones/{}", self.project, self.zone)
    }

    fn path(&self) -> String {
        format!("{}/instances/{}", self.scope(), self.name)
    }
}
