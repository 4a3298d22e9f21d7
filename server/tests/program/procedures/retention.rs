//! Periodic compaction on a member that is restarted more often than its retention.

use std::time::{Duration, Instant};

use server_base::protocol::pb::etcdserverpb as pb;
use tonic::Code;

use super::SHARED_FLAGS;
use crate::common::hosts::Hosts;

const RETENTION: Duration = Duration::from_secs(6);
const UPTIME: Duration = Duration::from_secs(2);

async fn is_compacted(hosts: &Hosts, revision: i64) -> bool {
    let get = pb::RangeRequest { key: "key".into(), revision, ..Default::default() };
    let response = hosts.connect(0).await.kv().range(get).await;
    response.is_err_and(|status| status.code() == Code::OutOfRange)
}

#[tokio::test]
#[ignore = "slow"]
async fn history_is_compacted_although_no_uptime_reaches_the_retention() {
    let (mut hosts, began) = (Hosts::new(SHARED_FLAGS), Instant::now());
    // Each revision, with a time before it was written.
    let mut written = Vec::new();
    loop {
        assert!(began.elapsed() < 10 * RETENTION, "nothing is compacted");
        hosts.start(0, 1, &format!("--auto-compaction-retention={}s", RETENTION.as_secs()));
        let (started, mut pace) = (Instant::now(), tokio::time::interval(UPTIME / 20));
        while started.elapsed() < UPTIME {
            pace.tick().await;
            written.push((Instant::now(), hosts.put(0, "key", "value").await));
        }
        if is_compacted(&hosts, written[0].1).await {
            break;
        }
        hosts.stop(0);
    }
    for (at, revision) in written {
        assert!(!is_compacted(&hosts, revision).await || at.elapsed() >= RETENTION, "revision {revision}");
    }
}
