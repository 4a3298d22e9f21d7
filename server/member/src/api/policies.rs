//! Implements the `keelsonpb.Policies` gRPC service, which gets and sets the admission policy. Not part of
//! etcd's API.

use raft::policy::{Policy, Quota, QuotaUsage};
use raft::{Error, Store};
use sorted::VecMap;

use super::erased::{Outcome, UnaryCall};
use crate::protocol::pb::keelsonpb as pb;

pub(super) async fn policy_get(call: &UnaryCall, _: pb::PolicyGetRequest) -> Outcome<pb::PolicyGetResponse> {
    let store = &call.caller;
    let revision = store.linearizable_barrier().await?;
    store.refresh_quota_usage().await;
    let (policy, counted) = (store.policy(), counted(store));
    let usage = policy.quotas.iter().map(|quota| usage(quota, counted.get(&quota.prefix))).collect();
    Ok(pb::PolicyGetResponse { header: call.header(revision), policy: json(&policy), usage })
}

pub(super) async fn policy_set(
    call: &UnaryCall,
    request: pb::PolicySetRequest,
) -> Outcome<pb::PolicySetResponse> {
    let store = &call.caller;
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
            Err(error) if request.dry_run => return Err(error.into()),
            // The policy is set, so the request has succeeded.
            Err(error) => {
                tracing::warn!(prefix = quota.prefix, %error, "failed to measure the usage of a quota");
                all.push(usage(quota, None));
            }
        }
    }
    Ok(pb::PolicySetResponse { header: call.header(revision), previous_policy: json(&previous), usage: all })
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
