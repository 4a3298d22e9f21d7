//! Implements the `etcdserverpb.Auth` gRPC service: enabling authentication, logging in, and managing users
//! and roles.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use raft::Error;
use raft::auth::{Access, AuthChange, Permission};
use raft::request::At;

use super::erased::{Outcome, UnaryCall};
use crate::protocol::error::Refusal;
use crate::protocol::limits::check_name;
use crate::protocol::pb::authpb::{self, permission::Type};
use crate::protocol::pb::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse, AuthRoleAddRequest,
    AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse, AuthRoleGetRequest,
    AuthRoleGetResponse, AuthRoleGrantPermissionRequest, AuthRoleGrantPermissionResponse,
    AuthRoleListRequest, AuthRoleListResponse, AuthRoleRevokePermissionRequest,
    AuthRoleRevokePermissionResponse, AuthStatusRequest, AuthStatusResponse, AuthUserAddRequest,
    AuthUserAddResponse, AuthUserChangePasswordRequest, AuthUserChangePasswordResponse,
    AuthUserDeleteRequest, AuthUserDeleteResponse, AuthUserGetRequest, AuthUserGetResponse,
    AuthUserGrantRoleRequest, AuthUserGrantRoleResponse, AuthUserListRequest, AuthUserListResponse,
    AuthUserRevokeRoleRequest, AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse,
    ResponseHeader,
};
use crate::protocol::translate::permission_of;

pub(super) async fn auth_enable(call: &UnaryCall, _: AuthEnableRequest) -> Outcome<AuthEnableResponse> {
    let header = apply(call, AuthChange::Enable).await?;
    tracing::info!("enabled authentication");
    Ok(AuthEnableResponse { header })
}

pub(super) async fn auth_disable(call: &UnaryCall, _: AuthDisableRequest) -> Outcome<AuthDisableResponse> {
    let header = apply(call, AuthChange::Disable).await?;
    tracing::info!("disabled authentication");
    Ok(AuthDisableResponse { header })
}

pub(super) async fn auth_status(call: &UnaryCall, _: AuthStatusRequest) -> Outcome<AuthStatusResponse> {
    let At { revision, answer } = call.caller.auth_status().await?;
    Ok(AuthStatusResponse {
        header: call.header(revision),
        enabled: answer.enabled,
        auth_revision: answer.revision,
    })
}

pub(super) async fn authenticate(
    call: &UnaryCall,
    request: AuthenticateRequest,
) -> Outcome<AuthenticateResponse> {
    let At { revision, answer } = call.logins.log_in(&call.store, request.name, request.password).await?;
    Ok(AuthenticateResponse { header: call.header(revision), token: answer })
}

pub(super) async fn user_add(call: &UnaryCall, request: AuthUserAddRequest) -> Outcome<AuthUserAddResponse> {
    check_name("user", &request.name)?;
    let password = if request.options.is_some_and(|options| options.no_password) {
        None
    } else {
        Some(call.logins.passwords().hash(request.password).await?)
    };
    let change = AuthChange::AddUser { name: request.name, password };
    Ok(AuthUserAddResponse { header: apply(call, change).await? })
}

pub(super) async fn user_get(call: &UnaryCall, request: AuthUserGetRequest) -> Outcome<AuthUserGetResponse> {
    let At { revision, answer } = call.caller.user_roles(&request.name).await?;
    Ok(AuthUserGetResponse { header: call.header(revision), roles: answer })
}

pub(super) async fn user_list(call: &UnaryCall, _: AuthUserListRequest) -> Outcome<AuthUserListResponse> {
    let At { revision, answer } = call.caller.user_names().await?;
    Ok(AuthUserListResponse { header: call.header(revision), users: answer })
}

pub(super) async fn user_delete(
    call: &UnaryCall,
    request: AuthUserDeleteRequest,
) -> Outcome<AuthUserDeleteResponse> {
    let change = AuthChange::DeleteUser { name: request.name };
    Ok(AuthUserDeleteResponse { header: apply(call, change).await? })
}

