//! Responses are bounded by the original size of their values, which may be far above the quota.

use raft::Error;
use raft::request::{DeleteRange, Range, SortOrder, SortTarget, TxnOp};

use crate::compression::compressing;
use crate::harness::cluster::Cluster;
use crate::harness::{bytes, delete, next, range, txn, watch, watching};

/// Four values fit into the smallest limit, 64 MiB.
const VALUE_BYTES: usize = 15 << 20;

/// `k0` to `k4`, whose values sort the other way round, and the larger `m0` to `m3`, which one batch can
/// delete.
async fn filled() -> Cluster {
    let mut cluster = Cluster::new(1);
    cluster.quotas.insert(1, 32 << 20);
    cluster.options = engine::Options::default();
    let cluster = compressing(cluster).await;
    for (prefix, count, len) in [("k", 5, VALUE_BYTES), ("m", 4, 17 << 20)] {
        for number in 0..count {
            cluster.server(1).put(&format!("{prefix}{number}"), &(9 - number).to_string().repeat(len)).await;
        }
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_response_that_exceeds_the_quota_is_streamed_or_rejected_without_effect() {
    let cluster = filled().await;
    let (store, revision) = (cluster.store(1), cluster.store(1).revision());
    let all = Range { sort_order: SortOrder::Ascend, ..range("k", "l") };
    for (sort_target, limit, keys_only, want) in [
        (SortTarget::Value, 2, false, Ok(vec!["k4", "k3"])),
        (SortTarget::Value, 0, false, Err(Error::ResponseTooLarge)),
        (SortTarget::Mod, 4, false, Ok(vec!["k0", "k1", "k2", "k3"])),
        (SortTarget::Mod, 0, false, Err(Error::ResponseTooLarge)),
        (SortTarget::Mod, 0, true, Ok(vec!["k0", "k1", "k2", "k3", "k4"])),
    ] {
        let found = store.range(Range { sort_target, limit, keys_only, ..all.clone() }).await;
        let keys = found.map(|found| Vec::from_iter(found.answer.kvs.into_iter().map(|pair| pair.key)));
        assert_eq!(keys, want.map(|keys| keys.into_iter().map(bytes).collect()), "{sort_target:?}, {limit}");
    }
    let gets = vec![TxnOp::Range(range("k0", "")); 5];
    assert_eq!(store.txn(txn(vec![], gets, vec![])).await.err(), Some(Error::ResponseTooLarge));
    for (keys, why) in [(delete("k", "l"), "in parts"), (delete("m", "n"), "in one batch")] {
        let result = store.delete_range(DeleteRange { prev_kv: true, ..keys }).await;
        assert_eq!(result.err(), Some(Error::ResponseTooLarge), "{why}");
    }
    assert_eq!(store.revision(), revision);

    let mut stream = watching(store, raft::WatchCreate { prev_kv: true, ..watch("m", "n", 0) }).await;
    assert_eq!(store.delete_range(delete("m", "n")).await.unwrap().answer.deleted, 4);
    let response = next(&mut stream).await;
    let (mut chunks, mut rest) = (vec![response.events.iter().collect()], response.rest.unwrap());
    while let Some(chunk) = rest.next(1).await.unwrap() {
        chunks.push(chunk);
    }
    let previous = |chunk: Vec<raft::Event>| {
        Vec::from_iter(chunk.into_iter().map(|event| event.prev_kv.unwrap().value[0]))
    };
    assert_eq!(Vec::from_iter(chunks.into_iter().map(previous)), [b"9", b"8", b"7", b"6"]);
    assert_eq!(store.delete_range(delete("k", "l")).await.unwrap().answer.deleted, 5);
}
