//! Generates the bbolt file of a snapshot as a stream of messages, followed by its checksum. Computing the
//! checksum is most of the work.

use std::collections::VecDeque;

use bytes::Bytes;
use engine::Revision;
use raft::{HistoryRead, StoredRow, StoredRows, WholeRead};
use ring::digest::{self, SHA256};
use tokio::sync::mpsc;

use super::super::read_ahead::ReadAhead;
use super::super::rows;
use super::buckets;
use crate::api::stalled::send_unless_stalled;
use crate::bolt::{Database, KEY_BYTES_MAX, Plan};
use crate::protocol::pb::etcdserverpb::SnapshotResponse;
use crate::protocol::stored::put_stored_key;
use crate::protocol::version;

/// Maximum bytes of the snapshot file in one message.
const BLOB_BYTES: usize = 64 * 1024;

/// An item on the snapshot's channel: the next message, `None` after the last message, or an error.
pub(super) type Answer = raft::Result<Option<SnapshotResponse>>;

/// The bbolt key and value under which etcd stores one change.
type Item = (Vec<u8>, Vec<u8>);

/// The read-ahead jobs that decompress changes and encode them as bbolt items.
type Ahead = ReadAhead<raft::Result<Vec<Item>>>;

/// Streams a snapshot of `whole` until it is complete or the client disconnects or stalls. The channel
/// applies backpressure.
pub(super) async fn make(whole: WholeRead, ahead: Ahead, answers: mpsc::Sender<Answer>) {
    let made = async {
        let mut making = Making::new(whole, ahead).await?;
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

/// The state of a snapshot file that is being generated.
struct Making {
    file: Database,
    history: HistoryRead,
    is_read: bool,
    ahead: Ahead,
    /// Number of bytes of the snapshot file that remain to be sent.
    left: u64,
    /// Bytes that were generated but not yet sent.
    ready: Bytes,
    /// Encoded changes that have not been written to a leaf yet.
    changes: VecDeque<Item>,
    /// The index of the next leaf to write. `page` is its page number.
    leaf: usize,
    page: u64,
    /// Checksum of the bytes sent so far; `None` once the checksum itself has been sent.
    sum: Option<digest::Context>,
}

impl Making {
    /// Computes the layout of the snapshot file.
    async fn new(mut whole: WholeRead, ahead: Ahead) -> raft::Result<Making> {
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
            ready: Bytes::copy_from_slice(&file.head),
            page: file.large.first(),
            leaf: 0,
            file,
            history: whole.history,
            is_read: false,
            ahead,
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
            // The checksum is a separate, final message.
            return Ok(self.sum.take().map(|sum| answer(0, sum.finish().as_ref().to_vec().into())));
        }
        if self.ready.len() < BLOB_BYTES {
            // With room for the leaf that crosses the end of the blob.
            let mut ready = Vec::with_capacity(BLOB_BYTES + BLOB_BYTES / 2);
            ready.extend_from_slice(&self.ready);
            while ready.len() < BLOB_BYTES && (ready.len() as u64) < self.left {
                self.prepare(&mut ready).await?;
            }
            self.ready = ready.into();
        }
        let blob = self.ready.split_to(BLOB_BYTES.min(self.ready.len()));
        self.left -= blob.len() as u64;
        if let Some(sum) = &mut self.sum {
            sum.update(&blob);
        }
        Ok(Some(answer(self.left, blob)))
    }

    /// Appends the next part of the file: one leaf, or everything after the last leaf.
    async fn prepare(&mut self, out: &mut Vec<u8>) -> raft::Result<()> {
        if self.leaf == self.file.large.leaves() {
            out.extend_from_slice(&std::mem::take(&mut self.file.tail));
            return Ok(());
        }
        let count = self.file.large.items(self.leaf);
        while self.changes.len() < count {
            self.read_changes().await?;
        }
        let items: Vec<_> = self.changes.drain(..count).collect();
        self.page = self.file.large.write_leaf(self.leaf, self.page, &items, out);
        self.leaf += 1;
        Ok(())
    }

    /// Fills the read-ahead queue from the history, runs at most one job, and appends the oldest job's result
    /// to `changes` if it is ready.
    async fn read_changes(&mut self) -> raft::Result<()> {
        while !self.is_read && self.ahead.has_room() {
            match self.history.next_stored().await? {
                Some((stored, revisions)) => {
                    let bytes = stored.rows().iter().map(|row| rows::pair_len(&row.size)).sum();
                    self.ahead.push(bytes, move || items(&stored, &revisions));
                }
                None => self.is_read = true,
            }
        }
        assert!(!self.ahead.is_empty(), "fewer changes than were measured");
        self.changes.extend(self.ahead.step().transpose()?.into_iter().flatten());
        Ok(())
    }
}

fn items(stored: &StoredRows, revisions: &[(Revision, bool)]) -> raft::Result<Vec<Item>> {
    let item = |(row, &(revision, deleted)): (&StoredRow, &(Revision, bool))| {
        let (mut key, mut pair) = (Vec::with_capacity(18), Vec::with_capacity(rows::pair_len(&row.size)));
        put_stored_key(revision, deleted, &mut key);
        rows::put_row(stored, row, &mut pair).map(|()| (key, pair))
    };
    stored.rows().iter().zip(revisions).map(item).collect()
}
