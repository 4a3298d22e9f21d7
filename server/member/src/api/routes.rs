//! Dispatches each gRPC method to its handler.
//!
//! The servers that tonic generates are not used here, to save build time. They instantiate tonic for every
//! method (see `erased`), and the lifetime bounds of `async_trait` keep rustc from caching its proofs that
//! the store is `Send`.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use raft::WatchQuota;
use raft::policy::Client;
use tonic::body::Body;
use tower::service_fn;

use super::activity::ActivityApi;
use super::auth::AuthApi;
use super::backup_reports::BackupReportsApi;
use super::backups::BackupsApi;
use super::cluster::ClusterApi;
use super::groups::GroupsApi;
use super::lease::LeaseApi;
use super::maintenance::MaintenanceApi;
use super::policies::PoliciesApi;
use super::recipes::{ElectionApi, LockApi};
use super::sets::SetsApi;
use super::space::SpaceApi;
use super::unary::{self, Answered, Received};
use super::versions::VersionsApi;
use super::{Services, erased, range, watch};
use crate::metrics::grpc::Method;
use crate::protocol::codec::{CountingCodec, grpc};
use crate::protocol::nested::NestedTxn;
use crate::protocol::pb::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest};

impl Services {
    /// Serves a call of `method`. `client` and `watches` belong to its connection.
    pub(crate) fn call<B: Received>(
        &self,
        method: Method,
        mut request: http::Request<B>,
        client: Client,
        watches: &WatchQuota,
    ) -> BoxFuture<'static, Answered> {
        let (context, largest) = (Arc::clone(&self.context), self.largest);
        // KV, the hot path, gets the client as an argument.
        if method.service() != "etcdserverpb.KV" {
            request.extensions_mut().insert(client);
        }
        macro_rules! kv {
            ($handler:expr) => {
                Box::pin($handler(context, request, largest, client))
            };
        }
        macro_rules! unary {
            ($api:ident::$handler:ident) => {
                erased::serve(context, request, largest, |context, request| {
                    Box::pin(async move {
                        erased::response($api(context).$handler(erased::decode(request)?).await)
                    })
                })
            };
        }
        macro_rules! stream {
            ($kind:ident, $api:ident::$handler:ident) => {{
                let request = request.map(Body::new);
                let service = service_fn(move |request| {
                    let api = $api(Arc::clone(&context));
                    async move { api.$handler(request).await }
                });
                Box::pin(
                    async move { Ok(grpc(CountingCodec::default(), largest).$kind(service, request).await) },
                )
            }};
        }
        match method {
            Method::KvRange => kv!(range::answer),
            Method::KvRangeStream => kv!(range::answer_stream),
            Method::KvPut => kv!(unary::answer::<PutRequest, B>),
            Method::KvDeleteRange => kv!(unary::answer::<DeleteRangeRequest, B>),
            Method::KvTxn => kv!(unary::answer::<NestedTxn, B>),
            Method::KvCompact => kv!(unary::answer::<CompactionRequest, B>),
            Method::WatchWatch => {
                let response = watch::answer(context, request, largest, watches.clone());
                Box::pin(async move { Ok(response.await) })
            }
            Method::LeaseGrant => unary!(LeaseApi::lease_grant),
            Method::LeaseRevoke => unary!(LeaseApi::lease_revoke),
            Method::LeaseKeepAlive => stream!(streaming, LeaseApi::lease_keep_alive),
            Method::LeaseTimeToLive => unary!(LeaseApi::lease_time_to_live),
            Method::LeaseLeases => unary!(LeaseApi::lease_leases),
            Method::ClusterMemberList => unary!(ClusterApi::member_list),
            Method::ClusterMemberAdd => unary!(ClusterApi::member_add),
            Method::ClusterMemberRemove => unary!(ClusterApi::member_remove),
            Method::ClusterMemberUpdate => unary!(ClusterApi::member_update),
            Method::ClusterMemberPromote => unary!(ClusterApi::member_promote),
            Method::MaintenanceAlarm => unary!(MaintenanceApi::alarm),
            Method::MaintenanceStatus => unary!(MaintenanceApi::status),
            Method::MaintenanceDefragment => unary!(MaintenanceApi::defragment),
            Method::MaintenanceHash => unary!(MaintenanceApi::hash),
            Method::MaintenanceHashKv => unary!(MaintenanceApi::hash_kv),
            Method::MaintenanceSnapshot => stream!(server_streaming, MaintenanceApi::snapshot),
            Method::MaintenanceMoveLeader => unary!(MaintenanceApi::move_leader),
            Method::MaintenanceDowngrade => unary!(MaintenanceApi::downgrade),
            Method::AuthEnable => unary!(AuthApi::auth_enable),
            Method::AuthDisable => unary!(AuthApi::auth_disable),
            Method::AuthStatus => unary!(AuthApi::auth_status),
            Method::AuthAuthenticate => unary!(AuthApi::authenticate),
            Method::AuthUserAdd => unary!(AuthApi::user_add),
            Method::AuthUserGet => unary!(AuthApi::user_get),
            Method::AuthUserList => unary!(AuthApi::user_list),
            Method::AuthUserDelete => unary!(AuthApi::user_delete),
            Method::AuthUserChangePassword => unary!(AuthApi::user_change_password),
            Method::AuthUserGrantRole => unary!(AuthApi::user_grant_role),
            Method::AuthUserRevokeRole => unary!(AuthApi::user_revoke_role),
            Method::AuthRoleAdd => unary!(AuthApi::role_add),
            Method::AuthRoleGet => unary!(AuthApi::role_get),
            Method::AuthRoleList => unary!(AuthApi::role_list),
            Method::AuthRoleDelete => unary!(AuthApi::role_delete),
            Method::AuthRoleGrantPermission => unary!(AuthApi::role_grant_permission),
            Method::AuthRoleRevokePermission => unary!(AuthApi::role_revoke_permission),
            Method::Lock => unary!(LockApi::lock),
            Method::Unlock => unary!(LockApi::unlock),
            Method::ElectionCampaign => unary!(ElectionApi::campaign),
            Method::ElectionProclaim => unary!(ElectionApi::proclaim),
            Method::ElectionLeader => unary!(ElectionApi::leader),
            Method::ElectionObserve => stream!(server_streaming, ElectionApi::observe),
            Method::ElectionResign => unary!(ElectionApi::resign),
            Method::GroupsRangeList => unary!(GroupsApi::range_list),
            Method::GroupsRangeSplit => unary!(GroupsApi::range_split),
            Method::GroupsRangeMerge => unary!(GroupsApi::range_merge),
            Method::GroupsRangeMove => unary!(GroupsApi::range_move),
            Method::GroupsGroupList => unary!(GroupsApi::group_list),
            Method::GroupsGroupLead => unary!(GroupsApi::group_lead),
            Method::GroupsGroupAdd => unary!(GroupsApi::group_add),
            Method::GroupsGroupRetire => unary!(GroupsApi::group_retire),
            Method::BackupsCheckpoint => stream!(streaming, BackupsApi::checkpoint),
            Method::VersionsVersionList => unary!(VersionsApi::version_list),
            Method::PoliciesPolicyGet => unary!(PoliciesApi::policy_get),
            Method::PoliciesPolicySet => unary!(PoliciesApi::policy_set),
            Method::GroupsRangeStats => unary!(GroupsApi::range_stats),
            Method::GroupsRangePlan => unary!(GroupsApi::range_plan),
            Method::GroupsRangePolicyGet => unary!(GroupsApi::range_policy_get),
            Method::GroupsRangePolicySet => unary!(GroupsApi::range_policy_set),
            Method::SetsSetList => unary!(SetsApi::set_list),
            Method::SetsSetAdd => unary!(SetsApi::set_add),
            Method::SetsSetDrain => unary!(SetsApi::set_drain),
            Method::SetsSetRemove => unary!(SetsApi::set_remove),
            Method::SetsSetMemberAdd => unary!(SetsApi::set_member_add),
            Method::SetsSetGroupAdd => unary!(SetsApi::set_group_add),
            Method::SetsMovePace => unary!(SetsApi::move_pace),
            Method::SetsMoveCancel => unary!(SetsApi::move_cancel),
            Method::SpaceUsage => unary!(SpaceApi::space_usage),
            Method::SpaceKeyHistory => unary!(SpaceApi::key_history),
            Method::BackupReportsBackupStored => unary!(BackupReportsApi::backup_stored),
            Method::ActivityTop => unary!(ActivityApi::top),
        }
    }
}
