//! Sends requests to Compute Engine's REST API, and defines the response fields that the provider reads.

use http::{Method, StatusCode};
use jiff::Timestamp;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::credentials::Credentials;
use crate::provider::call::{self, Http};

pub(super) struct Api {
    pub(super) http: Http,
    pub(super) origin: String,
    pub(super) credentials: Credentials,
}

impl Api {
    /// Sends a request for a path below `/compute/v1/`. `None` if the API reports that the resource does not
    /// exist.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Option<T>, String> {
        let token = self.credentials.token(&self.http).await?;
        let failed =
            |reason: String| format!("{method} {}: {reason}", path.split('?').next().unwrap_or(path));
        let request = http::Request::builder()
            .method(&method)
            .uri(format!("{}/compute/v1/{path}", self.origin))
            .header("authorization", format!("Bearer {token}"))
            .header("content-type", "application/json");
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let response = self.http.call(request, body).await.map_err(failed)?;
        let (status, body) = (response.status(), response.body());
        if status.is_success() {
            return serde_json::from_slice(body).map(Some).map_err(|error| failed(error.to_string()));
        }
        let error = &serde_json::from_slice::<Value>(body).unwrap_or_default()["error"];
        // A 404 from anything else at that address says nothing about the resource.
        if status == StatusCode::NOT_FOUND && error["code"] == 404 {
            return Ok(None);
        }
        Err(failed(call::refusal(status, error["message"].as_str().map_or(&body[..], str::as_bytes))))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Instance {
    pub(super) creation_timestamp: Option<Timestamp>,
    pub(super) last_start_timestamp: Option<Timestamp>,
    #[serde(default)]
    pub(super) status: String,
    #[serde(default)]
    metadata: Metadata,
}

#[derive(Deserialize, Default)]
struct Metadata {
    #[serde(default)]
    items: Vec<Item>,
}

#[derive(Deserialize)]
struct Item {
    key: String,
    #[serde(default)]
    value: String,
}

/// A managed instance group.
pub(super) struct Group<'a> {
    /// `projects/P/zones/Z` or `projects/P/regions/R`, which also holds its operations.
    pub(super) scope: &'a str,
    pub(super) name: &'a str,
}

impl Instance {
    /// The managed instance group in the instance's `created-by` metadata. The value is validated, since
    /// users can write anything there.
    pub(super) fn group(&self) -> Option<Group<'_>> {
        let path = &self.metadata.items.iter().find(|item| item.key == "created-by")?.value;
        let (scope, name) = path.split_once("/instanceGroupManagers/")?;
        let parts: Vec<&str> = scope.split('/').chain([name]).collect();
        let is_group = matches!(parts[..], ["projects", _, "zones" | "regions", _, _]);
        (is_group && parts.iter().all(|part| is_segment(part))).then_some(Group { scope, name })
    }
}

/// A long-running operation of the Compute Engine API.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Operation {
    pub(super) name: String,
    pub(super) insert_time: Option<Timestamp>,
    #[serde(default)]
    status: String,
    error: Option<Errors>,
}

#[derive(Deserialize)]
struct Errors {
    #[serde(default)]
    errors: Vec<Error>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Error {
    code: String,
    message: String,
}

impl Operation {
    /// The operation's result; `None` while it is in progress.
    pub(super) fn result(&self) -> Option<Result<(), String>> {
        (self.status == "DONE").then(|| {
            let Some(Errors { errors }) = &self.error else { return Ok(()) };
            let errors: Vec<String> =
                errors.iter().map(|it| format!("{}: {}", it.code, it.message)).collect();
            Err(format!("operation {} failed: {}", self.name, call::quote(&errors.join("; "))))
        })
    }
}

/// Whether a name is exactly one segment of a URL's path.
pub(super) fn is_segment(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.:_".contains(&byte))
}
