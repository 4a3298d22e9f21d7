//! Implements the `keelsonpb.Sets` gRPC service, which manages replica sets and the moves of ranges between
//! them. Not part of etcd's API.

use raft::request::{At, Member};
use raft::sets::{MoveStatus, SetStatus, SetsStatus};

use super::Context;
use super::cluster::new_member;
use super::erased::{Outcome, UnaryCall};
use crate::protocol::STANDBY_KEY;
use crate::protocol::pb::keelsonpb as pb;
use crate::protocol::translate;

pub(super) async fn set_list(context: &Context, request: pb::SetListRequest) -> Outcome<pb::SetListResponse> {
    let store = &context.store;
    store.linearizable_barrier().await?;
    Ok(response(
        context,
        if request.with_figures { store.sets().await? } else { store.sets_without_figures() },
    ))
}

pub(super) async fn set_add(context: &Context, request: pb::SetAddRequest) -> Outcome<pb::SetAddResponse> {
    let store = &context.store;
    store.linearizable_barrier().await?;
    let known = store.members();
    let mut members = Vec::new();
    for member in &request.members {
        let mut member = new_member(store, &member.peer_urls, false)?;
        // An ID depends on the time, and the store recognizes a repeated request by its IDs.
        let is_same = |known: &&Member| known.name.is_empty() && known.peer_urls == member.peer_urls;
        member.id = known.iter().find(is_same).map_or(member.id, |known| known.id);
        members.push(member);
    }
    let ids = members.iter().map(|member| member.id).collect();
    let set = store.add_set(members).await?;
    Ok(added(context, set, ids, store.members()))
}

pub(super) async fn set_drain(
    context: &Context,
    request: pb::SetDrainRequest,
) -> Outcome<pb::SetListResponse> {
    context.store.drain_set(request.set, !request.stop).await?;
    Ok(after_change(context))
}

pub(super) async fn set_remove(
    context: &Context,
    request: pb::SetRemoveRequest,
) -> Outcome<pb::SetListResponse> {
    context.store.remove_set(request.set).await?;
    Ok(after_change(context))
}

pub(super) async fn set_member_add(
    call: &UnaryCall,
    request: pb::SetMemberAddRequest,
) -> Outcome<pb::SetAddResponse> {
    let is_standby = call.metadata.get(STANDBY_KEY).is_some_and(|value| value.as_bytes() == b"true");
    let member = new_member(&call.store, &request.member.unwrap_or_default().peer_urls, request.is_learner)?;
    let member = if is_standby { member.into_standby() } else { member };
    let ids = vec![member.id];
    let members = call.store.member_add_to_set(member, request.set).await?;
    Ok(added(call, request.set, ids, members))
}

pub(super) async fn set_group_add(
    context: &Context,
    request: pb::SetGroupAddRequest,
) -> Outcome<pb::SetGroupAddResponse> {
    let group = context.store.group_add_to_set(request.set).await?;
    Ok(pb::SetGroupAddResponse { header: context.header(context.store.revision()), group })
}

pub(super) async fn move_pace(
    context: &Context,
    request: pb::MovePaceRequest,
) -> Outcome<pb::SetListResponse> {
    context.store.pace_moves(request.paused, request.bytes_per_second).await?;
    Ok(after_change(context))
}

pub(super) async fn move_cancel(context: &Context, _: pb::MoveCancelRequest) -> Outcome<pb::SetListResponse> {
    context.store.cancel_moves().await?;
    Ok(after_change(context))
}

fn added(context: &Context, set: u32, added: Vec<u64>, members: Vec<Member>) -> pb::SetAddResponse {
    let members = members.into_iter().map(translate::member).collect();
    pb::SetAddResponse { header: context.header(context.store.revision()), set, added, members }
}

/// The response to a change of replica sets: their current list.
fn after_change(context: &Context) -> pb::SetListResponse {
    response(context, context.store.sets_without_figures())
}

fn response(context: &Context, At { revision, answer }: At<SetsStatus>) -> pb::SetListResponse {
    let members = context.store.members();
    pb::SetListResponse {
        header: context.header(revision),
        sets: answer.sets.into_iter().map(|set| replica_set(set, &members)).collect(),
        moves: answer.moves.into_iter().map(range_move).collect(),
        moves_paused: answer.pace.paused,
        move_bytes_per_second: answer.pace.bytes_per_second,
        moves_wait_for_compaction: answer.waits_for_compaction,
    }
}

fn replica_set(set: SetStatus, members: &[Member]) -> pb::ReplicaSet {
    let SetStatus { keys, live_bytes, writes_per_second, db_bytes, quota_bytes, lacks_leader, .. } = set;
    let figures = pb::SetFigures { keys, live_bytes, writes_per_second, db_bytes, quota_bytes, lacks_leader };
    let members =
        members.iter().filter(|member| set.members.contains(&member.id) || set.standbys.contains(&member.id));
    pb::ReplicaSet {
        id: set.id,
        members: members.cloned().map(translate::member).collect(),
        groups: set.groups,
        draining: set.is_draining,
        ranges: set.ranges,
        history_until: set.history_until,
        figures: set.responded.then_some(figures),
    }
}

fn range_move(status: MoveStatus) -> pb::RangeMove {
    let MoveStatus { start, end, next, from_set, to_set, to_group, moved_keys, moved_bytes, .. } = status;
    let range_end = end.unwrap_or_default();
    pb::RangeMove {
        key: start,
        range_end,
        next_key: next,
        from_set,
        to_set,
        to_group,
        moved_keys,
        moved_bytes,
    }
}
