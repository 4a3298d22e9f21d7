//! The clients of etcd's services on a [`Connection`], and the calls that tests make in passing. Each call must
//! succeed within the deadline of [`soon`], unless it returns a `Result`. Nothing here retries.

use bytes::Bytes;
use server_base::protocol::pb::etcdserverpb as pb;
use tonic::{Request, Response, Result};

use super::clients::etcdserverpb::auth_client::AuthClient;
use super::clients::etcdserverpb::cluster_client::ClusterClient;
use super::clients::etcdserverpb::kv_client::KvClient;
use super::clients::etcdserverpb::lease_client::LeaseClient;
use super::clients::etcdserverpb::maintenance_client::MaintenanceClient;
use super::clients::etcdserverpb::watch_client::WatchClient;
use super::kv::{deletion, range};
use super::{Connection, RawCodec, soon};

impl Connection {
    pub fn kv(&self) -> KvClient<Connection> {
        KvClient::new(self.clone())
    }

    pub fn watch(&self) -> WatchClient<Connection> {
        WatchClient::new(self.clone())
    }

    pub fn lease(&self) -> LeaseClient<Connection> {
        LeaseClient::new(self.clone())
    }

    pub fn maintenance(&self) -> MaintenanceClient<Connection> {
        MaintenanceClient::new(self.clone())
    }

    pub fn cluster(&self) -> ClusterClient<Connection> {
        ClusterClient::new(self.clone())
    }

    pub fn auth(&self) -> AuthClient<Connection> {
        AuthClient::new(self.clone())
    }

    /// A linearizable read of the keys of [`range`].
    pub async fn read(&self, key: &str, range_end: &str) -> pb::RangeResponse {
        soon(self.kv().range(range(key, range_end))).await.expect("read").into_inner()
    }

    pub async fn delete(&self, key: &str, range_end: &str) {
        soon(self.kv().delete_range(deletion(key, range_end))).await.expect("deleted");
    }

    /// A physical compaction.
    pub async fn compact(&self, revision: i64) {
        soon(self.kv().compact(pb::CompactionRequest { revision, physical: true })).await.expect("compacted");
    }

    pub async fn revoke(&self, id: i64) {
        soon(self.lease().lease_revoke(pb::LeaseRevokeRequest { id })).await.expect("revoked");
    }

    pub async fn defragment(&self) {
        soon(self.maintenance().defragment(pb::DefragmentRequest {})).await.expect("defragmented");
    }

    pub async fn status(&self) -> pb::StatusResponse {
        soon(self.maintenance().status(pb::StatusRequest {})).await.expect("a status").into_inner()
    }

    /// The hash of the history up to `revision`; 0 is the latest.
    pub async fn hash(&self, revision: i64) -> pb::HashKvResponse {
        soon(self.maintenance().hash_kv(pb::HashKvRequest { revision })).await.expect("hashed").into_inner()
    }

    /// The linearizable member list.
    pub async fn members(&self) -> Vec<pb::Member> {
        let request = pb::MemberListRequest { linearizable: true };
        soon(self.cluster().member_list(request)).await.expect("listed").into_inner().members
    }

    /// The names of [`Connection::members`], sorted.
    pub async fn member_names(&self) -> Vec<String> {
        let mut names = Vec::from_iter(self.members().await.into_iter().map(|member| member.name));
        names.sort_unstable();
        names
    }

    pub async fn add_member(&self, url: &str, is_learner: bool) -> Result<pb::MemberAddResponse> {
        let request = pb::MemberAddRequest { peer_ur_ls: vec![url.to_owned()], is_learner };
        soon(self.cluster().member_add(request)).await.map(Response::into_inner)
    }

    /// Sends raw bytes as a unary call to `path`.
    pub async fn unary(&self, path: &str, message: impl Into<Bytes>) -> Result<Response<Bytes>> {
        let mut client = tonic::client::Grpc::new(self.clone());
        client.ready().await.expect("connected");
        soon(client.unary(Request::new(message.into()), path.parse().expect("a path"), RawCodec)).await
    }
}
