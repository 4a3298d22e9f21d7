//! Amazon EC2: terminates the instance of a node.
//!
//! An instance of an Auto Scaling group is terminated through the group, so that its lifecycle hooks run; the
//! lifecycle state shows whether that has been requested. Any other instance gets `TerminateInstances`, which
//! is idempotent and returns its state. If the operator's IAM role may not use Auto Scaling, an instance that
//! is to be replaced also gets `TerminateInstances`, and a warning is reported.
//!
//! About an hour after its termination an instance disappears from the API. It then looks like one in another
//! account or region: not found, or, under a policy that is scoped by tags, not authorized. So an invisible
//! instance counts as gone only if its node is not ready and the same credentials see other machines of the
//! cluster.

mod api;
mod credentials;

use k8s_openapi::api::core::v1 as core;
use kube::Client;
use kube::api::ListParams;
use serde::Deserialize;
use tokio::time::timeout;

use super::call::{self, Http};
use super::{Environment, Failure, Outcome, Request};
use crate::cluster::Node;
use crate::error::with_sources;
use crate::proxy::Proxy;
use api::Api;

/// Maximum number of other nodes' instances that are looked up in EC2, to check that the credentials are for
/// the cluster's account.
const PEERS_MAX: usize = 20;

/// Configuration of the Amazon EC2 provider.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Ec2 {
    /// The region. Defaults to `AWS_REGION`.
    pub region: Option<String>,
    /// An address for all services, in place of Amazon's own.
    pub endpoint: Option<String>,
}

/// The provider's clients for AWS and for the cluster's nodes.
pub(super) struct Reached {
    api: Api,
    region: String,
    nodes: kube::Api<core::Node>,
}

impl Ec2 {
    pub(super) fn reach(
        self,
        client: &Client,
        environment: Environment<'_>,
        proxy: Option<&Proxy>,
    ) -> Result<Reached, String> {
        let region = self.region.or_else(|| environment("AWS_REGION"));
        let region = region.ok_or("no region is configured, and AWS_REGION is not set")?;
        if region.is_empty() || !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            return Err(format!("{region:?} is not a region; expected a name like eu-west-1"));
        }
        let api = Api::new(Http::new(proxy, None)?, &region, self.endpoint.as_deref(), environment)?;
        Ok(Reached { api, region, nodes: kube::Api::all(client.clone()) })
    }
}

impl Reached {
    pub(super) async fn ask(&self, request: &Request) -> Result<Outcome, Failure> {
        let id = self.instance_id(&request.provider_id).map_err(Failure::Rejected)?;
        let warning = match self.terminate_in_group(id, request.replace).await {
            Ok(true) => return Ok(Outcome { is_gone: false, warning: None }),
            Ok(false) => None,
            Err(failure) if request.replace && failure.is_access_denied() => Some(format!(
                "{id} is terminated directly, which bypasses any lifecycle hooks; grant autoscaling:DescribeAutoScalingInstances \
                 and autoscaling:TerminateInstanceInAutoScalingGroup ({failure})"
            )),
            Err(failure) => return Err(failure.into()),
        };
        Ok(Outcome { is_gone: self.terminate_directly(id, request).await?, warning })
    }

    /// Terminates the instance through its Auto Scaling group. Returns `true` if the group is terminating it,
    /// and `false` if it is in no group, or has left it.
    async fn terminate_in_group(&self, id: &str, replace: bool) -> Result<bool, api::Failure> {
        let is_terminating = |state: &str| state.starts_with("Terminat");
        match self.api.lifecycle_state(id).await?.as_deref() {
            None | Some("Detached" | "Terminated") => return Ok(false),
            Some(state) if is_terminating(state) => return Ok(true),
            Some(_) => {}
        }
        let Err(failure) = self.api.terminate_in_group(id, replace).await else { return Ok(true) };
        // The state may have lagged behind an earlier request, which itself brought the group to its minimum.
        if failure.is_at_minimum()
            && self.api.lifecycle_state(id).await?.as_deref().is_none_or(is_terminating)
        {
            return Ok(true);
        }
        Err(failure)
    }

