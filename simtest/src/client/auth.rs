//! Requests of a cluster with authentication: tokens, users and roles, and reads that name the member that
//! served them.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use server_base::protocol::pb::{authpb, etcdserverpb as pb};
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Status};

use super::Client;

/// The token that clients send with each request, once there is one. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Token(Arc<OnceLock<AsciiMetadataValue>>);

impl Token {
    pub(crate) fn is_set(&self) -> bool {
        self.0.get().is_some()
    }
}

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = self.0.get() {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}

/// A change of users and roles. A user's password is its name; a role permits reading the key with its name.
#[derive(Debug, Clone, Copy)]
pub(crate) enum AuthRequest<'a> {
    AddUser(&'a str),
    AddRole(&'a str),
    GrantRole { user: &'a str, role: &'a str },
    Permit(&'a str),
    Revoke(&'a str),
    Enable,
}

impl Client {
    /// Changes users or roles; returns the id of the member that acknowledged it.
    pub(crate) async fn change_auth(&mut self, request: AuthRequest<'_>) -> Result<u64, Status> {
        let key = |role: &str| Bytes::copy_from_slice(role.as_bytes());
        let header = match request {
            AuthRequest::AddUser(name) => {
                let add =
                    pb::AuthUserAddRequest { name: name.into(), password: name.into(), ..Default::default() };
                self.auth.user_add(add).await?.into_inner().header
            }
            AuthRequest::AddRole(name) => {
                self.auth.role_add(pb::AuthRoleAddRequest { name: name.into() }).await?.into_inner().header
            }
            AuthRequest::GrantRole { user, role } => {
                let grant = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
                self.auth.user_grant_role(grant).await?.into_inner().header
            }
            AuthRequest::Permit(role) => {
                let perm = Some(authpb::Permission { key: key(role), ..Default::default() });
                let permit = pb::AuthRoleGrantPermissionRequest { name: role.into(), perm };
                self.auth.role_grant_permission(permit).await?.into_inner().header
            }
            AuthRequest::Revoke(role) => {
                let revoke = pb::AuthRoleRevokePermissionRequest {
                    role: role.into(),
                    key: key(role),
                    ..Default::default()
                };
                self.auth.role_revoke_permission(revoke).await?.into_inner().header
            }
            AuthRequest::Enable => self.auth.auth_enable(pb::AuthEnableRequest {}).await?.into_inner().header,
        };
        Ok(header.unwrap_or_default().member_id)
    }

    /// Logs `user` in, and keeps its token in `token`.
    pub(crate) async fn log_in(&mut self, user: &str, token: &Token) -> Result<(), Status> {
        let request = pb::AuthenticateRequest { name: user.into(), password: user.into() };
        let text = self.auth.authenticate(request).await?.into_inner().token;
        let value = text.parse().map_err(|_| Status::internal("a token that is no header value"))?;
        token.0.get_or_init(|| value);
        Ok(())
    }

    /// Reads one key; returns the response's header and the value.
    pub(crate) async fn get(
        &mut self,
        key: &str,
        serializable: bool,
    ) -> Result<(pb::ResponseHeader, Bytes), Status> {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let mut found =
            self.kv.range(pb::RangeRequest { key, serializable, ..Default::default() }).await?.into_inner();
        Ok((found.header.unwrap_or_default(), found.kvs.pop().unwrap_or_default().value))
    }

    /// Writes one key; returns the response's header.
    pub(crate) async fn set(&mut self, key: &str, value: String) -> Result<pb::ResponseHeader, Status> {
        let put = pb::PutRequest { key: key.to_owned().into(), value: value.into(), ..Default::default() };
        Ok(self.kv.put(put).await?.into_inner().header.unwrap_or_default())
    }

    /// The file that `etcdctl snapshot save` would write.
    pub(crate) async fn snapshot(&mut self) -> Result<Vec<u8>, Status> {
        let mut chunks = self.maintenance.snapshot(pb::SnapshotRequest {}).await?.into_inner();
        let mut file = Vec::new();
        while let Some(chunk) = chunks.message().await? {
            file.extend_from_slice(&chunk.blob);
        }
        Ok(file)
    }
}
