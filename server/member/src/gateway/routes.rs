//! Maps the gateway's URL paths to gRPC methods. As in etcd, some methods have two paths.

use std::collections::HashMap;
use std::sync::LazyLock;

use prost_reflect::MethodDescriptor;

use super::json;
use crate::metrics::grpc::Method;

/// A gRPC method that the JSON gateway serves.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) method: Method,
    /// The method's protobuf descriptor.
    pub(super) call: MethodDescriptor,
}

/// The JSON gateway's paths below `/v3/`, each with its gRPC method.
const PATHS: [(&str, Method); 51] = [
    ("kv/range", Method::KvRange),
    ("kv/put", Method::KvPut),
    ("kv/deleterange", Method::KvDeleteRange),
    ("kv/txn", Method::KvTxn),
    ("kv/compaction", Method::KvCompact),
    ("watch", Method::WatchWatch),
    ("lease/grant", Method::LeaseGrant),
    ("lease/revoke", Method::LeaseRevoke),
    ("kv/lease/revoke", Method::LeaseRevoke),
    ("lease/keepalive", Method::LeaseKeepAlive),
    ("lease/timetolive", Method::LeaseTimeToLive),
    ("kv/lease/timetolive", Method::LeaseTimeToLive),
    ("lease/leases", Method::LeaseLeases),
    ("kv/lease/leases", Method::LeaseLeases),
    ("cluster/member/add", Method::ClusterMemberAdd),
    ("cluster/member/remove", Method::ClusterMemberRemove),
    ("cluster/member/update", Method::ClusterMemberUpdate),
    ("cluster/member/list", Method::ClusterMemberList),
    ("cluster/member/promote", Method::ClusterMemberPromote),
    ("maintenance/alarm", Method::MaintenanceAlarm),
    ("maintenance/status", Method::MaintenanceStatus),
    ("maintenance/defragment", Method::MaintenanceDefragment),
    ("maintenance/hash", Method::MaintenanceHash),
    ("maintenance/hashkv", Method::MaintenanceHashKv),
    ("maintenance/snapshot", Method::MaintenanceSnapshot),
    ("maintenance/transfer-leadership", Method::MaintenanceMoveLeader),
    ("maintenance/downgrade", Method::MaintenanceDowngrade),
    ("auth/enable", Method::AuthEnable),
    ("auth/disable", Method::AuthDisable),
    ("auth/status", Method::AuthStatus),
    ("auth/authenticate", Method::AuthAuthenticate),
    ("auth/user/add", Method::AuthUserAdd),
    ("auth/user/get", Method::AuthUserGet),
    ("auth/user/list", Method::AuthUserList),
    ("auth/user/delete", Method::AuthUserDelete),
    ("auth/user/changepw", Method::AuthUserChangePassword),
    ("auth/user/grant", Method::AuthUserGrantRole),
    ("auth/user/revoke", Method::AuthUserRevokeRole),
    ("auth/role/add", Method::AuthRoleAdd),
    ("auth/role/get", Method::AuthRoleGet),
    ("auth/role/list", Method::AuthRoleList),
    ("auth/role/delete", Method::AuthRoleDelete),
    ("auth/role/grant", Method::AuthRoleGrantPermission),
    ("auth/role/revoke", Method::AuthRoleRevokePermission),
    ("lock/lock", Method::Lock),
    ("lock/unlock", Method::Unlock),
    ("election/campaign", Method::ElectionCampaign),
    ("election/proclaim", Method::ElectionProclaim),
    ("election/leader", Method::ElectionLeader),
    ("election/observe", Method::ElectionObserve),
    ("election/resign", Method::ElectionResign),
];

/// The routes by path. Their descriptors are looked up once, at the first request.
static ROUTES: LazyLock<HashMap<&str, Route>> = LazyLock::new(|| {
    let route = |(path, method): (&'static str, Method)| (path, Route { method, call: json::method(method) });
    PATHS.map(route).into()
});

/// The method at the path of a URI.
pub(super) fn find(path: &str) -> Option<&'static Route> {
    let path = path.strip_prefix("/v3beta/").or_else(|| path.strip_prefix("/v3/"))?;
    ROUTES.get(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_has_a_method() {
        assert_eq!(ROUTES.len(), PATHS.len(), "no path stands for two");
        for (path, method) in PATHS {
            assert_eq!(find(&format!("/v3/{path}")).expect("known").method, method);
            assert_eq!(
                find(&format!("/v3beta/{path}")).expect("known").method,
                method,
                "as it was called once"
            );
        }
        for path in ["/v3/", "/v3/kv", "/v3/kv/range/", "/v3", "/v2/kv/range", "/v3/kv/RangeStream"] {
            assert!(find(path).is_none(), "{path}");
        }
    }
}
