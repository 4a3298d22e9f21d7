//! Compares the target's history with the source's, and compacts it like the source's.
//!
//! INVARIANT: the target is compacted only after it has been verified as a copy.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use engine::KeyRange;
use raft::ImportedChange;
use tokio::sync::watch;

use super::{MirrorError, Result, source_error, target_error};
use crate::client::{ClientError, Failover};
use crate::diff;
use crate::follow::{FollowError, Follower};
use crate::protocol::pb::etcdserverpb::{CompactionRequest, HashKvResponse, RangeRequest};
use crate::protocol::pb::mvccpb::KeyValue;
use crate::scan::{Live, Snapshot, prefix_range};

/// How often the target is compacted to the source's compaction revision.
const COMPACT_EVERY: Duration = Duration::from_secs(60);
/// Number of revisions that [`sample`] reads.
const SAMPLED_REVISIONS: i64 = 32;

/// Watches the source's last changes up to `revision`, so that its connections detect a fork even if no
/// further change arrives before it.
pub(super) async fn sample(source: &Failover, revision: i64) -> Result<()> {
    let from = oldest(source, (revision - SAMPLED_REVISIONS).max(1), revision).await.map_err(source_error)?;
    let mut changes = Changes::start(source, from, revision, source_error)?;
    loop {
        match changes.next().await {
            Ok(Some(_)) => {}
            Ok(None) | Err(MirrorError::Source(FollowError::Compacted(_))) => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

/// Checks that both clusters have the same history up to `revision`, and returns the source's hash. It only
/// reads, and is much faster if both have the same compaction revision.
///
/// # Errors
/// [`MirrorError::NoCopy`] if they differ; [`FollowError::Compacted`] if one can no longer be read at
/// `revision`.
pub(super) async fn verify(source: &Failover, target: &Failover, revision: i64) -> Result<u32> {
    let (ours, theirs) = tokio::join!(hash(source, revision), hash(target, revision));
    let (ours, theirs) = (ours.map_err(source_error)?, theirs.map_err(target_error)?);
    if let (Some(ours), Some(theirs)) = (&ours, &theirs) {
        if ours.compact_revision == theirs.compact_revision {
            return if ours.hash == theirs.hash {
                Ok(ours.hash)
            } else {
                Err(MirrorError::NoCopy { revision })
            };
        }
        let compacted = ours.compact_revision.max(theirs.compact_revision).max(1);
        match compare_changes(source, target, compacted, revision).await {
            // Another compaction has begun; the keys decide.
            Ok(()) | Err(MirrorError::Source(FollowError::Compacted(_))) => {}
            Err(error) => return Err(error),
        }
    }
    tracing::info!(revision, "the hashes cover different compactions; comparing all keys instead");
    let (before, after) = (Keys(source, revision, source_error), Keys(target, revision, target_error));
    if diff::compare(&before, &after, &[prefix_range(b"")], &mut |_| ()).await? != diff::Counts::default() {
        return Err(MirrorError::NoCopy { revision });
    }
    let ours = if ours.is_some() { ours } else { hash(source, 0).await.map_err(source_error)? };
    Ok(ours.ok_or(FollowError::Compacted(revision))?.hash)
}

/// Periodically compacts the target to the source's compaction revision.
pub(super) async fn follow_compactions(
    (source, target): (Failover, Failover),
    confirmed: &watch::Sender<i64>,
) -> Result<Infallible> {
    let mut compacted = 1;
    loop {
        let newest = *confirmed.borrow();
        compacted = copy_compaction(&source, &target, compacted, newest).await?;
        tokio::time::sleep(COMPACT_EVERY).await;
    }
}

/// Compacts the target, which has the revisions from `compacted` to `newest`, as far as the source. Returns
/// the new value of `compacted`.
pub(super) async fn copy_compaction(
    source: &Failover,
    target: &Failover,
    compacted: i64,
    newest: i64,
) -> Result<i64> {
    let received = source.continuity().revision().max(newest);
    let oldest = oldest(source, compacted, received + 1).await.map_err(source_error)?;
    // A compaction beyond the received changes may be the revision bump of a new history.
    if oldest > received || oldest.min(newest) <= compacted {
        return Ok(compacted);
    }
    compact(target, oldest.min(newest)).await?;
    Ok(oldest.min(newest))
}

/// Checks that both clusters have the same changes after `from`, up to `revision`.
async fn compare_changes(source: &Failover, target: &Failover, from: i64, revision: i64) -> Result<()> {
    let mut ours = Changes::start(source, from, revision, source_error)?;
    let mut theirs = Changes::start(target, from, revision, target_error)?;
    loop {
        match (ours.next().await?, theirs.next().await?) {
            (None, None) => return Ok(()),
            (ours, theirs) if ours != theirs => return Err(MirrorError::NoCopy { revision }),
            _ => {}
        }
    }
}

/// A cluster's past changes, one at a time.
struct Changes {
    follower: Follower,
    unread: VecDeque<ImportedChange>,
    /// The last revision to return.
    to: i64,
    failed: fn(ClientError) -> MirrorError,
}

impl Changes {
    /// Reads the changes after `from`, up to `to`. `failed` converts the cluster's errors.
    fn start(
        cluster: &Failover,
        from: i64,
        to: i64,
        failed: fn(ClientError) -> MirrorError,
    ) -> Result<Changes> {
        Ok(Changes { follower: Follower::start(cluster, from, None)?, unread: VecDeque::new(), to, failed })
    }

    async fn next(&mut self) -> Result<Option<ImportedChange>> {
        if self.unread.is_empty() && self.follower.revision() < self.to {
            self.unread = match self.follower.next().await {
                Err(FollowError::Store(error)) => return Err((self.failed)(error)),
                changes => changes?.into(),
            };
        }
        Ok(self.unread.pop_front().filter(|change| change.revision.main <= self.to))
    }
}

/// A cluster, the revision at which its keys are read, and the function that converts its errors.
struct Keys<'a>(&'a Failover, i64, fn(ClientError) -> MirrorError);

impl Snapshot for Keys<'_> {
    type Error = MirrorError;

    async fn page(&self, range: &KeyRange, limit: usize) -> Result<Vec<KeyValue>> {
        let &Keys(cluster, revision, failed) = self;
        match (Live { cluster, revision, keys_only: false }).page(range, limit).await {
            Ok(page) => Ok(page),
            Err(error) if error.is_compacted() => Err(FollowError::Compacted(revision).into()),
            Err(error) => Err(failed(error)),
        }
    }

    fn has_values(&self) -> bool {
        true
    }
}

async fn compact(target: &Failover, revision: i64) -> Result<()> {
    let request = CompactionRequest { revision, physical: true };
    match target.call_untimed(async |client| Ok(client.kv().compact(request).await?)).await {
        Err(error) if !error.is_compacted() => Err(target_error(error)),
        _ => Ok(()),
    }
}

/// The oldest revision between `from` and `to` that can still be read, or `to`. No request reports it, so it
/// is searched for.
async fn oldest(cluster: &Failover, mut from: i64, mut to: i64) -> std::result::Result<i64, ClientError> {
    while from < to {
        let revision = from + (to - from) / 2;
        let no_key = RangeRequest { key: "\0".into(), revision, ..RangeRequest::default() };
        match cluster.range(no_key).await {
            Ok(_) => to = revision,
            Err(error) if error.is_compacted() => from = revision + 1,
            Err(error) => return Err(error),
        }
    }
    Ok(from)
}

/// The cluster's HashKV at `revision`; `None` if that is compacted. etcd 3.4 reports the compaction revision
/// itself as compacted too.
async fn hash(cluster: &Failover, revision: i64) -> std::result::Result<Option<HashKvResponse>, ClientError> {
    match cluster.hash_kv(revision).await {
        Err(error) if error.is_compacted() => Ok(None),
        hashed => hashed.map(Some),
    }
}
