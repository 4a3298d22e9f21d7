//! The event log's entries for replica sets and moves.

use std::time::Duration;

use raft::activity::Query;
use raft::request::RangeChange;
use tokio::time::sleep;

use super::{add_set, move_range, six};

/// This wait is longer than a tick of the event log, in virtual time.
const OBSERVED_WITHIN: Duration = Duration::from_secs(2);

#[tokio::test(start_paused = true)]
async fn sets_and_moves_are_reported() {
    let mut cluster = six().await;
    cluster.server(1).put("x", "v").await;
    sleep(OBSERVED_WITHIN).await;
    let store = cluster.store(1).clone();
    store.pace_moves(Some(true), None).await.unwrap();
    store.range_change(RangeChange::Move { key: "a".into(), to: 2 }).await.unwrap();
    sleep(OBSERVED_WITHIN).await;
    store.cancel_moves().await.unwrap();
    store.range_change(RangeChange::Move { key: "m".into(), to: 1 }).await.unwrap();
    sleep(OBSERVED_WITHIN).await;
    store.pace_moves(Some(false), None).await.unwrap();
    sleep(OBSERVED_WITHIN).await;
    move_range(&cluster, "m", 2).await;
    let set = add_set(&mut cluster).await;
    for is_draining in [true, false] {
        store.drain_set(set, is_draining).await.unwrap();
        sleep(OBSERVED_WITHIN).await;
    }
    store.remove_set(set).await.unwrap();
    sleep(OBSERVED_WITHIN).await;

    let query = Query { limit: raft::activity::ROWS_MAX, ..Default::default() };
    let events = store.activity(&query).await.unwrap().events;
    let events = events.iter().filter(|event| ["set", "move"].contains(&event.kind.as_str()));
    let mut texts: Vec<_> = events.map(|event| event.text.as_str()).collect();
    texts.sort_unstable();
    texts.dedup();
    assert_eq!(
        texts,
        [
            r#"move of the range at "" to replica set 1 cancelled"#,
            r#"move of the range at "" to replica set 1 started"#,
            r#"move of the range at "m" to replica set 0 finished"#,
            r#"move of the range at "m" to replica set 0 started"#,
            r#"move of the range at "m" to replica set 1 finished"#,
            r#"move of the range at "m" to replica set 1 started"#,
            "replica set 1 was added",
            "replica set 2 is draining",
            "replica set 2 is no longer draining",
            "replica set 2 was added",
            "replica set 2 was removed",
        ]
    );
}
