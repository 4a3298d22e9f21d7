//! Checks that the source's users and roles are still those of the copy. No watch reports their changes.

use raft::auth::Accounts;

use super::{MigrateError, Result};
use crate::api::permission_of;
use crate::client::{Client, ClientError, Failover, REQUEST_TIMEOUT, within};
use crate::protocol::pb::etcdserverpb as pb;

/// Checks that the source's users and roles still match `copied`.
///
/// # Errors
/// [`MigrateError::Users`] if they have changed.
pub(super) async fn check(source: &Failover, copied: &Accounts) -> Result<()> {
    let is_same = source.call_untimed(async |client| {
        match within(REQUEST_TIMEOUT, client.auth().auth_status(pb::AuthStatusRequest {})).await {
            Ok(status) => {
                // Enabling authentication does not raise the auth revision.
                let pb::AuthStatusResponse { enabled, auth_revision, .. } = status.into_inner();
                Ok(enabled == copied.enabled && auth_revision.max(1) == copied.revision.max(1))
            }
            Err(ClientError::Refused(status)) if status.code() == tonic::Code::Unimplemented => {
                has_same_accounts(&client, copied).await
            }
            Err(error) => Err(error),
        }
    });
    if is_same.await? { Ok(()) } else { Err(MigrateError::Users) }
}

/// Whether the source's users and roles match `copied`. Used for etcd 3.4, which does not report its auth
/// revision. Its API does not reveal a changed password.
async fn has_same_accounts(client: &Client, copied: &Accounts) -> std::result::Result<bool, ClientError> {
    let mut auth = client.auth();
    // No user has an empty name, so only the error differs.
    let is_enabled =
        match auth.authenticate(pb::AuthenticateRequest::default()).await.map_err(ClientError::from) {
            Err(error) if error.has_message("authentication is not enabled") => false,
            Err(error) if !error.has_message("authentication failed") => return Err(error),
            _ => true,
        };
    let users = auth.user_list(pb::AuthUserListRequest {}).await?.into_inner().users;
    let roles = auth.role_list(pb::AuthRoleListRequest {}).await?.into_inner().roles;
    if is_enabled != copied.enabled
        || !users.iter().eq(copied.users.iter().map(|user| &user.name))
        || !roles.iter().eq(copied.roles.iter().map(|role| &role.name))
    {
        return Ok(false);
    }
    for user in &copied.users {
        let request = pb::AuthUserGetRequest { name: user.name.clone() };
        if auth.user_get(request).await?.into_inner().roles != user.roles {
            return Ok(false);
        }
    }
    for role in &copied.roles {
        let found = auth.role_get(pb::AuthRoleGetRequest { role: role.name.clone() }).await?.into_inner();
        if found.perm.into_iter().filter_map(permission_of).collect::<Vec<_>>() != role.permissions {
            return Ok(false);
        }
    }
    Ok(true)
}
