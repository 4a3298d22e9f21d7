//! Generates the bbolt file of a snapshot as a stream of messages, followed by its checksum.
//!
//! The leaves are made in chunks, on any thread. Values are decompressed straight into their pages.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use engine::Revision;
use raft::{HistoryRead, StoredRows, WholeRead};
use ring::digest::{self, SHA256};
use tokio::sync::mpsc;

use super::super::read_ahead::ReadAhead;
use super::super::rows;
use super::buckets;
use crate::api::stalled::send_unless_stalled;
use crate::bolt::{Database, KEY_BYTES_MAX, Layout, Plan};
use crate::protocol::pb::etcdserverpb::SnapshotResponse;
use crate::protocol::stored::{put_stored_key, stored_key_len};
use crate::protocol::version;

/// Maximum bytes of the snapshot file in one message, and in a chunk of several leaves. Each may cost the wake-up
/// of another thread.
const BLOB_BYTES: usize = 256 * 1024;

/// An item on the snapshot's channel: the next message, `None` after the last message, or an error.
pub(super) type Answer = raft::Result<Option<SnapshotResponse>>;

/// The result of [`HistoryRead::next_stored`].
type Changes = (StoredRows, Vec<(Revision, bool)>);

/// The read-ahead jobs that encode chunks.
type Ahead = ReadAhead<raft::Result<Bytes>>;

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
    layout: Arc<Layout>,
    /// The pages after the last leaf.
    tail: Vec<u8>,
    history: HistoryRead,
    ahead: Ahead,
    /// Number of bytes of the snapshot file that remain to be sent.
    left: u64,
    /// Bytes that were generated but not yet sent.
    ready: Bytes,
    /// The changes that were read last. The last `unused` of them are in no chunk yet.
    changes: Option<Arc<Changes>>,
    unused: usize,
    /// The index of the first leaf that is in no chunk yet. `page` is its page number.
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
            ready: file.head.into(),
            page: file.large.first(),
            leaf: 0,
            layout: Arc::new(file.large),
            tail: file.tail,
            history: whole.history,
            ahead,
            changes: None,
            unused: 0,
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
        if self.ready.is_empty() {
            self.ready = self.next_pages().await?;
        }
        let blob = self.ready.split_to(BLOB_BYTES.min(self.ready.len()));
        self.left -= blob.len() as u64;
        if let Some(sum) = &mut self.sum {
            sum.update(&blob);
        }
        Ok(Some(answer(self.left, blob)))
    }

    /// The next chunk, or everything after the last leaf.
    async fn next_pages(&mut self) -> raft::Result<Bytes> {
        while self.leaf < self.layout.leaves() && self.ahead.has_room() {
            let chunk = self.read_chunk().await?;
            // A copy costs less than a handover to another core.
            if self.ahead.is_empty() && !chunk.changes.iter().any(|changes| changes.0.is_compressed()) {
                return chunk.encode();
            }
            self.ahead.push(chunk.bytes, move || chunk.encode());
        }
        while !self.ahead.is_empty() {
            if let Some(chunk) = self.ahead.step() {
                return chunk;
            }
        }
        assert_eq!(self.tail.len() as u64, self.left, "bytes after the last leaf");
        Ok(std::mem::take(&mut self.tail).into())
    }

    /// Reads the changes of the next leaves.
    async fn read_chunk(&mut self) -> raft::Result<Chunk> {
        let (layout, first, page) = (Arc::clone(&self.layout), self.leaf, self.page);
        let (mut bytes, mut items) = (0, 0);
        while self.leaf < layout.leaves() && (bytes == 0 || bytes + layout.bytes(self.leaf) <= BLOB_BYTES) {
            bytes += layout.bytes(self.leaf);
            items += layout.items(self.leaf);
            self.page = layout.page_after(self.leaf, self.page);
            self.leaf += 1;
        }
        let mut changes = Vec::from_iter(self.changes.take());
        let skipped = changes.first().map_or(0, |changes| changes.1.len() - self.unused);
        while self.unused < items {
            let next = self.history.next_stored().await?.expect("as many changes as were measured");
            self.unused += next.1.len();
            changes.push(Arc::new(next));
        }
        (self.changes, self.unused) = (changes.last().cloned(), self.unused - items);
        Ok(Chunk { layout, leaves: first..self.leaf, page, bytes, changes, skipped })
    }
}

/// Consecutive leaves that were read, but not yet encoded.
struct Chunk {
    layout: Arc<Layout>,
    leaves: Range<usize>,
    /// The page number of the first leaf.
    page: u64,
    bytes: usize,
    /// The leaves' changes, after `skipped` others.
    changes: Vec<Arc<Changes>>,
    skipped: usize,
}

impl Chunk {
    fn encode(&self) -> raft::Result<Bytes> {
        let all = self.changes.iter().flat_map(|changes| {
            let (stored, revisions) = &**changes;
            stored.rows().iter().zip(revisions).map(move |(row, &at)| (stored, row, at))
        });
        let (mut rest, mut items) = (all.skip(self.skipped), Vec::new());
        let (mut out, mut page) = (Vec::with_capacity(self.bytes), self.page);
        for leaf in self.leaves.clone() {
            items.clear();
            items.extend(rest.by_ref().take(self.layout.items(leaf)));
            let lens = items
                .iter()
                .map(|&(_, row, (_, deleted))| (stored_key_len(deleted), rows::pair_len(&row.size)));
            let put_items = |out: &mut Vec<u8>| {
                items.iter().try_for_each(|&(stored, row, (revision, deleted))| {
                    put_stored_key(revision, deleted, out);
                    rows::put_row(stored, row, out)
                })
            };
            self.layout.write_leaf((leaf, page), lens, put_items, &mut out)?;
            page = self.layout.page_after(leaf, page);
        }
        Ok(out.into())
    }
}
