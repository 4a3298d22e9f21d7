//! Space that a member reclaims by itself raises no alarm, however small the quota.

use server_base::protocol::pb::etcdserverpb::{CompactionRequest, StatusRequest};

use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::clients::etcdserverpb::maintenance_client::MaintenanceClient;
use crate::common::kv::put_request;
use crate::common::program::{Running, keelson, member, port};
use crate::common::{Connection, until};

#[tokio::test]
async fn three_times_the_quota_is_written_while_little_is_retained() {
    let (dir, client) = (tempfile::tempdir().unwrap(), port());
    let mut command = keelson(&member(dir.path(), client, port()));
    let _running = Running::ready(command.args(["--quota-backend-bytes=4MiB", "--value-compression=false"]));
    let connection = Connection::new(([127, 0, 0, 1], client).into()).await;
    let (mut kv, mut maintenance) = (KvClient::new(connection.clone()), MaintenanceClient::new(connection));
    let put = |key: i64| put_request(key.to_string(), vec![0; 100_000]);
    for revision in 2..=120 {
        kv.put(put(revision % 5)).await.unwrap();
        if revision % 20 == 0 {
            kv.compact(CompactionRequest { revision: revision - 2, physical: false }).await.unwrap();
            until(async || maintenance.status(StatusRequest {}).await.unwrap().get_ref().db_size < 3 << 19)
                .await;
        }
    }
    let mut accepted = 0;
    while kv.put(put(accepted)).await.is_ok() {
        accepted += 1;
        assert!(accepted < 50, "retained data still fills the quota");
    }
}
