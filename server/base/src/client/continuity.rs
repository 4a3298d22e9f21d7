//! Detects that a cluster's history has forked between two connections.
//!
//! A cluster that was restored, or forced after a lost quorum, may issue revisions again for other writes. A
//! resumed watch does not notice, and the cluster ID may be the same. So a new connection must also show the
//! most recently changed keys as the watch delivered them.
//!
//! The keys are a sample, because a hash of the whole store is too slow for every connection. A fork goes
//! undetected if it has left all of them in the same state, or if their revision has been compacted.

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use futures_util::future::try_join_all;
use parking_lot::Mutex;

use super::rpc::etcdserverpb::cluster_client::ClusterClient;
use super::{Client, ClientError, Result};
use crate::protocol::pb::etcdserverpb::{MemberListRequest, RangeRequest};
use crate::protocol::pb::mvccpb::{Event, KeyValue};

/// Maximum number of keys in the sample.
const KEYS_MAX: usize = 32;
/// A key with a longer value is compared only by its revisions and version.
const VALUE_BYTES_MAX: usize = 4096;

/// The identity and the newest changes of a cluster, as earlier connections saw them.
#[derive(Debug, Default)]
pub struct Continuity {
    cluster_id: OnceLock<u64>,
    /// The highest revision that a check has read.
    checked_revision: AtomicI64,
    sample: Mutex<Sample>,
}

#[derive(Debug, Default, Clone)]
struct Sample {
    /// The newest revision that was recorded, or 0.
    revision: i64,
    /// The state of distinct keys at `revision`, oldest change first. A deleted key has version 0.
    pairs: VecDeque<KeyValue>,
}

impl Continuity {
    /// The newest revision that was recorded, or 0.
    pub fn revision(&self) -> i64 {
        self.sample.lock().revision
    }

    /// Records complete revisions from a watch of all keys. Several watches may overlap or leave gaps.
    pub fn record(&self, events: &[Event]) {
        let mut sample = self.sample.lock();
        let known = sample.revision;
        for pair in events.iter().filter_map(|it| it.kv.as_ref()).filter(|it| it.mod_revision > known) {
            if pair.mod_revision > sample.revision + 1 {
                // The keys may have changed in the gap.
                sample.pairs.clear();
            }
            sample.revision = pair.mod_revision;
            sample.pairs.retain(|it| it.key != pair.key);
            if sample.pairs.len() == KEYS_MAX {
                sample.pairs.pop_front();
            }
            sample.pairs.push_back(sampled(pair));
        }
    }

    /// Checks, by linearizable reads, that the cluster of `client` has the recorded history.
    ///
    /// # Errors
    /// [`ClientError::Options`], which is never retried, if it has another; or the error of a read.
    pub(super) async fn check(&self, client: &Client) -> Result<()> {
        let forked = |cause: String| {
            Err(ClientError::Options(format!(
                "the history has forked: {cause}. The cluster was restored, recovered or forced to a new \
                 one, or {} belongs to another cluster",
                client.endpoint()
            )))
        };
        let Sample { revision, pairs } = self.sample.lock().clone();
        let seen = revision.max(self.checked_revision.load(Ordering::Relaxed));
        let no_key = RangeRequest { key: "\0".into(), count_only: true, ..RangeRequest::default() };
        let header = match client.kv().range(no_key).await {
            // A user may have only the keys that the command needs.
            Err(status) if status.code() == tonic::Code::PermissionDenied && revision == 0 => {
                let mut cluster = ClusterClient::new(client.connection.clone());
                cluster.member_list(MemberListRequest { linearizable: true }).await?.into_inner().header
            }
            response => response?.into_inner().header,
        };
        let header = header.unwrap_or_default();
        let cluster_id = *self.cluster_id.get_or_init(|| header.cluster_id);
        if header.cluster_id != cluster_id {
            return forked(format!("the cluster ID changed from {cluster_id:x} to {:x}", header.cluster_id));
        }
        // A member list has no revision.
        if (1..seen).contains(&header.revision) {
            return forked(format!("the revision fell from {seen} to {}", header.revision));
        }
        self.checked_revision.fetch_max(header.revision, Ordering::Relaxed);
        let reads: Vec<_> = pairs.iter().map(|pair| has(client, pair, revision)).collect();
        match try_join_all(reads).await {
            Ok(found) if found.contains(&false) => {
                forked(format!("the keys at revision {revision} have changed"))
            }
            Err(error) if !error.is_compacted() => Err(error),
            // A watch that needs compacted revisions fails by itself.
            _ => Ok(()),
        }
    }
}

/// Whether the key of the sampled `pair` is in that state at `revision`.
async fn has(client: &Client, pair: &KeyValue, revision: i64) -> Result<bool> {
    let (key, keys_only) = (pair.key.clone(), pair.value.is_empty());
    let request = RangeRequest { key, revision, keys_only, ..RangeRequest::default() };
    let found = client.kv().range(request).await?.into_inner().kvs;
    Ok(found.first().map_or(pair.version == 0, |found| sampled(found) == *pair))
}

/// The compared part of `pair`. It is a copy, which keeps no buffer of the connection alive. It lacks the
/// lease, which etcd omits with `keys_only`.
fn sampled(pair: &KeyValue) -> KeyValue {
    let value =
        if pair.value.len() > VALUE_BYTES_MAX { Bytes::new() } else { Bytes::copy_from_slice(&pair.value) };
    KeyValue { key: Bytes::copy_from_slice(&pair.key), value, lease: 0, ..*pair }
}
