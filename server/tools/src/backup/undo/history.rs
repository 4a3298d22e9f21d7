//! Reads deletions and the times of revisions from the uncompacted history of a running cluster.
//!
//! Deletions are found with a watch, which needs only read permission for the keys and works on etcd too. The
//! times of revisions come from Keelson's `KeyHistory` call.

use std::time::Duration;

use bytes::Bytes;
use engine::KeyRange;
use futures_util::{StreamExt as _, stream};
use raft::Deletion;
use tonic::Status;

use super::view::USE_BACKUPS;
use crate::backup::{BackupError, Result};
use crate::client::{Client, Failover};
use crate::protocol::pb::etcdserverpb as pb;
use crate::protocol::pb::etcdserverpb::watch_request::RequestUnion;
use crate::protocol::pb::keelsonpb::{KeyHistoryRequest, KeyHistoryResponse};
use crate::scan::{on_wire, prefix_range};

/// The interval of watch progress requests. They are repeated because etcd ignores them while a watch catches
/// up.
const PROGRESS_EVERY: Duration = Duration::from_millis(100);

/// Reads the cluster's current revision, with a request that needs no permission outside `range`.
pub(super) async fn newest(cluster: &Failover, range: &KeyRange) -> Result<i64> {
    let request = pb::RangeRequest { key: range.start.clone(), count_only: true, ..Default::default() };
    Ok(cluster.range(request).await?.header.map_or(0, |header| header.revision))
}

/// The deletions in `range` after the oldest readable revision and up to `revision`, oldest first and without
/// their times. Also returns that oldest revision.
pub(super) async fn deletions(
    cluster: &Failover,
    range: &KeyRange,
    revision: i64,
) -> Result<(Vec<Deletion>, i64)> {
    let filter = Some(pb::watch_create_request::FilterType::Noput);
    let (events, oldest) =
        cluster.call_untimed(async |client| Ok(events(&client, range, (1, revision), filter).await?)).await?;
    let readable = events.into_iter().filter(|(revision, _)| *revision > oldest);
    Ok((readable.map(|(revision, key)| Deletion { key, revision, time_ms: 0 }).collect(), oldest))
}

/// When `key` was changed at `revision`, in Unix milliseconds; 0 if that is unknown.
pub(super) async fn time_of_change(cluster: &Failover, key: &Bytes, revision: i64) -> Result<u64> {
    Ok(key_history(cluster, key.clone(), revision).await?.versions.first().map_or(0, |it| it.time_ms))
}

/// The revision that was the newest at a time. Bisects, and so assumes that the leader's clock was not set
/// back.
pub(super) async fn revision_at(cluster: &Failover, time_ms: u64) -> Result<i64> {
    let bounds = key_history(cluster, "\0".into(), 0).await?;
    let (mut low, mut high) = (bounds.compact_revision.max(1), bounds.header.map_or(0, |it| it.revision));
    while low < high {
        let middle = high - (high - low) / 2;
        // Only the oldest revisions lack a time: imported and compacted ones.
        if time_of(cluster, middle).await?.is_none_or(|written_ms| written_ms <= time_ms) {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    if low == 1 || time_of(cluster, low).await?.is_some_and(|written_ms| written_ms <= time_ms) {
        return Ok(low);
    }
    Err(BackupError::NotThere(format!(
        "that time has been compacted in the cluster, which has times only after revision {low}; {USE_BACKUPS}"
    )))
}

async fn time_of(cluster: &Failover, revision: i64) -> Result<Option<u64>> {
    let all = prefix_range(b"");
    let (events, _) = cluster
        .call_untimed(async |client| Ok(events(&client, &all, (revision, revision), None).await?))
        .await?;
    let Some((_, key)) = events.last() else { return Ok(None) };
    Ok(Some(time_of_change(cluster, key, revision).await?).filter(|time_ms| *time_ms > 0))
}

async fn key_history(cluster: &Failover, key: Bytes, revision: i64) -> Result<KeyHistoryResponse> {
    let request = KeyHistoryRequest { key, limit: 1, revision };
    let response = cluster.call(async |client| Ok(client.space().key_history(request.clone()).await?)).await;
    response.map(tonic::Response::into_inner).map_err(|error| {
        BackupError::NotThere(format!(
            "cannot look up a time in the cluster ({error}); specify a revision instead"
        ))
    })
}

/// The revision and key of each event among the uncompacted revisions `from..=to`. Also returns the oldest
/// readable revision, if that is above `from`; otherwise `from`.
async fn events(
    client: &Client,
    range: &KeyRange,
    (mut from, to): (i64, i64),
    filter: Option<pb::watch_create_request::FilterType>,
) -> std::result::Result<(Vec<(i64, Bytes)>, i64), Status> {
    let (mut events, mut oldest) = (Vec::new(), from);
    while from <= to {
        let ((key, range_end), filters) = (on_wire(range), filter.into_iter().map(i32::from).collect());
        let create =
            pb::WatchCreateRequest { key, range_end, start_revision: from, filters, ..Default::default() };
        let progress = stream::repeat(()).then(|()| async {
            tokio::time::sleep(PROGRESS_EVERY).await;
            RequestUnion::ProgressRequest(pb::WatchProgressRequest {})
        });
        let requests = stream::iter([RequestUnion::CreateRequest(create)]).chain(progress);
        let requests = requests.map(|request| pb::WatchRequest { request_union: Some(request) });
        let mut responses = client.watch().watch(requests).await?.into_inner();
        while from <= to {
            let response =
                responses.message().await?.ok_or_else(|| Status::unavailable("the watch was closed"))?;
            if response.compact_revision > 0 {
                (oldest, from) = (response.compact_revision, response.compact_revision.max(from + 1));
                break;
            }
            if response.canceled {
                return Err(Status::failed_precondition(response.cancel_reason));
            }
            if response.events.is_empty() && !response.created {
                from = from.max(response.header.map_or(0, |header| header.revision + 1));
            }
            for pair in response.events.into_iter().filter_map(|event| event.kv) {
                from = pair.mod_revision + 1;
                if pair.mod_revision <= to {
                    events.push((pair.mod_revision, pair.key));
                }
            }
        }
    }
    Ok((events, oldest))
}
