//! Implements the `keelsonpb.Policies` gRPC service, which gets and sets the admission policy. Not part of
//! etcd's API.

use std::sync::Arc;

use raft::policy::{Policy, Quota, QuotaUsage};
use raft::{Error, Store};
use sorted::VecMap;
use tonic::{Request, Response, Status};

use super::Context;
use crate::metrics::grpc::Method;
use crate::protocol::error::status;
use crate::protocol::pb::keelsonpb as pb;

#[derive(Debug, Clone)]
pub(crate) struct PoliciesApi(pub(super) Arc<Context>);

impl PoliciesApi {
    async fn get(&self, store: &Store) -> raft::Result<pb::PolicyGetResponse> {
        let revision = store.linearizable_barrier().await?;
        store.refresh_quota_usage().await;
        let (policy, counted) = (store.policy(), counted(store));
        let usage = policy.quotas.iter().map(|quota| usage(quota, counted.get(&quota.prefix))).collect();
        Ok(pb::PolicyGetResponse { header: self.0.header(revision), policy: json(&policy), usage })
    }

    async fn set(&self, store: &Store, request: pb::PolicySetRequest) -> raft::Result<pb::PolicySetResponse> {
        let policy: Policy =
            serde_json::from_str(&request.policy).map_err(|error| Error::InvalidPolicy(error.to_string()))?;
        let mut revision = store.linearizable_barrier().await?;
        store.check_policy(&policy)?;
        let (previous, mut counted) = (store.policy(), counted(store));
        // Before measuring, which is slow under the overload that the new policy may be meant to end.
        if !request.dry_run {
            revision = store.set_policy(&policy).await?.revision;
        }
        let mut all = Vec::with_capacity(policy.quotas.len());
        for quota in &policy.quotas {
            let measured = match counted.remove(&quota.prefix).filter(|usage| usage.is_exact) {
                Some(usage) => Ok(usage),
                None => store.measure_quota(quota).await,
            };
            match measured {
                Ok(measured) => all.push(usage(quota, Some(&measured))),
                Err(error) if request.dry_run => return Err(error),
                // The policy is set, so the request has succeeded.
                Err(error) => {
                    tracing::warn!(prefix = quota.prefix, %error, "failed to measure the usage of a quota");
                    all.push(usage(quota, None));
                }
            }
        }
        Ok(pb::PolicySetResponse {
            header: self.0.header(revision),
            previous_policy: json(&previous),
            usage: all,
        })
    }
}

/// The gRPC methods.
impl PoliciesApi {
    pub(super) async fn policy_get(
        &self,
        request: Request<pb::PolicyGetRequest>,
    ) -> Result<Response<pb::PolicyGetResponse>, Status> {
        let call = self.0.begin(Method::PoliciesPolicyGet, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        call.answer(self.get(&store).await.map_err(|error| status(&error)))
    }

    pub(super) async fn policy_set(
        &self,
        request: Request<pb::PolicySetRequest>,
    ) -> Result<Response<pb::PolicySetResponse>, Status> {
        let call = self.0.begin(Method::PoliciesPolicySet, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        call.answer(self.set(&store, request.into_inner()).await.map_err(|error| status(&error)))
    }
}

/// The current usage of each quota on this member, keyed by the quota's prefix.
fn counted(store: &Store) -> VecMap<String, QuotaUsage> {
    store.quota_usage().into_iter().map(|usage| (usage.quota.prefix.clone(), usage)).collect()
}

/// Converts the usage of `quota` to protobuf. If `counted` is `None`, the usage is zero and marked as
/// inexact.
fn usage(quota: &Quota, counted: Option<&QuotaUsage>) -> pb::QuotaUsage {
    let (bytes, keys, exact) =
        counted.map_or((0, 0, false), |usage| (usage.bytes, usage.keys, usage.is_exact));
    pb::QuotaUsage { prefix: quota.prefix.clone(), bytes, keys, exact }
}

fn json(policy: &Policy) -> String {
    serde_json::to_string(policy).expect("plain data")
}
