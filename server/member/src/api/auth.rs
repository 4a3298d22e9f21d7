//! Implements the `etcdserverpb.Auth` gRPC service: enabling authentication, logging in, and managing users
//! and roles.

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use raft::auth::{Access, AuthChange, Permission};
use raft::request::At;
use raft::{Error, Store};
use tonic::{Request, Response, Status};

use super::Context;
use crate::metrics::grpc::Method;
use crate::protocol::error::{Refusal, status};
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
};
use crate::protocol::translate::permission_of;

#[derive(Debug, Clone)]
pub(crate) struct AuthApi(pub(super) Arc<Context>);

impl AuthApi {
    /// The hash of a new user's password; `None` for a user without a password.
    async fn first_password(&self, request: &mut AuthUserAddRequest) -> Result<Option<Bytes>, Status> {
        if request.options.is_some_and(|options| options.no_password) {
            return Ok(None);
        }
        self.hash(std::mem::take(&mut request.password)).await.map(Some)
    }

    /// The hash of a user's new password. If the request has no plaintext password, its `hashed_password` is
    /// used.
    async fn next_password(&self, request: &mut AuthUserChangePasswordRequest) -> Result<Bytes, Status> {
        if !request.password.is_empty() {
            return self.hash(std::mem::take(&mut request.password)).await;
        }
        let hash = BASE64_STANDARD.decode(&request.hashed_password);
        hash.map(Bytes::from).map_err(|_| status(&Error::NoPasswordUser))
    }

    async fn hash(&self, password: String) -> Result<Bytes, Status> {
        self.0.logins.passwords().hash(password).await.map_err(Status::from)
    }

    async fn execute_authenticate(
        &self,
        request: AuthenticateRequest,
    ) -> Result<AuthenticateResponse, Status> {
        let AuthenticateRequest { name, password } = request;
        let token = self.0.logins.log_in(&self.0.store, name, password).await;
        let At { revision, answer: token } = token?;
        Ok(AuthenticateResponse { header: self.0.header(revision), token })
    }
}

