//! A snapshot being made. Most of the work is the sum.

use std::collections::VecDeque;

use bytes::BytesMut;
use prost::Message as _;
use raft::{HistoryRead, PastChange, WholeRead};
use ring::digest::{self, SHA256};
use tokio::sync::mpsc;

use super::super::hash::put_stored_key;
use super::super::{rows, translate};
use super::buckets;
use crate::api::stalled::send_unless_stalled;
use crate::bolt::{Database, KEY_BYTES_MAX, PAGE_BYTES, Plan};
use crate::protocol::pb::etcdserverpb::SnapshotResponse;
use crate::protocol::version;

/// Bytes of the file in a message.
const BLOB_BYTES: usize = 64 * 1024;

/// The next message; `None` behind the last.
pub(super) type Answer = raft::Result<Option<SnapshotResponse>>;

/// Makes a snapshot of `whole`, until the client has all, or has given up. No more is made than the channel takes.
pub(super) async fn make(whole: WholeRead, answers: mpsc::Sender<Answer>) {
    let made = async {
        let mut making = Making::new(whole).await?;
        while let Some(answer) = making.next().await? {
            if !send_unless_stalled(&answers, Ok(Some(answer))).await {
                return Err(raft::Error::Timeout);
            }
        }
        Ok(None)
    };
    tokio::select! {
        end = made => drop(answers.send(end).await),
        () = answers.closed() => {}
    }
}

/// A file being made.
struct Making {
    file: Database,
    history: HistoryRead,
    /// Bytes of the file not yet sent.
    left: u64,
    /// The next of them.
    ready: BytesMut,
    /// Changes that were read and are not yet in a leaf, as items.
    changes: VecDeque<(Vec<u8>, Vec<u8>)>,
    /// The next leaf, and its page.
    leaf: usize,
    page: u64,
    /// Of what was sent; `None` once it was sent itself.
    sum: Option<digest::Context>,
}

impl Making {
    /// Plans the file.
    async fn new(mut whole: WholeRead) -> raft::Result<Making> {
        let mut plan = Plan::default();
        let mut key = Vec::new();
        let measured = whole.history.measure(|revision, deleted, size| {
            key.clear();
            put_stored_key(revision, deleted, &mut key);
            plan.add(&key, rows::pair_len(size));
        });
        measured.await?;
        let buckets = buckets(&whole);
        // Not an error: the snapshot is complete, and it may be the only backup.
        for bucket in buckets.iter().filter(|bucket| bucket.has_oversized_key()) {
            tracing::warn!(
                bucket = bucket.name,
                limit_bytes = KEY_BYTES_MAX,
                "snapshot has a user or role name above etcd's limit; delete that user or role before moving to etcd"
            );
        }
        let file = Database::new("key", plan, buckets);
        Ok(Making {
            left: file.len,
            ready: BytesMut::from(&file.head[..]),
            page: file.large.first(),
            leaf: 0,
            file,
            history: whole.history,
            changes: VecDeque::new(),
            sum: Some(digest::Context::new(&SHA256)),
        })
    }

    /// The next message; `None` at the end.
    async fn next(&mut self) -> raft::Result<Option<SnapshotResponse>> {
        let answer = |remaining_bytes, blob| SnapshotResponse {
            header: None,
            remaining_bytes,
            blob,
            version: version::STORAGE.to_owned(),
        };
        if self.left == 0 {
            // The sum comes by itself, after all that it is of.
            return Ok(self.sum.take().map(|sum| answer(0, sum.finish().as_ref().to_vec().into())));
        }
        while self.ready.len() < BLOB_BYTES && (self.ready.len() as u64) < self.left {
            self.prepare().await?;
        }
        let blob = self.ready.split_to(BLOB_BYTES.min(self.ready.len())).freeze();
        self.left -= blob.len() as u64;
        if let Some(sum) = &mut self.sum {
            sum.update(&blob);
        }
        Ok(Some(answer(self.left, blob)))
    }

    /// Makes more of the file: a leaf, or all that comes after the last.
    async fn prepare(&mut self) -> raft::Result<()> {
        let large = &self.file.large;
        if self.leaf == large.leaves() {
            self.ready.extend_from_slice(&std::mem::take(&mut self.file.tail));
            return Ok(());
        }
        let count = large.items(self.leaf);
        while self.changes.len() < count {
            let changes = self.history.next().await?.expect("as many changes as were measured");
            self.changes.extend(changes.into_iter().map(item));
        }
        let items: Vec<_> = self.changes.drain(..count).collect();
        let mut leaf = Vec::with_capacity(PAGE_BYTES);
        self.page = large.write_leaf(self.leaf, self.page, &items, &mut leaf);
        self.leaf += 1;
        self.ready.extend_from_slice(&leaf);
        Ok(())
    }
}

/// A change as etcd stores it.
fn item(change: PastChange) -> (Vec<u8>, Vec<u8>) {
    let mut key = Vec::with_capacity(18);
    put_stored_key(change.revision, change.deleted, &mut key);
    (key, translate::pair(change.pair).encode_to_vec())
}
