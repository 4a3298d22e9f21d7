//! Users and their tokens.

use bytes::Bytes;
use server_base::protocol::pb::authpb::{Permission, permission};
use server_base::protocol::pb::etcdserverpb as pb;
use tonic::Request;

use super::clients::etcdserverpb::auth_client::AuthClient;
use super::{Connection, soon};

/// Adds each user, given by name and password, with a role of the same name. Then enables authentication.
/// `range` lets the last user read and write the keys from its start to its end.
pub async fn enable_auth(connection: Connection, users: &[(&str, &str)], range: Option<(Bytes, Bytes)>) {
    let mut auth = AuthClient::new(connection);
    for &(name, password) in users {
        let user =
            pb::AuthUserAddRequest { name: name.into(), password: password.into(), ..Default::default() };
        soon(auth.user_add(user)).await.expect("added");
        soon(auth.role_add(pb::AuthRoleAddRequest { name: name.into() })).await.expect("added");
        let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
        soon(auth.user_grant_role(grant)).await.expect("granted");
    }
    if let Some(((key, range_end), &(name, _))) = range.zip(users.last()) {
        let perm = Some(Permission { perm_type: permission::Type::Readwrite.into(), key, range_end });
        let grant = pb::AuthRoleGrantPermissionRequest { name: name.into(), perm };
        soon(auth.role_grant_permission(grant)).await.expect("granted");
    }
    soon(auth.auth_enable(pb::AuthEnableRequest {})).await.expect("enabled");
}

/// A request that carries `token`, if there is one.
pub fn with_token<'a, T>(token: impl Into<Option<&'a str>>, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token.into() {
        request.metadata_mut().insert("token", token.parse().expect("text"));
    }
    request
}