/// Applies a change, and returns the revision for the response header.
async fn change(store: &Store, change: AuthChange) -> Result<i64, Status> {
    store.auth_change(change).await.map(|at| at.revision).map_err(|error| status(&error))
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

/// Defines methods that apply one change and respond with only a header.
macro_rules! changes {
    ($($name:ident = $method:ident: $request:ident -> $response:ident, |$asked:pat_param| $change:expr;)*) => {
        $(
            /// Applies the requested change.
            async fn $name(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                let call = self.0.begin(Method::$method, request.metadata())?;
                let store = self.0.asked_by(request.extensions());
                let $asked = request.into_inner();
                let revision = change(&store, $change).await;
                call.answer(revision.map(|revision| $response { header: self.0.header(revision) }))
            }
        )*
    };
}

impl AuthApi {
    changes! {
        enable = AuthEnable: AuthEnableRequest -> AuthEnableResponse,
            |AuthEnableRequest {}| AuthChange::Enable;
        disable = AuthDisable: AuthDisableRequest -> AuthDisableResponse,
            |AuthDisableRequest {}| AuthChange::Disable;
        delete_user = AuthUserDelete: AuthUserDeleteRequest -> AuthUserDeleteResponse,
            |AuthUserDeleteRequest { name }| AuthChange::DeleteUser { name };
        grant_role = AuthUserGrantRole: AuthUserGrantRoleRequest -> AuthUserGrantRoleResponse,
            |AuthUserGrantRoleRequest { user, role }| AuthChange::GrantRole { user, role };
        revoke_role = AuthUserRevokeRole: AuthUserRevokeRoleRequest -> AuthUserRevokeRoleResponse,
            |AuthUserRevokeRoleRequest { name, role }| AuthChange::RevokeRole { user: name, role };
        delete_role = AuthRoleDelete: AuthRoleDeleteRequest -> AuthRoleDeleteResponse,
            |AuthRoleDeleteRequest { role }| AuthChange::DeleteRole { name: role };
        revoke_permission =
            AuthRoleRevokePermission: AuthRoleRevokePermissionRequest -> AuthRoleRevokePermissionResponse,
            |AuthRoleRevokePermissionRequest { role, key, range_end }|
                AuthChange::RevokePermission { role, key, range_end };
    }
}

/// The gRPC methods.
impl AuthApi {
    pub(super) async fn auth_enable(
        &self,
        request: Request<AuthEnableRequest>,
    ) -> Result<Response<AuthEnableResponse>, Status> {
        let answer = self.enable(request).await?;
        tracing::info!("enabled authentication");
        Ok(answer)
    }

    pub(super) async fn auth_disable(
        &self,
        request: Request<AuthDisableRequest>,
    ) -> Result<Response<AuthDisableResponse>, Status> {
        let answer = self.disable(request).await?;
        tracing::info!("disabled authentication");
        Ok(answer)
    }

    pub(super) async fn auth_status(
        &self,
        request: Request<AuthStatusRequest>,
    ) -> Result<Response<AuthStatusResponse>, Status> {
        let call = self.0.begin(Method::AuthStatus, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        let state = store.auth_status().await.map_err(|error| status(&error));
        call.answer(state.map(|At { revision, answer }| AuthStatusResponse {
            header: self.0.header(revision),
            enabled: answer.enabled,
            auth_revision: answer.revision,
        }))
    }

    pub(super) async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Result<Response<AuthenticateResponse>, Status> {
        let call = self.0.begin(Method::AuthAuthenticate, request.metadata())?;
        call.answer(self.execute_authenticate(request.into_inner()).await)
    }

    pub(super) async fn user_add(
        &self,
        request: Request<AuthUserAddRequest>,
    ) -> Result<Response<AuthUserAddResponse>, Status> {
        let call = self.0.begin(Method::AuthUserAdd, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        let mut request = request.into_inner();
        let added = async {
            check_name("user", &request.name)?;
            let password = self.first_password(&mut request).await?;
            change(&store, AuthChange::AddUser { name: request.name, password }).await
        };
        call.answer(added.await.map(|revision| AuthUserAddResponse { header: self.0.header(revision) }))
    }

    pub(super) async fn user_get(
        &self,
        request: Request<AuthUserGetRequest>,
    ) -> Result<Response<AuthUserGetResponse>, Status> {
        let call = self.0.begin(Method::AuthUserGet, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        let roles = store.user_roles(&request.get_ref().name).await.map_err(|error| status(&error));
        call.answer(roles.map(|At { revision, answer }| AuthUserGetResponse {
            header: self.0.header(revision),
            roles: answer,
        }))
    }

    pub(super) async fn user_list(
        &self,
        request: Request<AuthUserListRequest>,
    ) -> Result<Response<AuthUserListResponse>, Status> {
        let call = self.0.begin(Method::AuthUserList, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        let users = store.user_names().await.map_err(|error| status(&error));
        call.answer(users.map(|At { revision, answer }| AuthUserListResponse {
            header: self.0.header(revision),
            users: answer,
        }))
    }

    pub(super) async fn user_delete(
        &self,
        request: Request<AuthUserDeleteRequest>,
    ) -> Result<Response<AuthUserDeleteResponse>, Status> {
        self.delete_user(request).await
    }

    pub(super) async fn user_change_password(
        &self,
        request: Request<AuthUserChangePasswordRequest>,
    ) -> Result<Response<AuthUserChangePasswordResponse>, Status> {
        let call = self.0.begin(Method::AuthUserChangePassword, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        let mut request = request.into_inner();
        let changed = async {
            let password = self.next_password(&mut request).await?;
            change(&store, AuthChange::ChangePassword { name: request.name, password }).await
        };
        let header = |revision| AuthUserChangePasswordResponse { header: self.0.header(revision) };
        call.answer(changed.await.map(header))
    }

    pub(super) async fn user_grant_role(
        &self,
        request: Request<AuthUserGrantRoleRequest>,
    ) -> Result<Response<AuthUserGrantRoleResponse>, Status> {
        self.grant_role(request).await
    }

    pub(super) async fn user_revoke_role(
        &self,
        request: Request<AuthUserRevokeRoleRequest>,
    ) -> Result<Response<AuthUserRevokeRoleResponse>, Status> {
        self.revoke_role(request).await
    }

    pub(super) async fn role_add(
        &self,
        request: Request<AuthRoleAddRequest>,
    ) -> Result<Response<AuthRoleAddResponse>, Status> {
        let call = self.0.begin(Method::AuthRoleAdd, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        let AuthRoleAddRequest { name } = request.into_inner();
        let added = async {
            check_name("role", &name)?;
            change(&store, AuthChange::AddRole { name }).await
        };
        call.answer(added.await.map(|revision| AuthRoleAddResponse { header: self.0.header(revision) }))
    }

    pub(super) async fn role_get(
        &self,
        request: Request<AuthRoleGetRequest>,
    ) -> Result<Response<AuthRoleGetResponse>, Status> {
        let call = self.0.begin(Method::AuthRoleGet, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        let permissions = store.role_permissions(&request.get_ref().role).await;
        let permissions = permissions.map_err(|error| status(&error));
        call.answer(permissions.map(|At { revision, answer }| AuthRoleGetResponse {
            header: self.0.header(revision),
            perm: answer.into_iter().map(permission).collect(),
        }))
    }

    pub(super) async fn role_list(
        &self,
        request: Request<AuthRoleListRequest>,
    ) -> Result<Response<AuthRoleListResponse>, Status> {
        let call = self.0.begin(Method::AuthRoleList, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        let roles = store.role_names().await.map_err(|error| status(&error));
        call.answer(roles.map(|At { revision, answer }| AuthRoleListResponse {
            header: self.0.header(revision),
            roles: answer,
        }))
    }

    pub(super) async fn role_delete(
        &self,
        request: Request<AuthRoleDeleteRequest>,
    ) -> Result<Response<AuthRoleDeleteResponse>, Status> {
        self.delete_role(request).await
    }

    pub(super) async fn role_grant_permission(
        &self,
        request: Request<AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<AuthRoleGrantPermissionResponse>, Status> {
        let call = self.0.begin(Method::AuthRoleGrantPermission, request.metadata())?;
        let store = self.0.asked_by(request.extensions());
        let AuthRoleGrantPermissionRequest { name, perm } = request.into_inner();
        let changed = async {
            let permission = permission_of(perm.ok_or(Refusal::PermissionNotGiven)?);
            let permission = permission.ok_or_else(|| status(&Error::InvalidAuthManagement))?;
            change(&store, AuthChange::GrantPermission { role: name, permission }).await
        };
        let header = |revision| AuthRoleGrantPermissionResponse { header: self.0.header(revision) };
        call.answer(changed.await.map(header))
    }

    pub(super) async fn role_revoke_permission(
        &self,
        request: Request<AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<AuthRoleRevokePermissionResponse>, Status> {
        self.revoke_permission(request).await
    }
}
