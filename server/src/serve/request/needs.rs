//! Defines the privilege that each gRPC method requires of its caller. Permissions on keys are checked by the
//! store.

use crate::metrics::grpc::Method;

/// What a method needs of its caller while authentication is on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// The store decides, request by request.
    Store,
    /// A proved name, whoever it is.
    Somebody,
    /// The role `root`.
    Root,
}

impl Need {
    /// Of `method`. What is not named here is for root.
    pub(crate) fn of(method: Method) -> Need {
        match method {
            Method::KvRange
            | Method::KvRangeStream
            | Method::KvPut
            | Method::KvDeleteRange
            | Method::KvTxn
            | Method::WatchWatch
            | Method::LeaseGrant
            | Method::LeaseRevoke
            | Method::LeaseKeepAlive
            | Method::LeaseTimeToLive
            | Method::LeaseLeases
            | Method::AuthStatus
            | Method::AuthAuthenticate
            | Method::AuthUserGet
            | Method::AuthRoleGet
            | Method::Lock
            | Method::Unlock
            | Method::ElectionCampaign
            | Method::ElectionProclaim
            | Method::ElectionLeader
            | Method::ElectionObserve
            | Method::ElectionResign => Need::Store,
            // Whoever wants to change an alarm needs more; see there.
            Method::ClusterMemberList
            | Method::VersionsVersionList
            | Method::MaintenanceStatus
            | Method::MaintenanceAlarm => Need::Somebody,
            _ => Need::Root,
        }
    }
}
