//! Decodes the requests in etcd's WAL (`InternalRaftRequest`) for replay.
//!
//! An unknown request type is an error, since its effect cannot be reproduced. Reads, and requests that only
//! publish member attributes, do not affect the import.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use prost::Message;
use raft::auth::AuthChange;
use raft::request::{LeaseGrant, Txn, TxnOp};
use raft::{Asker, LoggedRequest};

use crate::protocol::nested::NestedTxn;
use crate::protocol::pb::etcdserverpb as pb;
use crate::protocol::translate;

/// etcd's `InternalRaftRequest`, which has one request field set.
#[derive(Clone, PartialEq, Message)]
struct Stored {
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(message, optional, tag = "3")]
    range: Option<Ignored>,
    #[prost(message, optional, tag = "4")]
    put: Option<pb::PutRequest>,
    #[prost(message, optional, tag = "5")]
    delete_range: Option<pb::DeleteRangeRequest>,
    #[prost(message, optional, tag = "6")]
    txn: Option<NestedTxn>,
    #[prost(message, optional, tag = "7")]
    compaction: Option<pb::CompactionRequest>,
    #[prost(message, optional, tag = "8")]
    lease_grant: Option<pb::LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<pb::LeaseRevokeRequest>,
    #[prost(message, optional, tag = "10")]
    alarm: Option<pb::AlarmRequest>,
    #[prost(message, optional, tag = "11")]
    lease_checkpoint: Option<pb::LeaseCheckpointRequest>,
    #[prost(message, optional, tag = "1000")]
    auth_enable: Option<Ignored>,
    #[prost(message, optional, tag = "1011")]
    auth_disable: Option<Ignored>,
    #[prost(message, optional, tag = "1012")]
    authenticate: Option<Ignored>,
    #[prost(message, optional, tag = "1013")]
    auth_status: Option<Ignored>,
    #[prost(message, optional, tag = "1100")]
    user_add: Option<pb::AuthUserAddRequest>,
    #[prost(message, optional, tag = "1101")]
    user_delete: Option<pb::AuthUserDeleteRequest>,
    #[prost(message, optional, tag = "1102")]
    user_get: Option<Ignored>,
    #[prost(message, optional, tag = "1103")]
    user_change_password: Option<pb::AuthUserChangePasswordRequest>,
    #[prost(message, optional, tag = "1104")]
    user_grant_role: Option<pb::AuthUserGrantRoleRequest>,
    #[prost(message, optional, tag = "1105")]
    user_revoke_role: Option<pb::AuthUserRevokeRoleRequest>,
    #[prost(message, optional, tag = "1106")]
    user_list: Option<Ignored>,
    #[prost(message, optional, tag = "1107")]
    role_list: Option<Ignored>,
    #[prost(message, optional, tag = "1200")]
    role_add: Option<pb::AuthRoleAddRequest>,
    #[prost(message, optional, tag = "1201")]
    role_delete: Option<pb::AuthRoleDeleteRequest>,
    #[prost(message, optional, tag = "1202")]
    role_get: Option<Ignored>,
    #[prost(message, optional, tag = "1203")]
    role_grant_permission: Option<pb::AuthRoleGrantPermissionRequest>,
    #[prost(message, optional, tag = "1204")]
    role_revoke_permission: Option<pb::AuthRoleRevokePermissionRequest>,
    #[prost(message, optional, tag = "1300")]
    cluster_version_set: Option<Ignored>,
    #[prost(message, optional, tag = "1301")]
    member_attributes_set: Option<Ignored>,
    #[prost(message, optional, tag = "1302")]
    downgrade_info_set: Option<Ignored>,
    #[prost(message, optional, tag = "9900")]
    downgrade_version_test: Option<Ignored>,
}

/// etcd's `RequestHeader`, which identifies the user.
#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(string, tag = "2")]
    username: String,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

/// A message whose content is ignored; only its presence matters.
#[derive(Clone, PartialEq, Message)]
struct Ignored {}

/// A request of etcd's v2 API, by which members published their attributes until 3.5.
#[derive(Clone, PartialEq, Message)]
struct SecondApi {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(string, tag = "3")]
    path: String,
}

/// The effect of a logged request on the imported state.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Meaning {
    /// Requests to replay, and their user.
    Requests(Asker, Vec<LoggedRequest>),
    /// An alarm is activated or deactivated.
    Alarm(pb::AlarmRequest),
    /// No effect.
    Nothing,
}

