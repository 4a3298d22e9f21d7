//! Reads the users and roles of a running cluster, for `migrate` and `mirror`. No watch reports their
//! changes, and no request reveals a password.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use raft::auth::Permission;

use crate::client::{Client, ClientError, Failover};
use crate::protocol::pb::etcdserverpb as pb;
use crate::protocol::translate::permission_of;

/// Maximum number of requests in flight.
const CONCURRENCY: usize = 64;

type Result<T> = std::result::Result<T, ClientError>;

/// The state of a cluster's authentication.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) enabled: bool,
    /// The auth revision, from 1 on; `None` for etcd 3.4. It rises with each change of a user or role, but
    /// not when authentication is enabled.
    pub(super) revision: Option<u64>,
}

pub(super) async fn status(cluster: &Failover) -> Result<Status> {
    let status = cluster.call(async |client| {
        match client.auth().auth_status(pb::AuthStatusRequest {}).await.map(tonic::Response::into_inner) {
            Ok(status) => Ok(Status { enabled: status.enabled, revision: Some(status.auth_revision.max(1)) }),
            Err(status) if status.code() == tonic::Code::Unimplemented => {
                Ok(Status { enabled: is_enabled(&client).await?, revision: None })
            }
            Err(status) => Err(status.into()),
        }
    });
    status.await
}

/// The roles of each user.
pub(super) async fn users(cluster: &Failover) -> Result<BTreeMap<String, Vec<String>>> {
    let list = cluster.call(async |client| Ok(client.auth().user_list(pb::AuthUserListRequest {}).await?));
    let names = list.await?.into_inner().users;
    describe(cluster, &names, async |client, name| {
        Ok(client.auth().user_get(pb::AuthUserGetRequest { name }).await?.into_inner().roles)
    })
    .await
}

/// The permissions of each role.
pub(super) async fn roles(cluster: &Failover) -> Result<BTreeMap<String, Vec<Permission>>> {
    let list = cluster.call(async |client| Ok(client.auth().role_list(pb::AuthRoleListRequest {}).await?));
    let names = list.await?.into_inner().roles;
    describe(cluster, &names, async |client, role| {
        let found = client.auth().role_get(pb::AuthRoleGetRequest { role }).await?.into_inner();
        Ok(found.perm.into_iter().filter_map(permission_of).collect())
    })
    .await
}

/// Calls `get` for each of `names`. Omits those that have been deleted since they were listed.
async fn describe<T>(
    cluster: &Failover,
    names: &[String],
    get: impl AsyncFn(Client, String) -> Result<T>,
) -> Result<BTreeMap<String, T>> {
    let one = async |client: Client, name: String| match get(client, name.clone()).await {
        Err(error) if error.has_message("name not found") => Ok(None),
        found => found.map(|found| Some((name, found))),
    };
    let mut all = BTreeMap::new();
    for chunk in names.chunks(CONCURRENCY) {
        let found = cluster.call(async |client| {
            try_join_all(chunk.iter().map(|name| one(client.clone(), name.clone()))).await
        });
        all.extend(found.await?.into_iter().flatten());
    }
    Ok(all)
}

/// Whether authentication is enabled, for etcd 3.4. No user has an empty name, so only the error differs.
async fn is_enabled(client: &Client) -> Result<bool> {
    match client.auth().authenticate(pb::AuthenticateRequest::default()).await.map_err(ClientError::from) {
        Err(error) if error.has_message("authentication is not enabled") => Ok(false),
        Err(error) if !error.has_message("authentication failed") => Err(error),
        _ => Ok(true),
    }
}
