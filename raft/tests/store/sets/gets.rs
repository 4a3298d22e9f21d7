//! Concurrent gets of another set's keys, which share queries.

use std::time::Duration;

use futures_util::future::{join, join_all};
use raft::request::Range;
use tokio::time::timeout;

use super::six;
use crate::harness::bytes;

#[tokio::test(start_paused = true)]
async fn each_get_has_its_own_row_even_if_the_shared_query_is_cancelled_or_cut_short() {
    let cluster = six().await;
    // Together the values exceed one response, and every tenth key is missing.
    let value = |n: usize| (!n.is_multiple_of(10)).then(|| format!("{n:02}").repeat(20_000));
    for n in 0..40 {
        if let Some(value) = value(n) {
            cluster.server(1).put(&format!("x{n}"), &value).await;
        }
    }
    cluster.network.delay(1, Duration::from_millis(10));
    let get = async |n: usize| {
        let request = Range { key: bytes(&format!("x{n}")), serializable: true, ..Range::default() };
        let found = cluster.store(1).range(request).await.expect("it is read").answer.kvs.pop();
        assert!(found.map(|kv| kv.value) == value(n).map(Into::into), "key {n}");
    };
    for (patience_ms, is_served) in [(5_000, true), (5, false)] {
        let (first, _) =
            join(timeout(Duration::from_millis(patience_ms), get(0)), join_all((1..40).map(&get))).await;
        assert_eq!(first.is_ok(), is_served);
    }
}
