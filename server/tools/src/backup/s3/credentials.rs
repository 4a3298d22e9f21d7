//! Selects the source of AWS credentials, in the same order as the AWS CLI.
//!
//! The `object_store` crate fetches the credentials. On its own, it would skip a source whose environment
//! variables are incomplete, and fall back to the machine's IAM role from instance metadata.
//!
//! INVARIANT: a configured source is either used or reported as an error, never skipped. Instance metadata is
//! used only if no other source is configured.

use std::io;
use std::net::IpAddr;

use http::HeaderValue;

use super::variables::{Variables, is_true, url};

const TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
/// Hosts that may serve container credentials without TLS, besides loopback addresses: the agents of ECS and
/// EKS.
const CONTAINER_HOSTS: [&str; 4] = ["localhost", "169.254.170.2", "169.254.170.23", "fd00:ec2::23"];

/// Selects the source of AWS credentials (access key, web identity, container or instance, in that order),
/// and adjusts `variables` so that `object_store` uses it. Returns the token that the transport must send to
/// a container endpoint, if any.
pub(super) fn select(variables: &mut Variables) -> io::Result<Option<HeaderValue>> {
    let has = |name: &str| variables.contains_key(name);
    if has("AWS_ACCESS_KEY_ID") || has("AWS_SECRET_ACCESS_KEY") {
        Ok(None)
    } else if has("AWS_WEB_IDENTITY_TOKEN_FILE") {
        has("AWS_ROLE_ARN").then_some(None).ok_or_else(|| {
            io::Error::other("AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN; set both or neither")
        })
    } else if has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        Ok(None)
    } else if let Some(endpoint) = url(variables, "AWS_CONTAINER_CREDENTIALS_FULL_URI")? {
        container(variables, &endpoint)
    } else {
        instance(variables).map(|()| None)
    }
}

fn container(variables: &mut Variables, endpoint: &reqwest::Url) -> io::Result<Option<HeaderValue>> {
    if variables.contains_key(TOKEN_FILE) {
        return Ok(None);
    }
    let host = endpoint.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = CONTAINER_HOSTS.contains(&host) || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if endpoint.scheme() != "https" && !is_local {
        return Err(io::Error::other(
            "AWS_CONTAINER_CREDENTIALS_FULL_URI must use https://, a loopback address, or the agent of ECS or EKS",
        ));
    }
    // The library insists on a file. This one makes it send an empty header, which the transport fills or
    // removes.
    variables.insert(TOKEN_FILE.to_owned(), "/dev/null".to_owned());
    let Some(token) = variables.get("AWS_CONTAINER_AUTHORIZATION_TOKEN") else { return Ok(None) };
    let mut token = HeaderValue::from_str(token)
        .map_err(|_| io::Error::other("AWS_CONTAINER_AUTHORIZATION_TOKEN has a control character"))?;
    token.set_sensitive(true);
    Ok(Some(token))
}

fn instance(variables: &mut Variables) -> io::Result<()> {
    if is_true(variables, "AWS_EC2_METADATA_DISABLED") {
        return Err(io::Error::other(
            "no AWS credentials found, and AWS_EC2_METADATA_DISABLED is set; set AWS_ACCESS_KEY_ID and \
             AWS_SECRET_ACCESS_KEY, or AWS_PROFILE",
        ));
    }
    let mode = variables.get("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE").map(|mode| mode.to_ascii_lowercase());
    let endpoint = match (url(variables, "AWS_EC2_METADATA_SERVICE_ENDPOINT")?, mode.as_deref()) {
        (Some(endpoint), _) => endpoint.as_str().trim_end_matches('/').to_owned(),
        (None, Some("ipv6")) => "http://[fd00:ec2::254]".to_owned(),
        (None, None | Some("ipv4")) => return Ok(()),
        (None, Some(_)) => {
            return Err(io::Error::other("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE must be IPv4 or IPv6"));
        }
    };
    variables.entry("AWS_METADATA_ENDPOINT".to_owned()).or_insert(endpoint);
    Ok(())
}
