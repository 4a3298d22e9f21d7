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

use super::erased::{self, UnaryCall};
use super::recipes::{election, lock};
use super::unary::{self, Answered, Received};
use super::{
    Services, activity, auth, backups, cluster, diagnose, groups, lease, maintenance, policies, range,
    reconciler, sets, space, versions, watch,
};
use crate::metrics::grpc::Method;
use crate::protocol::codec::{CountingCodec, grpc};
use crate::protocol::nested::NestedTxn;
use crate::protocol::pb::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest};

impl Services {
    /// Serves a call of `method`. `client` and `watches` belong to its connection.
    #[allow(clippy::unnecessary_mut_passed, reason = "only some handlers change the call")]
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
            ($handler:path) => {
                erased::serve(context, method, request, largest, |context, method, request| {
                    Box::pin(async move {
                        let (mut call, request) = UnaryCall::begin(context, method, request)?;
                        let outcome = $handler(&mut call, request).await;
                        call.end(outcome)
                    })
                })
            };
        }
        macro_rules! stream {
            ($kind:ident, $handler:path) => {{
                let request = request.map(Body::new);
                let service = service_fn(move |request| $handler(Arc::clone(&context), request));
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
            Method::LeaseGrant => unary!(lease::lease_grant),
            Method::LeaseRevoke => unary!(lease::lease_revoke),
            Method::LeaseKeepAlive => stream!(streaming, lease::lease_keep_alive),
            Method::LeaseTimeToLive => unary!(lease::lease_time_to_live),
            Method::LeaseLeases => unary!(lease::lease_leases),
            Method::ClusterMemberList => unary!(cluster::member_list),
            Method::ClusterMemberAdd => unary!(cluster::member_add),
            Method::ClusterMemberRemove => unary!(cluster::member_remove),
            Method::ClusterMemberUpdate => unary!(cluster::member_update),
            Method::ClusterMemberPromote => unary!(cluster::member_promote),
            Method::MaintenanceAlarm => unary!(maintenance::alarm),
            Method::MaintenanceStatus => unary!(maintenance::member_status),
            Method::MaintenanceDefragment => unary!(maintenance::defragment),
            Method::MaintenanceHash => unary!(maintenance::hash),
            Method::MaintenanceHashKv => unary!(maintenance::hash_kv),
            Method::MaintenanceSnapshot => stream!(server_streaming, maintenance::snapshot),
            Method::MaintenanceMoveLeader => unary!(maintenance::move_leader),
            Method::MaintenanceDowngrade => unary!(maintenance::downgrade),
            Method::AuthEnable => unary!(auth::auth_enable),
            Method::AuthDisable => unary!(auth::auth_disable),
            Method::AuthStatus => unary!(auth::auth_status),
            Method::AuthAuthenticate => unary!(auth::authenticate),
            Method::AuthUserAdd => unary!(auth::user_add),
            Method::AuthUserGet => unary!(auth::user_get),
            Method::AuthUserList => unary!(auth::user_list),
            Method::AuthUserDelete => unary!(auth::user_delete),
            Method::AuthUserChangePassword => unary!(auth::user_change_password),
            Method::AuthUserGrantRole => unary!(auth::user_grant_role),
            Method::AuthUserRevokeRole => unary!(auth::user_revoke_role),
            Method::AuthRoleAdd => unary!(auth::role_add),
            Method::AuthRoleGet => unary!(auth::role_get),
            Method::AuthRoleList => unary!(auth::role_list),
            Method::AuthRoleDelete => unary!(auth::role_delete),
            Method::AuthRoleGrantPermission => unary!(auth::role_grant_permission),
            Method::AuthRoleRevokePermission => unary!(auth::role_revoke_permission),
            Method::Lock => unary!(lock::lock),
            Method::Unlock => unary!(lock::unlock),
            Method::ElectionCampaign => unary!(election::campaign),
            Method::ElectionProclaim => unary!(election::proclaim),
            Method::ElectionLeader => unary!(election::leader),
            Method::ElectionObserve => stream!(server_streaming, election::observe),
            Method::ElectionResign => unary!(election::resign),
            Method::GroupsRangeList => unary!(groups::range_list),
            Method::GroupsRangeSplit => unary!(groups::range_split),
            Method::GroupsRangeMerge => unary!(groups::range_merge),
            Method::GroupsRangeMove => unary!(groups::range_move),
            Method::GroupsGroupList => unary!(groups::group_list),
            Method::GroupsGroupLead => unary!(groups::group_lead),
            Method::GroupsGroupAdd => unary!(groups::group_add),
            Method::GroupsGroupRetire => unary!(groups::group_retire),
            Method::BackupsCheckpoint => stream!(streaming, backups::checkpoint),
            Method::VersionsVersionList => unary!(versions::version_list),
            Method::PoliciesPolicyGet => unary!(policies::policy_get),
            Method::PoliciesPolicySet => unary!(policies::policy_set),
            Method::GroupsRangeStats => unary!(reconciler::stats),
            Method::GroupsRangePlan => unary!(reconciler::plan),
            Method::GroupsRangePolicyGet => unary!(reconciler::policy),
            Method::GroupsRangePolicySet => unary!(reconciler::set_policy),
            Method::SetsSetList => unary!(sets::set_list),
            Method::SetsSetAdd => unary!(sets::set_add),
            Method::SetsSetDrain => unary!(sets::set_drain),
            Method::SetsSetRemove => unary!(sets::set_remove),
            Method::SetsSetMemberAdd => unary!(sets::set_member_add),
            Method::SetsSetGroupAdd => unary!(sets::set_group_add),
            Method::SetsMovePace => unary!(sets::move_pace),
            Method::SetsMoveCancel => unary!(sets::move_cancel),
            Method::SpaceUsage => unary!(space::space_usage),
            Method::SpaceKeyHistory => unary!(space::key_history),
            Method::BackupReportsBackupStored => unary!(backups::backup_stored),
            Method::BackupLogLogEnd => unary!(backups::log_end),
            Method::BackupLogLogPage => unary!(backups::log_page),
            Method::ActivityTop => unary!(activity::top),
            Method::ActivityDiagnose => unary!(diagnose::diagnose),
        }
    }
}
