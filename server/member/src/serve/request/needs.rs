//! Defines the privilege that each gRPC method requires of its caller. Permissions on keys are checked by the
//! store.

use crate::metrics::grpc::Method;

/// The privilege that a method requires of its caller while authentication is on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// The store authorizes each request.
    Store,
    /// Any authenticated user.
    Somebody,
    /// The role `root`.
    Root,
}

impl Need {
    /// The privilege that `method` requires. Methods that are not listed require root.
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
            // Changing an alarm also requires root, which its handler checks.
            Method::ClusterMemberList
            | Method::VersionsVersionList
            | Method::MaintenanceStatus
            | Method::MaintenanceAlarm => Need::Somebody,
            _ => Need::Root,
        }
    }
}