    /// Calls `TerminateInstances`. Returns `true` once the machine is gone.
    async fn terminate_directly(&self, id: &str, request: &Request) -> Result<bool, Failure> {
        let failure = match self.api.terminate(id).await {
            Ok(state) => return Ok(state.as_deref() == Some("terminated")),
            Err(failure) => failure,
        };
        if !matches!(failure.code.as_str(), "InvalidInstanceID.NotFound" | "UnauthorizedOperation") {
            return Err(failure.into());
        }
        let states = self
            .api
            .states(&[id])
            .await
            .map_err(|other| Failure::Transient(format!("{other}; after {failure}")))?;
        match states.first().map(String::as_str) {
            Some("terminated") => Ok(true),
            Some("shutting-down") => Ok(false),
            Some(_) => Err(failure.into()),
            None => self.confirm_gone(request).await.map(|()| true).map_err(|reason| {
                Failure::Transient(format!(
                    "{id} is not visible in {}, but may still be running: {reason}",
                    self.region
                ))
            }),
        }
    }

    /// Checks that an instance that EC2 does not list is really gone, and not just in another account.
    async fn confirm_gone(&self, request: &Request) -> Result<(), String> {
        const CHECK: &str =
            "check the provider's account and region, or delete the node if its machine is gone";
        let (node, peers) = timeout(call::TIMEOUT, self.read_nodes(request))
            .await
            .map_err(|_| "reading nodes timed out")?
            .map_err(|error| format!("cannot read nodes: {}", with_sources(&error)))?;
        match node {
            // Nothing is left to delete by mistake.
            None if peers.is_empty() => Ok(()),
            Some(node) if node.is_ready() => Err(format!("its node is ready; {CHECK}")),
            Some(_) if peers.is_empty() => Err(format!("there is no other ready node to compare with; {CHECK}")),
            _ if self.api.states(&peers).await?.is_empty() => {
                Err("the cluster's other instances are not visible either; check the provider's account and region".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Reads the Node of the machine to terminate, if it still exists, and the instance IDs of up to
    /// `PEERS_MAX` other ready nodes in the region.
    async fn read_nodes(&self, request: &Request) -> kube::Result<(Option<Node>, Vec<String>)> {
        let is_meant = |node: &Node| node.provider_id.as_ref() == Some(&request.provider_id);
        let node = self.nodes.get_opt(&request.node).await?.map(Node::from).filter(is_meant);
        let mut peers = Vec::new();
        let mut params = ListParams::default().limit(100);
        loop {
            let page = self.nodes.list(&params).await?;
            let others = page.items.into_iter().map(Node::from).filter(|it| it.is_ready() && !is_meant(it));
            peers.extend(others.filter_map(|it| self.instance_id(&it.provider_id?).ok().map(str::to_owned)));
            match page.metadata.continue_ {
                Some(token) if !token.is_empty() && peers.len() < PEERS_MAX => {
                    params = params.continue_token(&token)
                }
                _ => break,
            }
        }
        peers.truncate(PEERS_MAX);
        Ok((node, peers))
    }

    /// The ID in `aws:///ZONE/ID`, if that zone is in the region. The zone may be missing.
    pub(super) fn instance_id<'a>(&self, provider_id: &'a str) -> Result<&'a str, String> {
        let mut parts = provider_id.strip_prefix("aws://").unwrap_or_default().rsplit('/');
        let (id, zone) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        // Filters take `*` and `?` as wildcards.
        if !id.strip_prefix("i-").is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_alphanumeric())) {
            return Err(format!("{provider_id:?} is no instance of EC2"));
        }
        let region = &self.region;
        let rest = zone.strip_prefix(region.as_str());
        if !zone.is_empty() && rest.is_none_or(|rest| rest.starts_with(|next: char| next.is_ascii_digit())) {
            return Err(format!(
                "{id} is in zone {zone}, but the provider's region is {region}; configure its region"
            ));
        }
        Ok(id)
    }
}
