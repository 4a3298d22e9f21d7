//! Every member counts the work that it applies, whichever member received the request.

use server_base::protocol::pb::etcdserverpb::{CompactionRequest, LeaseGrantRequest, LeaseRevokeRequest};

use crate::common::hosts::Hosts;
use crate::common::kv::put_leased;
use crate::common::scrape::Scrape;
use crate::common::{connect, soon, until};

#[tokio::test]
#[ignore = "slow"]
async fn every_member_counts_writes_leases_and_compactions() {
    let members = Hosts::with_topology("").found(3);
    let client = connect(members.address(0)).await;
    soon(client.lease().lease_grant(LeaseGrantRequest { id: 7, ttl: 600 })).await.expect("granted");
    soon(put_leased(&client, "a", "", 7)).await;
    soon(client.lease().lease_revoke(LeaseRevokeRequest { id: 7 })).await.expect("revoked");
    soon(client.kv().compact(CompactionRequest { revision: 3, physical: false })).await.expect("compacted");
    for n in 0..3 {
        let scrape = async || Scrape::of(members.address(n)).await;
        until(async || scrape().await.value("etcd_debugging_mvcc_db_compaction_last") > 1.7e9).await;
        for (name, want) in [
            ("etcd_mvcc_put_total", 1.0),
            ("etcd_mvcc_delete_total", 1.0),
            ("etcd_debugging_lease_granted_total", 1.0),
            ("etcd_debugging_lease_revoked_total", 1.0),
            ("etcd_debugging_lease_ttl_total_sum", 600.0),
        ] {
            until(async || scrape().await.value(name) >= want).await;
            assert_eq!(scrape().await.value(name), want, "{name} of member {n}");
        }
    }
}