/// If the request has no plaintext password, its `hashed_password` is used.
pub(super) async fn user_change_password(
    call: &UnaryCall,
    request: AuthUserChangePasswordRequest,
) -> Outcome<AuthUserChangePasswordResponse> {
    let password = if request.password.is_empty() {
        BASE64_STANDARD.decode(&request.hashed_password).map_err(|_| Error::NoPasswordUser)?.into()
    } else {
        call.logins.passwords().hash(request.password).await?
    };
    let change = AuthChange::ChangePassword { name: request.name, password };
    Ok(AuthUserChangePasswordResponse { header: apply(call, change).await? })
}

pub(super) async fn user_grant_role(
    call: &UnaryCall,
    request: AuthUserGrantRoleRequest,
) -> Outcome<AuthUserGrantRoleResponse> {
    let change = AuthChange::GrantRole { user: request.user, role: request.role };
    Ok(AuthUserGrantRoleResponse { header: apply(call, change).await? })
}

pub(super) async fn user_revoke_role(
    call: &UnaryCall,
    request: AuthUserRevokeRoleRequest,
) -> Outcome<AuthUserRevokeRoleResponse> {
    let change = AuthChange::RevokeRole { user: request.name, role: request.role };
    Ok(AuthUserRevokeRoleResponse { header: apply(call, change).await? })
}

pub(super) async fn role_add(call: &UnaryCall, request: AuthRoleAddRequest) -> Outcome<AuthRoleAddResponse> {
    check_name("role", &request.name)?;
    let change = AuthChange::AddRole { name: request.name };
    Ok(AuthRoleAddResponse { header: apply(call, change).await? })
}

pub(super) async fn role_get(call: &UnaryCall, request: AuthRoleGetRequest) -> Outcome<AuthRoleGetResponse> {
    let At { revision, answer } = call.caller.role_permissions(&request.role).await?;
    Ok(AuthRoleGetResponse {
        header: call.header(revision),
        perm: answer.into_iter().map(permission).collect(),
    })
}

pub(super) async fn role_list(call: &UnaryCall, _: AuthRoleListRequest) -> Outcome<AuthRoleListResponse> {
    let At { revision, answer } = call.caller.role_names().await?;
    Ok(AuthRoleListResponse { header: call.header(revision), roles: answer })
}

pub(super) async fn role_delete(
    call: &UnaryCall,
    request: AuthRoleDeleteRequest,
) -> Outcome<AuthRoleDeleteResponse> {
    let change = AuthChange::DeleteRole { name: request.role };
    Ok(AuthRoleDeleteResponse { header: apply(call, change).await? })
}

pub(super) async fn role_grant_permission(
    call: &UnaryCall,
    request: AuthRoleGrantPermissionRequest,
) -> Outcome<AuthRoleGrantPermissionResponse> {
    let permission = permission_of(request.perm.ok_or(Refusal::PermissionNotGiven)?);
    let permission = permission.ok_or(Error::InvalidAuthManagement)?;
    let change = AuthChange::GrantPermission { role: request.name, permission };
    Ok(AuthRoleGrantPermissionResponse { header: apply(call, change).await? })
}

pub(super) async fn role_revoke_permission(
    call: &UnaryCall,
    request: AuthRoleRevokePermissionRequest,
) -> Outcome<AuthRoleRevokePermissionResponse> {
    let AuthRoleRevokePermissionRequest { role, key, range_end } = request;
    let change = AuthChange::RevokePermission { role, key, range_end };
    Ok(AuthRoleRevokePermissionResponse { header: apply(call, change).await? })
}

/// Applies a change as the caller, and returns the response header.
async fn apply(call: &UnaryCall, change: AuthChange) -> Outcome<Option<ResponseHeader>> {
    Ok(call.header(call.caller.auth_change(change).await?.revision))
}

pub(super) fn permission(permission: Permission) -> authpb::Permission {
    let Permission { access, key, range_end } = permission;
    let kind = match access {
        Access::Read => Type::Read,
        Access::Write => Type::Write,
        Access::ReadWrite => Type::Readwrite,
    };
    authpb::Permission { perm_type: kind as i32, key, range_end }
}