/// Decodes a logged request.
///
/// # Errors
/// The reason why its effect cannot be determined.
pub(super) fn meaning(data: &[u8]) -> Result<Meaning, &'static str> {
    let Ok(stored) = Stored::decode(data) else { return second_api(data) };
    let asker = stored.header.map_or_else(Asker::default, |header| Asker {
        name: header.username,
        revision: header.auth_revision,
    });
    let change = |change| Ok(Meaning::Requests(asker.clone(), vec![LoggedRequest::Auth(change)]));
    let request = |request| Ok(Meaning::Requests(asker.clone(), vec![request]));
    if let Some(put) = stored.put {
        return request(LoggedRequest::Put(translate::put(put)));
    }
    if let Some(delete) = stored.delete_range {
        return request(LoggedRequest::DeleteRange(translate::delete_range(delete)));
    }
    if let Some(txn) = stored.txn {
        if txn.is_too_deep {
            return Err("a transaction that is nested too deeply");
        }
        let txn = translate::txn(txn.request);
        return if is_known(&txn) {
            request(LoggedRequest::Txn(txn))
        } else {
            Err("an operation of an unknown type")
        };
    }
    if let Some(compaction) = stored.compaction {
        return request(LoggedRequest::Compact(compaction.revision));
    }
    if let Some(pb::LeaseGrantRequest { id, ttl }) = stored.lease_grant {
        return request(LoggedRequest::LeaseGrant(LeaseGrant { id, ttl_seconds: ttl }));
    }
    if let Some(revoke) = stored.lease_revoke {
        return request(LoggedRequest::LeaseRevoke(revoke.id));
    }
    if let Some(alarm) = stored.alarm {
        return Ok(Meaning::Alarm(alarm));
    }
    if let Some(told) = stored.lease_checkpoint {
        let left = |lease: pb::LeaseCheckpoint| LoggedRequest::LeaseLeft {
            id: lease.id,
            left_seconds: lease.remaining_ttl,
        };
        return Ok(Meaning::Requests(asker, told.checkpoints.into_iter().map(left).collect()));
    }
    if stored.auth_enable.is_some() {
        return change(AuthChange::Enable);
    }
    if stored.auth_disable.is_some() {
        return change(AuthChange::Disable);
    }
    if let Some(user) = stored.user_add {
        let needs_one = !user.options.is_some_and(|options| options.no_password);
        let password = if needs_one { Some(hash(&user.password, &user.hashed_password)?) } else { None };
        return change(AuthChange::AddUser { name: user.name, password });
    }
    if let Some(user) = stored.user_delete {
        return change(AuthChange::DeleteUser { name: user.name });
    }
    if let Some(user) = stored.user_change_password {
        let password = hash(&user.password, &user.hashed_password)?;
        return change(AuthChange::ChangePassword { name: user.name, password });
    }
    if let Some(grant) = stored.user_grant_role {
        return change(AuthChange::GrantRole { user: grant.user, role: grant.role });
    }
    if let Some(revoke) = stored.user_revoke_role {
        return change(AuthChange::RevokeRole { user: revoke.name, role: revoke.role });
    }
    if let Some(role) = stored.role_add {
        return change(AuthChange::AddRole { name: role.name });
    }
    if let Some(role) = stored.role_delete {
        return change(AuthChange::DeleteRole { name: role.role });
    }
    if let Some(grant) = stored.role_grant_permission {
        let permission =
            grant.perm.and_then(translate::permission_of).ok_or("a permission of an unknown type")?;
        return change(AuthChange::GrantPermission { role: grant.name, permission });
    }
    if let Some(pb::AuthRoleRevokePermissionRequest { role, key, range_end }) = stored.role_revoke_permission
    {
        return change(AuthChange::RevokePermission { role, key, range_end });
    }
    let changes_nothing = [
        stored.range,
        stored.authenticate,
        stored.auth_status,
        stored.user_get,
        stored.user_list,
        stored.role_list,
        stored.role_get,
        stored.cluster_version_set,
        stored.member_attributes_set,
        stored.downgrade_info_set,
        stored.downgrade_version_test,
    ];
    if changes_nothing.iter().any(Option::is_some) {
        Ok(Meaning::Nothing)
    } else {
        Err("a request of an unknown type")
    }
}

/// Decodes the password hash in a logged request. Fails if there is only a plaintext password: up to 3.4,
/// etcd hashed it when it applied the request.
fn hash(password: &str, hashed: &str) -> Result<Bytes, &'static str> {
    if !password.is_empty() && hashed.is_empty() {
        return Err("a password that is not hashed");
    }
    BASE64_STANDARD.decode(hashed).map(Bytes::from).map_err(|_| "a password with an invalid hash")
}

/// Whether all of a transaction's operations are of a known type.
fn is_known(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| match op {
        TxnOp::Txn(nested) => is_known(nested),
        TxnOp::Unknown => false,
        TxnOp::Range(_) | TxnOp::Put(_) | TxnOp::DeleteRange(_) => true,
    })
}

fn second_api(data: &[u8]) -> Result<Meaning, &'static str> {
    let request = SecondApi::decode(data).map_err(|_| "a malformed request")?;
    // Member attributes are under a path that clients cannot access.
    let is_of_members = request.path.starts_with("/0/") || request.method == "SYNC";
    if is_of_members { Ok(Meaning::Nothing) } else { Err("an etcd v2 API request") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::limits::TXN_DEPTH_MAX;

    #[test]
    fn a_logged_transaction_may_be_nested_up_to_the_limit() {
        for (depth, want) in
            [(TXN_DEPTH_MAX, None), (TXN_DEPTH_MAX + 1, Some("a transaction that is nested too deeply"))]
        {
            let request = (0..depth).fold(pb::TxnRequest::default(), |inner, _| pb::TxnRequest {
                failure: vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestTxn(inner)) }],
                ..pb::TxnRequest::default()
            });
            let stored = Stored { txn: Some(NestedTxn { request, is_too_deep: false }), ..Stored::default() };
            assert_eq!(meaning(&stored.encode_to_vec()).err(), want, "{depth}");
        }
    }
}
