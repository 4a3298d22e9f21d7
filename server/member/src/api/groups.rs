//! The `keelsonpb.Groups` service: manages raft groups and the key ranges that they own. Not part of etcd's
//! API.

use raft::request::{At, GroupStatus, OwnedRange, RangeChange};

use super::Context;
use super::erased::Outcome;
use crate::protocol::pb::keelsonpb as pb;

pub(super) async fn range_list(context: &Context, _: pb::RangeListRequest) -> Outcome<pb::RangeListResponse> {
    let revision = context.store.linearizable_barrier().await?;
    Ok(ranges(context, At { revision, answer: context.store.all_ranges().await? }))
}

pub(super) async fn range_split(
    context: &Context,
    request: pb::RangeSplitRequest,
) -> Outcome<pb::RangeListResponse> {
    change(context, RangeChange::Split(request.key)).await
}

pub(super) async fn range_merge(
    context: &Context,
    request: pb::RangeMergeRequest,
) -> Outcome<pb::RangeListResponse> {
    change(context, RangeChange::Merge(request.key)).await
}

pub(super) async fn range_move(
    context: &Context,
    request: pb::RangeMoveRequest,
) -> Outcome<pb::RangeListResponse> {
    change(context, RangeChange::Move { key: request.key, to: request.group }).await
}

pub(super) async fn group_list(context: &Context, _: pb::GroupListRequest) -> Outcome<pb::GroupListResponse> {
    groups(context).await
}

pub(super) async fn group_lead(
    context: &Context,
    request: pb::GroupLeadRequest,
) -> Outcome<pb::GroupListResponse> {
    context.store.group_lead(request.group, request.member).await?;
    groups(context).await
}

pub(super) async fn group_add(context: &Context, _: pb::GroupAddRequest) -> Outcome<pb::GroupAddResponse> {
    let group = context.store.group_add().await?;
    let pb::GroupListResponse { header, groups } = groups(context).await?;
    Ok(pb::GroupAddResponse { header, group, groups })
}

pub(super) async fn group_retire(
    context: &Context,
    request: pb::GroupRetireRequest,
) -> Outcome<pb::GroupRetireResponse> {
    context.store.group_retire(request.group).await?;
    let pb::GroupListResponse { header, groups } = groups(context).await?;
    Ok(pb::GroupRetireResponse { header, groups })
}

/// Applies a change of range ownership, and returns all ranges.
async fn change(context: &Context, change: RangeChange) -> Outcome<pb::RangeListResponse> {
    let changed = context.store.range_change(change).await?;
    Ok(ranges(context, changed))
}

fn ranges(context: &Context, At { revision, answer }: At<Vec<OwnedRange>>) -> pb::RangeListResponse {
    let range = |OwnedRange { start, end, group, keys }: OwnedRange| {
        let range_end = end.unwrap_or_default();
        pb::OwnedRange { key: start, range_end, group, keys }
    };
    pb::RangeListResponse {
        header: context.header(revision),
        ranges: answer.into_iter().map(range).collect(),
    }
}

async fn groups(context: &Context) -> Outcome<pb::GroupListResponse> {
    let groups = context.store.all_groups().await?;
    let group = |status: GroupStatus| {
        let GroupStatus { group, leader, term, voters, ranges, keys, txns, waiting } = status;
        pb::GroupStatus { group, leader, term, ranges, keys, txns, waiting, voters }
    };
    let header = context.header(context.store.revision());
    Ok(pb::GroupListResponse { header, groups: groups.into_iter().map(group).collect() })
}
