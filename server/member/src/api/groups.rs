//! The `keelsonpb.Groups` service: manages raft groups and the key ranges that they own. Not part of etcd's
//! API.

use std::sync::Arc;

use raft::request::{At, GroupStatus, OwnedRange, RangeChange};
use tonic::{Request, Response, Status};

use super::{Context, reconciler};
use crate::metrics::grpc::Method;
use crate::protocol::error::status;
use crate::protocol::pb::keelsonpb as pb;

#[derive(Debug, Clone)]
pub(crate) struct GroupsApi(pub(super) Arc<Context>);

impl GroupsApi {
    /// Applies a change of range ownership, and returns all ranges.
    async fn change(&self, change: RangeChange) -> Result<pb::RangeListResponse, Status> {
        let changed = self.0.store.range_change(change).await.map_err(|error| status(&error))?;
        Ok(self.ranges(changed))
    }

    fn ranges(&self, At { revision, answer }: At<Vec<OwnedRange>>) -> pb::RangeListResponse {
        let range = |OwnedRange { start, end, group, keys }: OwnedRange| {
            let range_end = end.unwrap_or_default();
            pb::OwnedRange { key: start, range_end, group, keys }
        };
        pb::RangeListResponse {
            header: self.0.header(revision),
            ranges: answer.into_iter().map(range).collect(),
        }
    }

    async fn groups(&self) -> Result<pb::GroupListResponse, Status> {
        let groups = self.0.store.all_groups().await.map_err(|error| status(&error))?;
        let group = |status: GroupStatus| {
            let GroupStatus { group, leader, term, voters, ranges, keys, txns, waiting } = status;
            pb::GroupStatus { group, leader, term, ranges, keys, txns, waiting, voters }
        };
        let header = self.0.header(self.0.store.revision());
        Ok(pb::GroupListResponse { header, groups: groups.into_iter().map(group).collect() })
    }
}

/// The gRPC methods.
impl GroupsApi {
    pub(super) async fn range_list(
        &self,
        request: Request<pb::RangeListRequest>,
    ) -> Result<Response<pb::RangeListResponse>, Status> {
        let call = self.0.begin(Method::GroupsRangeList, request.metadata())?;
        let listed = async {
            let revision = self.0.store.linearizable_barrier().await?;
            Ok(At { revision, answer: self.0.store.all_ranges().await? })
        };
        let listed: raft::Result<_> = listed.await;
        call.answer(listed.map(|listed| self.ranges(listed)).map_err(|error| status(&error)))
    }

    pub(super) async fn range_stats(
        &self,
        request: Request<pb::RangeStatsRequest>,
    ) -> Result<Response<pb::RangeStatsResponse>, Status> {
        let call = self.0.begin(Method::GroupsRangeStats, request.metadata())?;
        call.answer(reconciler::stats(&self.0).await.map_err(|error| status(&error)))
    }

    pub(super) async fn range_plan(
        &self,
        request: Request<pb::RangePlanRequest>,
    ) -> Result<Response<pb::RangePlanResponse>, Status> {
        let call = self.0.begin(Method::GroupsRangePlan, request.metadata())?;
        call.answer(reconciler::plan(&self.0).await.map_err(|error| status(&error)))
    }

    pub(super) async fn range_policy_get(
        &self,
        request: Request<pb::RangePolicyGetRequest>,
    ) -> Result<Response<pb::RangePolicyGetResponse>, Status> {
        let call = self.0.begin(Method::GroupsRangePolicyGet, request.metadata())?;
        call.answer(reconciler::policy(&self.0).await.map_err(|error| status(&error)))
    }

    pub(super) async fn range_policy_set(
        &self,
        request: Request<pb::RangePolicySetRequest>,
    ) -> Result<Response<pb::RangePolicySetResponse>, Status> {
        let call = self.0.begin(Method::GroupsRangePolicySet, request.metadata())?;
        call.answer(reconciler::set_policy(&self.0, request.get_ref()).await.map_err(|error| status(&error)))
    }

    pub(super) async fn range_split(
        &self,
        request: Request<pb::RangeSplitRequest>,
    ) -> Result<Response<pb::RangeListResponse>, Status> {
        let call = self.0.begin(Method::GroupsRangeSplit, request.metadata())?;
        call.answer(self.change(RangeChange::Split(request.into_inner().key)).await)
    }

    pub(super) async fn range_merge(
        &self,
        request: Request<pb::RangeMergeRequest>,
    ) -> Result<Response<pb::RangeListResponse>, Status> {
        let call = self.0.begin(Method::GroupsRangeMerge, request.metadata())?;
        call.answer(self.change(RangeChange::Merge(request.into_inner().key)).await)
    }

    pub(super) async fn range_move(
        &self,
        request: Request<pb::RangeMoveRequest>,
    ) -> Result<Response<pb::RangeListResponse>, Status> {
        let call = self.0.begin(Method::GroupsRangeMove, request.metadata())?;
        let pb::RangeMoveRequest { key, group } = request.into_inner();
        call.answer(self.change(RangeChange::Move { key, to: group }).await)
    }

    pub(super) async fn group_list(
        &self,
        request: Request<pb::GroupListRequest>,
    ) -> Result<Response<pb::GroupListResponse>, Status> {
        let call = self.0.begin(Method::GroupsGroupList, request.metadata())?;
        call.answer(self.groups().await)
    }

    pub(super) async fn group_lead(
        &self,
        request: Request<pb::GroupLeadRequest>,
    ) -> Result<Response<pb::GroupListResponse>, Status> {
        let call = self.0.begin(Method::GroupsGroupLead, request.metadata())?;
        let pb::GroupLeadRequest { group, member } = request.into_inner();
        let changed = async {
            self.0.store.group_lead(group, member).await.map_err(|error| status(&error))?;
            self.groups().await
        };
        call.answer(changed.await)
    }

    pub(super) async fn group_add(
        &self,
        request: Request<pb::GroupAddRequest>,
    ) -> Result<Response<pb::GroupAddResponse>, Status> {
        let call = self.0.begin(Method::GroupsGroupAdd, request.metadata())?;
        let added = async {
            let group = self.0.store.group_add().await.map_err(|error| status(&error))?;
            let pb::GroupListResponse { header, groups } = self.groups().await?;
            Ok(pb::GroupAddResponse { header, group, groups })
        };
        call.answer(added.await)
    }

    pub(super) async fn group_retire(
        &self,
        request: Request<pb::GroupRetireRequest>,
    ) -> Result<Response<pb::GroupRetireResponse>, Status> {
        let call = self.0.begin(Method::GroupsGroupRetire, request.metadata())?;
        let retired = async {
            self.0.store.group_retire(request.get_ref().group).await.map_err(|error| status(&error))?;
            let pb::GroupListResponse { header, groups } = self.groups().await?;
            Ok(pb::GroupRetireResponse { header, groups })
        };
        call.answer(retired.await)
    }
}
