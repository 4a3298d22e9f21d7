//! The `etcdserverpb.Cluster` service: lists, adds, updates, promotes and removes members.

use raft::Store;
use raft::request::{Member, MemberChange};
use sorted::DynSort as _;
use tonic::Status;

use super::Context;
use super::erased::Outcome;
use crate::config::{Url, ids};
use crate::protocol::error::Refusal;
use crate::protocol::pb::etcdserverpb::{
    Member as Shown, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse,
};
use crate::protocol::translate;

pub(super) async fn member_list(
    context: &Context,
    request: MemberListRequest,
) -> Outcome<MemberListResponse> {
    if request.linearizable {
        context.store.linearizable_barrier().await?;
    }
    // Membership has no revision.
    let header = context.header(0);
    let members = context.store.members().into_iter().map(translate::member).collect();
    Ok(MemberListResponse { header, members })
}

pub(super) async fn member_add(context: &Context, request: MemberAddRequest) -> Outcome<MemberAddResponse> {
    let member = new_member(&context.store, &request.peer_ur_ls, request.is_learner)?;
    let members = change(context, MemberChange::Add(member.clone())).await?;
    Ok(MemberAddResponse { header: context.header(0), member: Some(translate::member(member)), members })
}

pub(super) async fn member_remove(
    context: &Context,
    request: MemberRemoveRequest,
) -> Outcome<MemberRemoveResponse> {
    let members = change(context, MemberChange::Remove(request.id)).await?;
    Ok(MemberRemoveResponse { header: context.header(0), members })
}

pub(super) async fn member_update(
    context: &Context,
    request: MemberUpdateRequest,
) -> Outcome<MemberUpdateResponse> {
    // As in etcd, the URLs are not validated.
    let MemberUpdateRequest { id, peer_ur_ls: peer_urls } = request;
    let members = change(context, MemberChange::Move { id, peer_urls }).await?;
    Ok(MemberUpdateResponse { header: context.header(0), members })
}

pub(super) async fn member_promote(
    context: &Context,
    request: MemberPromoteRequest,
) -> Outcome<MemberPromoteResponse> {
    let members = change(context, MemberChange::Promote(request.id)).await?;
    Ok(MemberPromoteResponse { header: context.header(0), members })
}

/// Applies a membership change, and returns the new member list.
async fn change(context: &Context, change: MemberChange) -> Outcome<Vec<Shown>> {
    let members = context.store.member_change(change).await?;
    Ok(members.into_iter().map(translate::member).collect())
}

/// Builds the record of a member to add, with the ID that etcd would give it.
pub(super) fn new_member(store: &Store, urls: &[String], is_learner: bool) -> Result<Member, Status> {
    let urls = urls.iter().map(|url| url.parse::<Url>());
    let mut urls = urls.collect::<Result<Vec<_>, _>>().map_err(|_| Refusal::MemberUrls)?;
    if urls.is_empty() {
        return Err(Refusal::MemberUrls.into());
    }
    urls.dyn_sort();
    let peer_urls: Vec<String> = urls.iter().map(|url| url.as_str().to_owned()).collect();
    let now = i64::try_from(store.wall_time_ms() / 1000).unwrap_or(i64::MAX);
    Ok(Member { id: ids::added_member_id(&peer_urls, now), peer_urls, is_learner, ..Member::default() })
}
