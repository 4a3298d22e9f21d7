//! A client for the EC2 and Auto Scaling actions that the provider uses: signed form requests with XML
//! responses.

use std::fmt;

use bytes::Bytes;
use http::{StatusCode, Uri};
use reqsign::Signer;
use reqsign::aws::Credential;
use reqsign::hash::hex_sha256;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::credentials::Credentials;
use crate::error::with_sources;
use crate::provider::call::{self, Http};
use crate::provider::{self, Environment};

/// A client for the EC2 and Auto Scaling APIs of one region.
pub(super) struct Api {
    http: Http,
    credential_source: &'static str,
    compute: Service,
    groups: Service,
}

struct Service {
    url: Uri,
    version: &'static str,
    signer: Signer<Credential>,
}

/// The error of an AWS API call.
pub(super) struct Failure {
    /// The error code of AWS; empty if there was none.
    pub(super) code: String,
    message: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Failure {
    /// Whether the role lacks the permission for an action of Auto Scaling.
    pub(super) fn is_access_denied(&self) -> bool {
        matches!(self.code.as_str(), "AccessDenied" | "AccessDeniedException")
    }

    /// Whether the group is at its minimum size. AWS has no specific code for that.
    pub(super) fn is_at_minimum(&self) -> bool {
        self.code == "ValidationError" && self.message.contains("min size")
    }
}

impl From<Failure> for provider::Failure {
    fn from(failure: Failure) -> Self {
        // OperationNotPermitted: the instance has termination protection.
        if failure.is_at_minimum() || failure.code == "OperationNotPermitted" {
            Self::Rejected(failure.message)
        } else {
            Self::Transient(failure.message)
        }
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        failure.message
    }
}

impl Api {
    /// Creates the client for `region`. `endpoint` overrides the URLs of all services.
    pub(super) fn new(
        http: Http,
        region: &str,
        endpoint: Option<&str>,
        environment: Environment<'_>,
    ) -> Result<Self, String> {
        let parse =
            |origin: &str| format!("{origin}/").parse::<Uri>().map_err(|error| format!("{origin}: {error}"));
        let endpoint = endpoint.map(|url| parse(&call::origin(url)?)).transpose()?;
        let credentials = Credentials::new(environment, &http, region, endpoint.as_ref())?;
        let service = |name: &str, version| {
            let url = match &endpoint {
                Some(url) => url.clone(),
                None => parse(&regional_origin(name, region))?,
            };
            Ok::<_, String>(Service { url, version, signer: credentials.signer(name, region) })
        };
        let (compute, groups) = (service("ec2", "2016-11-15")?, service("autoscaling", "2011-01-01")?);
        Ok(Self { http, credential_source: credentials.source, compute, groups })
    }

    /// Terminates an instance. Returns its state.
    pub(super) async fn terminate(&self, id: &str) -> Result<Option<String>, Failure> {
        let response: Instances =
            self.call(&self.compute, "TerminateInstances", &[("InstanceId.1", id)]).await?;
        Ok(response.states().next())
    }

    /// The states of the instances in `ids` that EC2 lists. The request uses a filter, since a list of IDs
    /// fails if any ID is unknown.
    pub(super) async fn states(&self, ids: &[impl AsRef<str>]) -> Result<Vec<String>, Failure> {
        let names: Vec<String> = (1..=ids.len()).map(|number| format!("Filter.1.Value.{number}")).collect();
        let mut parameters = vec![("Filter.1.Name", "instance-id")];
        parameters.extend(names.iter().map(String::as_str).zip(ids.iter().map(AsRef::as_ref)));
        let response: Reservations = self.call(&self.compute, "DescribeInstances", &parameters).await?;
        Ok(response.reservation_set.item.into_iter().flat_map(Instances::states).collect())
    }

    /// The lifecycle state of an instance in its Auto Scaling group; `None` if it is in no group.
    pub(super) async fn lifecycle_state(&self, id: &str) -> Result<Option<String>, Failure> {
        let response: GroupResponse =
            self.call(&self.groups, "DescribeAutoScalingInstances", &[("InstanceIds.member.1", id)]).await?;
        let members = response.describe_auto_scaling_instances_result.auto_scaling_instances.member;
        Ok(members.into_iter().next().map(|member| member.lifecycle_state))
    }

