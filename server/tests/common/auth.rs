//! Users and their tokens.

use bytes::Bytes;
use server_base::protocol::pb::authpb::{Permission, UserAddOptions, permission};
use server_base::protocol::pb::etcdserverpb as pb;
use tonic::Request;

use super::{Connection, soon};

/// Adds each user, given by name and password, with a role of the same name. Then enables authentication.
/// `range` lets the last user read and write the keys from its start to its end.
pub async fn enable_auth(connection: Connection, users: &[(&str, &str)], range: Option<(Bytes, Bytes)>) {
    let mut auth = connection.auth();
    for &(name, password) in users {
        add_user(&connection, name, Some(password)).await;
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

/// As [`enable_auth`], but creates no role. The user `root` has the built-in one, and the others have none.
pub async fn enable_auth_without_roles(connection: &Connection, users: &[(&str, Option<&str>)]) {
    for &(name, password) in users {
        add_user(connection, name, password).await;
    }
    let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    soon(connection.auth().user_grant_role(grant)).await.expect("granted");
    soon(connection.auth().auth_enable(pb::AuthEnableRequest {})).await.expect("enabled");
}

pub async fn add_user(connection: &Connection, name: &str, password: Option<&str>) {
    let options = password.is_none().then_some(UserAddOptions { no_password: true });
    let (name, password) = (name.into(), password.unwrap_or_default().into());
    let user = pb::AuthUserAddRequest { name, password, options, ..Default::default() };
    soon(connection.auth().user_add(user)).await.expect("added");
}

pub fn new_password(name: &str, password: &str) -> pb::AuthUserChangePasswordRequest {
    pb::AuthUserChangePasswordRequest { name: name.into(), password: password.into(), ..Default::default() }
}

/// Logs in, and returns the token.
pub async fn authenticate(connection: &Connection, name: &str, password: &str) -> tonic::Result<String> {
    let request = pb::AuthenticateRequest { name: name.into(), password: password.into() };
    Ok(soon(connection.auth().authenticate(request)).await?.into_inner().token)
}

/// A request that carries `token`, if there is one.
pub fn with_token<'a, T>(token: impl Into<Option<&'a str>>, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token.into() {
        request.metadata_mut().insert("token", token.parse().expect("text"));
    }
    request
}
