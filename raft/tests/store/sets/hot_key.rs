//! Writes of a key whose last change has no revision yet.

use std::time::Duration;

use futures_util::future::join_all;
use raft::request::{CompareResult, CompareTarget, DeleteRange, Put, Txn, TxnOp};
use raft::{Error, Store};
use serde_json::json;
use tokio::time::sleep;

use super::six;
use crate::harness::cluster::Cluster;
use crate::harness::{Server, bytes, compare, delete, put, range, txn};

fn only(op: TxnOp) -> Txn {
    txn(vec![], vec![op], vec![])
}

async fn committed(store: &Store) -> u64 {
    store.linearizable_barrier().await.expect("a leader");
    store.metrics().proposals_applied
}

async fn settled() -> Cluster {
    let cluster = six().await;
    // Wait until the group reaches its preferred leader.
    sleep(Duration::from_secs(10)).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn puts_of_one_key_share_cuts() {
    let cluster = settled().await;
    let (store, created) = (cluster.store(4), cluster.server(4).put("z", "").await);
    let before = committed(store).await;
    join_all((0..64).map(|_| cluster.server(4).put("z", "v"))).await;
    let entries = committed(store).await - before;
    assert!((1..=16).contains(&entries), "64 puts took {entries} entries");
    let row = cluster.server(1).get("z", 0).await.expect("it exists");
    assert_eq!((row.create_revision, row.mod_revision, row.version), (created, created + 64, 65));
}

#[tokio::test(start_paused = true)]
async fn concurrent_writes_of_one_key_respond_as_on_a_single_store() {
    let (cluster, single) = (settled().await, Server::open(&engine::disk::MemoryDisk::new()).await);
    let write = |key, value| TxnOp::Put(put(key, value));
    let branch = |result, target| {
        txn(vec![compare("z", result, target)], vec![write("y", "yes")], vec![write("y", "no")])
    };
    let read = TxnOp::Range(range("y", "zz"));
    let remove = |prev_kv| {
        let deletion = TxnOp::DeleteRange(DeleteRange { prev_kv, ..delete("z", "zz") });
        txn(vec![], vec![deletion, write("y", "deleted")], vec![])
    };
    // Each request has effects, so their revisions give their order.
    let requests = [
        only(write("z", "1")),
        only(TxnOp::Put(Put { prev_kv: true, ..put("z", "2") })),
        remove(false),
        remove(true),
        branch(CompareResult::Less, CompareTarget::Mod(1 << 40)),
        branch(CompareResult::Less, CompareTarget::Create(1 << 40)),
        branch(CompareResult::Greater, CompareTarget::Version(1)),
        branch(CompareResult::Equal, CompareTarget::Value(bytes("1"))),
        only(TxnOp::Txn(txn(vec![], vec![read, write("x", "")], vec![]))),
    ];
    for first in &requests[..4] {
        for second in &requests {
            let sent = [first, second, &requests[0], second].map(async |request| {
                (request, cluster.store(4).txn(request.clone()).await.expect("written"))
            });
            let mut responses = join_all(sent).await;
            responses.sort_by_key(|(_, response)| response.revision);
            for (request, response) in responses {
                assert_eq!(Ok(response), single.store.txn(request.clone()).await, "{request:?}");
            }
            assert_eq!(cluster.server(5).get("z", 0).await, single.get("z", 0).await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_quota_counts_the_growth_of_a_pending_row_once() {
    let cluster = settled().await;
    cluster.server(1).set_policy(json!({"quotas": [{"prefix": "z", "hard_bytes": 6}]})).await;
    cluster.server(4).put("z", "").await;
    let sent = ["12345", "54321", "1", "123456", "12345"]
        .map(async |value| cluster.store(4).put(put("z", value)).await.map(drop));
    assert_eq!(join_all(sent).await, [Ok(()), Ok(()), Ok(()), Err(Error::NoSpace), Ok(())]);
}
