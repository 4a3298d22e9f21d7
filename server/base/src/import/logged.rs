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
    #[prost(
        oneof = "Request",
        tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 1000, 1011, 1012, 1013, 1100, 1101, 1102, 1103, 1104, 1105, \
                1106, 1107, 1200, 1201, 1202, 1203, 1204, 1300, 1301, 1302, 9900"
    )]
    request: Option<Request>,
}

/// The types of request. Each tag must also be listed in [`Stored`].
#[derive(Clone, PartialEq, prost::Oneof)]
enum Request {
    #[prost(message, tag = "3")]
    Range(Ignored),
    #[prost(message, tag = "4")]
    Put(pb::PutRequest),
    #[prost(message, tag = "5")]
    DeleteRange(pb::DeleteRangeRequest),
    #[prost(message, tag = "6")]
    Txn(NestedTxn),
    #[prost(message, tag = "7")]
    Compaction(pb::CompactionRequest),
    #[prost(message, tag = "8")]
    LeaseGrant(pb::LeaseGrantRequest),
    #[prost(message, tag = "9")]
    LeaseRevoke(pb::LeaseRevokeRequest),
    #[prost(message, tag = "10")]
    Alarm(pb::AlarmRequest),
    #[prost(message, tag = "11")]
    LeaseCheckpoint(pb::LeaseCheckpointRequest),
    #[prost(message, tag = "1000")]
    AuthEnable(Ignored),
    #[prost(message, tag = "1011")]
    AuthDisable(Ignored),
    #[prost(message, tag = "1012")]
    Authenticate(Ignored),
    #[prost(message, tag = "1013")]
    AuthStatus(Ignored),
    #[prost(message, tag = "1100")]
    UserAdd(pb::AuthUserAddRequest),
    #[prost(message, tag = "1101")]
    UserDelete(pb::AuthUserDeleteRequest),
    #[prost(message, tag = "1102")]
    UserGet(Ignored),
    #[prost(message, tag = "1103")]
    UserChangePassword(pb::AuthUserChangePasswordRequest),
    #[prost(message, tag = "1104")]
    UserGrantRole(pb::AuthUserGrantRoleRequest),
    #[prost(message, tag = "1105")]
    UserRevokeRole(pb::AuthUserRevokeRoleRequest),
    #[prost(message, tag = "1106")]
    UserList(Ignored),
    #[prost(message, tag = "1107")]
    RoleList(Ignored),
    #[prost(message, tag = "1200")]
    RoleAdd(pb::AuthRoleAddRequest),
    #[prost(message, tag = "1201")]
    RoleDelete(pb::AuthRoleDeleteRequest),
    #[prost(message, tag = "1202")]
    RoleGet(Ignored),
    #[prost(message, tag = "1203")]
    RoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    #[prost(message, tag = "1204")]
    RoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
    #[prost(message, tag = "1300")]
    ClusterVersionSet(Ignored),
    #[prost(message, tag = "1301")]
    MemberAttributesSet(Ignored),
    #[prost(message, tag = "1302")]
    DowngradeInfoSet(Ignored),
    #[prost(message, tag = "9900")]
    DowngradeVersionTest(Ignored),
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
    let auth = LoggedRequest::Auth;
    let request = match stored.request.ok_or("a request of an unknown type")? {
        Request::Put(put) => LoggedRequest::Put(translate::put(put)),
        Request::DeleteRange(delete) => LoggedRequest::DeleteRange(translate::delete_range(delete)),
        Request::Txn(txn) if txn.is_too_deep => return Err("a transaction that is nested too deeply"),
        Request::Txn(txn) => match translate::txn(txn.request) {
            txn if is_known(&txn) => LoggedRequest::Txn(txn),
            _ => return Err("an operation of an unknown type"),
        },
        Request::Compaction(compaction) => LoggedRequest::Compact(compaction.revision),
        Request::LeaseGrant(pb::LeaseGrantRequest { id, ttl }) => {
            LoggedRequest::LeaseGrant(LeaseGrant { id, ttl_seconds: ttl })
        }
        Request::LeaseRevoke(revoke) => LoggedRequest::LeaseRevoke(revoke.id),
        Request::Alarm(alarm) => return Ok(Meaning::Alarm(alarm)),
        Request::LeaseCheckpoint(told) => {
            let left = |lease: pb::LeaseCheckpoint| LoggedRequest::LeaseLeft {
                id: lease.id,
                left_seconds: lease.remaining_ttl,
            };
            return Ok(Meaning::Requests(asker, told.checkpoints.into_iter().map(left).collect()));
        }
        Request::AuthEnable(_) => auth(AuthChange::Enable),
        Request::AuthDisable(_) => auth(AuthChange::Disable),
        Request::UserAdd(user) => {
            let needs_one = !user.options.is_some_and(|options| options.no_password);
            let password = if needs_one { Some(hash(&user.password, &user.hashed_password)?) } else { None };
            auth(AuthChange::AddUser { name: user.name, password })
        }
        Request::UserDelete(user) => auth(AuthChange::DeleteUser { name: user.name }),
        Request::UserChangePassword(user) => {
            let password = hash(&user.password, &user.hashed_password)?;
            auth(AuthChange::ChangePassword { name: user.name, password })
        }
        Request::UserGrantRole(grant) => auth(AuthChange::GrantRole { user: grant.user, role: grant.role }),
        Request::UserRevokeRole(revoke) => {
            auth(AuthChange::RevokeRole { user: revoke.name, role: revoke.role })
        }
        Request::RoleAdd(role) => auth(AuthChange::AddRole { name: role.name }),
        Request::RoleDelete(role) => auth(AuthChange::DeleteRole { name: role.role }),
        Request::RoleGrantPermission(grant) => {
            let permission =
                grant.perm.and_then(translate::permission_of).ok_or("a permission of an unknown type")?;
            auth(AuthChange::GrantPermission { role: grant.name, permission })
        }
        Request::RoleRevokePermission(pb::AuthRoleRevokePermissionRequest { role, key, range_end }) => {
            auth(AuthChange::RevokePermission { role, key, range_end })
        }
        Request::Range(_)
        | Request::Authenticate(_)
        | Request::AuthStatus(_)
        | Request::UserGet(_)
        | Request::UserList(_)
        | Request::RoleList(_)
        | Request::RoleGet(_)
        | Request::ClusterVersionSet(_)
        | Request::MemberAttributesSet(_)
        | Request::DowngradeInfoSet(_)
        | Request::DowngradeVersionTest(_) => return Ok(Meaning::Nothing),
    };
    Ok(Meaning::Requests(asker, vec![request]))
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
            let request = Some(Request::Txn(NestedTxn { request, is_too_deep: false }));
            let stored = Stored { header: None, request };
            assert_eq!(meaning(&stored.encode_to_vec()).err(), want, "{depth}");
        }
    }
}