    /// Terminates an instance through its group, which runs its lifecycle hooks, and either replaces it or
    /// shrinks.
    pub(super) async fn terminate_in_group(&self, id: &str, replace: bool) -> Result<(), Failure> {
        let parameters =
            [("InstanceId", id), ("ShouldDecrementDesiredCapacity", if replace { "false" } else { "true" })];
        self.call::<IgnoredAny>(&self.groups, "TerminateInstanceInAutoScalingGroup", &parameters)
            .await
            .map(drop)
    }

    async fn call<T: DeserializeOwned>(
        &self,
        service: &Service,
        action: &str,
        parameters: &[(&str, &str)],
    ) -> Result<T, Failure> {
        let failed = |reason: String| Failure { code: String::new(), message: format!("{action}: {reason}") };
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("Action", action), ("Version", service.version)])
            .extend_pairs(parameters)
            .finish();
        let request = http::Request::post(&service.url)
            .header("content-type", "application/x-www-form-urlencoded")
            // Without it the library leaves the body unsigned, which only S3 accepts.
            .header("x-amz-content-sha256", hex_sha256(form.as_bytes()))
            .body(Bytes::from(form));
        let (mut head, body) = request.map_err(|error| failed(error.to_string()))?.into_parts();
        service.signer.sign(&mut head, None).await.map_err(|error| {
            failed(format!(
                "no credentials from {}: {}",
                self.credential_source,
                call::quote(&with_sources(&error))
            ))
        })?;
        let response = self.http.send(http::Request::from_parts(head, body)).await.map_err(failed)?;
        let text = String::from_utf8_lossy(response.body());
        if response.status() == StatusCode::OK {
            return quick_xml::de::from_str(&text)
                .map_err(|error| failed(format!("unexpected response: {error}")));
        }
        Err(match quick_xml::de::from_str(&text).ok().and_then(ErrorResponse::first) {
            Some(Error { code, message }) => {
                let failure = failed(call::quote(&format!("{code}: {message}")));
                Failure { code, ..failure }
            }
            None => failed(call::refusal(response.status(), response.body())),
        })
    }
}

#[derive(Deserialize)]
struct List<T> {
    #[serde(default = "Vec::new")]
    item: Vec<T>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reservations {
    reservation_set: List<Instances>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Instances {
    instances_set: List<Instance>,
}

impl Instances {
    fn states(self) -> impl Iterator<Item = String> {
        self.instances_set.item.into_iter().map(|instance| {
            // `terminated` is final, even if the response to a repeated termination says `shutting-down`, as
            // moto's does.
            instance.previous.filter(|previous| previous.name == "terminated").unwrap_or(instance.state).name
        })
    }
}

#[derive(Deserialize)]
struct Instance {
    #[serde(rename = "instanceState", alias = "currentState")]
    state: State,
    #[serde(rename = "previousState")]
    previous: Option<State>,
}

#[derive(Deserialize)]
struct State {
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GroupResponse {
    describe_auto_scaling_instances_result: GroupResult,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GroupResult {
    auto_scaling_instances: Members,
}

#[derive(Deserialize)]
struct Members {
    #[serde(default)]
    member: Vec<Member>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    lifecycle_state: String,
}

/// The body of an error response. EC2 wraps its errors in `Errors`; Auto Scaling does not.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ErrorResponse {
    errors: Option<Box<Self>>,
    #[serde(default)]
    error: Vec<Error>,
}

impl ErrorResponse {
    fn first(self) -> Option<Error> {
        self.errors.map_or(self.error, |wrapped| wrapped.error).into_iter().next()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Error {
    code: String,
    #[serde(default)]
    message: String,
}

/// The regions outside `amazonaws.com` by prefix, with their domains. The server's S3 client has the same
/// list.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
];

fn regional_origin(service: &str, region: &str) -> String {
    let partition = PARTITIONS.iter().find(|(prefix, _)| region.starts_with(prefix));
    format!("https://{service}.{region}.{}", partition.map_or("amazonaws.com", |(_, domain)| domain))
}

#[test]
fn the_region_selects_the_partition() {
    for host in [
        "eu-west-1.amazonaws.com",
        "us-gov-west-1.amazonaws.com",
        "cn-north-1.amazonaws.com.cn",
        "eusc-de-east-1.amazonaws.eu",
        "us-iso-east-1.c2s.ic.gov",
        "us-isob-east-1.sc2s.sgov.gov",
        "us-isof-south-1.csp.hci.ic.gov",
        "eu-isoe-west-1.cloud.adc-e.uk",
    ] {
        let (region, _) = host.split_once('.').unwrap();
        assert_eq!(regional_origin("ec2", region), format!("https://ec2.{host}"));
    }
}
