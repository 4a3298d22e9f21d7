//! Implements the `keelsonpb.Sets` gRPC service, which manages replica sets and the moves of ranges between
//! them. Not part of etcd's API.

use std::sync::Arc;

use raft::request::{At, Member};
use raft::sets::{MoveStatus, SetStatus, SetsStatus};
use tonic::{Request, Response, Status};

use super::Context;
use super::cluster::new_member;
use crate::metrics::grpc::Method;
use crate::protocol::STANDBY_KEY;
use crate::protocol::error::status;
use crate::protocol::pb::keelsonpb as pb;
use crate::protocol::translate;

#[derive(Debug, Clone)]
pub(crate) struct SetsApi(pub(super) Arc<Context>);

/// The gRPC methods.
impl SetsApi {
    pub(super) async fn set_list(
        &self,
        request: Request<pb::SetListRequest>,
    ) -> Result<Response<pb::SetListResponse>, Status> {
        let call = self.0.begin(Method::SetsSetList, request.metadata())?;
        call.answer(self.list(request.get_ref().with_figures).await.map_err(|error| status(&error)))
    }

    pub(super) async fn set_add(
        &self,
        request: Request<pb::SetAddRequest>,
    ) -> Result<Response<pb::SetAddResponse>, Status> {
        let call = self.0.begin(Method::SetsSetAdd, request.metadata())?;
        call.answer(self.add(request.into_inner()).await)
    }

    pub(super) async fn set_drain(
        &self,
        request: Request<pb::SetDrainRequest>,
    ) -> Result<Response<pb::SetListResponse>, Status> {
        let call = self.0.begin(Method::SetsSetDrain, request.metadata())?;
        let pb::SetDrainRequest { set, stop } = request.into_inner();
        call.answer(self.after(self.0.store.drain_set(set, !stop).await))
    }

    pub(super) async fn set_remove(
        &self,
        request: Request<pb::SetRemoveRequest>,
    ) -> Result<Response<pb::SetListResponse>, Status> {
        let call = self.0.begin(Method::SetsSetRemove, request.metadata())?;
        call.answer(self.after(self.0.store.remove_set(request.get_ref().set).await))
    }

    pub(super) async fn set_member_add(
        &self,
        request: Request<pb::SetMemberAddRequest>,
    ) -> Result<Response<pb::SetAddResponse>, Status> {
        let call = self.0.begin(Method::SetsSetMemberAdd, request.metadata())?;
        let is_standby = request.metadata().get(STANDBY_KEY).is_some_and(|value| value.as_bytes() == b"true");
        call.answer(self.add_member(request.into_inner(), is_standby).await)
    }

    pub(super) async fn set_group_add(
        &self,
        request: Request<pb::SetGroupAddRequest>,
    ) -> Result<Response<pb::SetGroupAddResponse>, Status> {
        let call = self.0.begin(Method::SetsSetGroupAdd, request.metadata())?;
        let added = self.0.store.group_add_to_set(request.get_ref().set).await;
        let header = self.0.header(self.0.store.revision());
        call.answer(
            added.map(|group| pb::SetGroupAddResponse { header, group }).map_err(|error| status(&error)),
        )
    }

    pub(super) async fn move_pace(
        &self,
        request: Request<pb::MovePaceRequest>,
    ) -> Result<Response<pb::SetListResponse>, Status> {
        let call = self.0.begin(Method::SetsMovePace, request.metadata())?;
        let pb::MovePaceRequest { paused, bytes_per_second } = request.into_inner();
        call.answer(self.after(self.0.store.pace_moves(paused, bytes_per_second).await))
    }

    pub(super) async fn move_cancel(
        &self,
        request: Request<pb::MoveCancelRequest>,
    ) -> Result<Response<pb::SetListResponse>, Status> {
        let call = self.0.begin(Method::SetsMoveCancel, request.metadata())?;
        call.answer(self.after(self.0.store.cancel_moves().await))
    }
}

impl SetsApi {
    async fn list(&self, with_figures: bool) -> raft::Result<pb::SetListResponse> {
        let store = &self.0.store;
        store.linearizable_barrier().await?;
        Ok(self.response(if with_figures { store.sets().await? } else { store.sets_without_figures() }))
    }

    async fn add(&self, request: pb::SetAddRequest) -> Result<pb::SetAddResponse, Status> {
        let store = &self.0.store;
        store.linearizable_barrier().await.map_err(|error| status(&error))?;
        let known = store.members();
        let mut members = Vec::new();
        for member in &request.members {
            let mut member = new_member(store, &member.peer_urls, false)?;
            // An ID depends on the time, and the store recognizes a repeated request by its IDs.
            let is_same = |known: &&Member| known.name.is_empty() && known.peer_urls == member.peer_urls;
            member.id = known.iter().find(is_same).map_or(member.id, |known| known.id);
            members.push(member);
        }
        let added = members.iter().map(|member| member.id).collect();
        let set = store.add_set(members).await.map_err(|error| status(&error))?;
        Ok(self.added(set, added, store.members()))
    }

    async fn add_member(
        &self,
        request: pb::SetMemberAddRequest,
        is_standby: bool,
    ) -> Result<pb::SetAddResponse, Status> {
        let store = &self.0.store;
        let member = new_member(store, &request.member.unwrap_or_default().peer_urls, request.is_learner)?;
        let member = if is_standby { member.into_standby() } else { member };
        let added = vec![member.id];
        let members = store.member_add_to_set(member, request.set).await.map_err(|error| status(&error))?;
        Ok(self.added(request.set, added, members))
    }

    fn added(&self, set: u32, added: Vec<u64>, members: Vec<Member>) -> pb::SetAddResponse {
        let members = members.into_iter().map(translate::member).collect();
        pb::SetAddResponse { header: self.0.header(self.0.store.revision()), set, added, members }
    }

    /// Converts the outcome of a replica set change to its response: the current list of sets.
    fn after(&self, outcome: raft::Result<()>) -> Result<pb::SetListResponse, Status> {
        outcome.map(|()| self.response(self.0.store.sets_without_figures())).map_err(|error| status(&error))
    }

    fn response(&self, At { revision, answer }: At<SetsStatus>) -> pb::SetListResponse {
        let members = self.0.store.members();
        pb::SetListResponse {
            header: self.0.header(revision),
            sets: answer.sets.into_iter().map(|set| replica_set(set, &members)).collect(),
            moves: answer.moves.into_iter().map(range_move).collect(),
            moves_paused: answer.pace.paused,
            move_bytes_per_second: answer.pace.bytes_per_second,
            moves_wait_for_compaction: answer.waits_for_compaction,
        }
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
