//! The methods of `keelsonpb.Groups` for the range reconciler: range statistics, its plan and its policy.

use raft::Error;
use raft::ranges::{PlannedAction, RangePolicy, RangeStats};
use serde_json::{Map, Value, json};

use super::Context;
use super::erased::Outcome;
use crate::protocol::pb::keelsonpb as pb;

pub(super) async fn stats(context: &Context, _: pb::RangeStatsRequest) -> Outcome<pb::RangeStatsResponse> {
    let revision = context.store.linearizable_barrier().await?;
    let measured = |stats: RangeStats| pb::MeasuredRange {
        range: Some(pb::OwnedRange {
            key: stats.start,
            range_end: stats.end.unwrap_or_default(),
            group: stats.group,
            keys: stats.keys,
        }),
        bytes: stats.bytes,
        writes_per_second: stats.writes_per_second,
        write_bytes_per_second: stats.write_bytes_per_second,
        automatic: stats.is_automatic,
        pinned_to: stats.pinned_to,
    };
    Ok(pb::RangeStatsResponse {
        header: context.header(revision),
        ranges: context.store.range_stats().await?.into_iter().map(measured).collect(),
        load_measured: context.store.committed_entries().len() > 1,
    })
}

pub(super) async fn plan(context: &Context, _: pb::RangePlanRequest) -> Outcome<pb::RangePlanResponse> {
    let revision = context.store.linearizable_barrier().await?;
    let plan = context.store.range_plan().await?;
    let action = |PlannedAction { action, reason, .. }| pb::PlannedAction {
        kind: action.kind().to_owned(),
        description: action.to_string(),
        reason,
    };
    Ok(pb::RangePlanResponse {
        header: context.header(revision),
        inactive: plan.inactive.unwrap_or_default(),
        actions: plan.actions.into_iter().map(action).collect(),
        notes: plan.notes,
    })
}

pub(super) async fn policy(
    context: &Context,
    _: pb::RangePolicyGetRequest,
) -> Outcome<pb::RangePolicyGetResponse> {
    let revision = context.store.linearizable_barrier().await?;
    let policy = json!(*context.store.range_policy()).to_string();
    Ok(pb::RangePolicyGetResponse { header: context.header(revision), policy })
}

/// Validates the range policy, and stores it unless this is a dry run. Of two concurrent requests, the later
/// one replaces the whole policy, even if it is partial.
pub(super) async fn set_policy(
    context: &Context,
    request: pb::RangePolicySetRequest,
) -> Outcome<pb::RangePolicySetResponse> {
    let store = &context.store;
    let mut revision = store.linearizable_barrier().await?;
    let previous = store.range_policy();
    let policy = updated(&previous, &request).map_err(|error| Error::InvalidPolicy(error.to_string()))?;
    store.check_range_policy(&policy)?;
    if !request.dry_run {
        revision = store.set_range_policy(&policy).await?.revision;
    }
    Ok(pb::RangePolicySetResponse {
        header: context.header(revision),
        previous_policy: json!(*previous).to_string(),
        policy: json!(policy).to_string(),
    })
}

/// Applies `request` to `previous`.
fn updated(previous: &RangePolicy, request: &pb::RangePolicySetRequest) -> serde_json::Result<RangePolicy> {
    let given: Map<String, Value> = serde_json::from_str(&request.policy)?;
    // A new policy keeps a pause unless it sets `paused` itself.
    let mut fields = if request.partial { json!(previous) } else { json!({"paused": previous.paused}) };
    fields.as_object_mut().expect("a struct").extend(given);
    serde_json::from_value(fields)
}
