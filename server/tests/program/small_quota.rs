//! Space that a member reclaims by itself raises no alarm, however small the quota.

use server_base::protocol::pb::etcdserverpb::CompactionRequest;

use crate::common::kv::put_request;
use crate::common::single::Single;
use crate::common::until;

#[tokio::test]
#[ignore = "slow"]
async fn three_times_the_quota_is_written_while_little_is_retained() {
    let member = Single::start("--quota-backend-bytes=4MiB --value-compression=false");
    let connection = member.connect().await;
    let mut kv = connection.kv();
    let put = |key: i64| put_request(key.to_string(), vec![0; 100_000]);
    for revision in 2..=120 {
        kv.put(put(revision % 5)).await.unwrap();
        if revision % 20 == 0 {
            kv.compact(CompactionRequest { revision: revision - 2, physical: false }).await.unwrap();
            until(async || connection.status().await.db_size < 3 << 19).await;
        }
    }
    let mut accepted = 0;
    while kv.put(put(accepted)).await.is_ok() {
        accepted += 1;
        assert!(accepted < 50, "retained data still fills the quota");
    }
}
