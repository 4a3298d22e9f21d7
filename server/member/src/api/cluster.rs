//! The `etcdserverpb.Cluster` service: lists, adds, updates, promotes and removes members.

use std::sync::Arc;

use raft::Store;
use raft::request::{Member, MemberChange};
use sorted::DynSort as _;
use tonic::{Request, Response, Status};

use super::Context;
use crate::config::{Url, ids};
use crate::metrics::grpc::Method;
use crate::protocol::error::{Refusal, status};
use crate::protocol::pb::etcdserverpb::{
    Member as Shown, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse,
};
use crate::protocol::translate;

#[derive(Debug, Clone)]
pub(crate) struct ClusterApi(pub(super) Arc<Context>);

impl ClusterApi {
    async fn list(&self, request: MemberListRequest) -> Result<MemberListResponse, Status> {
        if request.linearizable {
            self.0.store.linearizable_barrier().await.map_err(|error| status(&error))?;
        }
        // Membership has no revision.
        let header = self.0.header(0);
        let members = self.0.store.members().into_iter().map(translate::member).collect();
        Ok(MemberListResponse { header, members })
    }

    /// Applies a membership change, and returns the new member list.
    async fn change(&self, change: MemberChange) -> Result<Vec<Shown>, Status> {
        let members = self.0.store.member_change(change).await.map_err(|error| status(&error))?;
        Ok(members.into_iter().map(translate::member).collect())
    }

    async fn add(&self, request: MemberAddRequest) -> Result<MemberAddResponse, Status> {
        let member = new_member(&self.0.store, &request.peer_ur_ls, request.is_learner)?;
        let members = self.change(MemberChange::Add(member.clone())).await?;
        Ok(MemberAddResponse { header: self.0.header(0), member: Some(translate::member(member)), members })
    }
}

/// The gRPC methods.
impl ClusterApi {
    pub(super) async fn member_list(
        &self,
        request: Request<MemberListRequest>,
    ) -> Result<Response<MemberListResponse>, Status> {
        let call = self.0.begin(Method::ClusterMemberList, request.metadata())?;
        call.answer(self.list(request.into_inner()).await)
    }

    pub(super) async fn member_add(
        &self,
        request: Request<MemberAddRequest>,
    ) -> Result<Response<MemberAddResponse>, Status> {
        let call = self.0.begin(Method::ClusterMemberAdd, request.metadata())?;
        call.answer(self.add(request.into_inner()).await)
    }

    pub(super) async fn member_remove(
        &self,
        request: Request<MemberRemoveRequest>,
    ) -> Result<Response<MemberRemoveResponse>, Status> {
        let call = self.0.begin(Method::ClusterMemberRemove, request.metadata())?;
        let members = self.change(MemberChange::Remove(request.get_ref().id)).await;
        call.answer(members.map(|members| MemberRemoveResponse { header: self.0.header(0), members }))
    }

    pub(super) async fn member_update(
        &self,
        request: Request<MemberUpdateRequest>,
    ) -> Result<Response<MemberUpdateResponse>, Status> {
        let call = self.0.begin(Method::ClusterMemberUpdate, request.metadata())?;
        // As in etcd, the URLs are not validated.
        let MemberUpdateRequest { id, peer_ur_ls: peer_urls } = request.into_inner();
        let members = self.change(MemberChange::Move { id, peer_urls }).await;
        call.answer(members.map(|members| MemberUpdateResponse { header: self.0.header(0), members }))
    }

    pub(super) async fn member_promote(
        &self,
        request: Request<MemberPromoteRequest>,
    ) -> Result<Response<MemberPromoteResponse>, Status> {
        let call = self.0.begin(Method::ClusterMemberPromote, request.metadata())?;
        let members = self.change(MemberChange::Promote(request.get_ref().id)).await;
        call.answer(members.map(|members| MemberPromoteResponse { header: self.0.header(0), members }))
    }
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
