//! Defines the output of applying a batch: writes for the engine, events for watches, and which parts of the
//! state changed.

use std::sync::Arc;

use crate::types::TxnId;
use bytes::Bytes;
use engine::batch::{Change, StoredOp};
use engine::compression::{Compression, Dictionary};
use engine::log::{Entry, GroupId};
use engine::{Engine, Revision, Space, Write};

use super::attachments::attachment;
use super::change::{KeyChange, LargeChange, StoredChanges, created};
use super::numbering::Numbering;

/// The location of an entry's body in this member's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BodyAt {
    /// Uid of the segment.
    pub segment: u32,
    /// Offset of the body's first byte.
    pub offset: u32,
}

impl BodyAt {
    pub fn of(entry: &Entry) -> Self {
        BodyAt { segment: entry.segment, offset: entry.body_offset }
    }
}

/// A batch's effect on a multi-part transaction.
#[derive(Debug)]
pub enum PartsEffect {
    /// The batch adds a part to the transaction. Its writes have main revision 0, since the revision is not assigned yet.
    Part(Vec<Write>),
    /// Commits all parts as the newest revision. `ops` is the number of key changes.
    End { ops: u32, change: LargeChange },
    /// The transaction is aborted.
    Void,
}

/// The rows of a slice that this member adopts or releases.
#[derive(Debug)]
pub struct Transfer {
    /// The revision at which the transfer is recorded in the index.
    pub at: Revision,
    /// The transaction whose rows this member adopts; `None` if it releases the rows.
    pub(super) adopts: Option<TxnId>,
    pub writes: Vec<Write>,
}

impl Transfer {
    /// Adopts or releases the rows in `engine`, which must be at the transfer's revision.
    pub fn apply(&self, engine: &Engine) {
        assert!(!self.writes.is_empty(), "the cut has not passed the rows of {self:?}");
        if self.adopts.is_some() {
            engine.adopt(&self.writes, self.at);
        } else {
            engine.apply(&self.writes, self.at.main);
        }
    }
}

/// The output of applying a valid batch.
#[derive(Debug, Default)]
pub struct Effects {
    /// Changes for the engine, in order.
    pub writes: Vec<Write>,
    /// Changes for watches, in order; collected only if the caller sets `want_events`. See [`Effects::take_events`].
    events: Vec<KeyChange>,
    /// The positions in `events` of the changes whose value is still compressed.
    compressed_events: Vec<(usize, Compression)>,
    /// Total size of the values of `compressed_events` after decompression.
    pub decompressed_bytes: usize,
    /// New dictionaries, to be added before the writes.
    pub(super) added_dictionaries: Vec<Arc<Dictionary>>,
    /// Dictionaries were added, superseded or retired.
    pub dictionaries: bool,
    /// The compaction revision, if it changed.
    pub compacted: Option<i64>,
    /// The wall time of the batch that set `compacted`.
    pub compacted_at_ms: u64,
    /// The TTL of each granted lease, in seconds.
    pub granted_ttls: Vec<i64>,
    /// Number of leases that were revoked or have expired.
    pub revoked_leases: u64,
    /// Whether the members changed, or the version that they must support.
    pub members: bool,
    /// Users, roles or sessions changed. Must be published before the writes.
    pub auth: bool,
    /// The admission policy changed.
    pub policy: bool,
    /// The range map or the placement changed, and must be published.
    pub ranges: bool,
    /// A cross-group transaction's locks were released.
    pub frees: bool,
    /// Created groups. Must be taken before the next batch is applied.
    pub born: Vec<GroupId>,
    /// Retired groups. Must be taken before the next batch is applied.
    pub retired: Vec<GroupId>,
    /// Retired groups whose log the history no longer needs. Must be taken before the next batch is applied.
    pub dropped: Vec<GroupId>,
    /// The effect on a multi-part transaction. Applied after all other effects. Must be taken before the next batch is applied.
    pub parts: Option<PartsEffect>,
    /// The batch's cuts, whose transactions must be read from their groups' logs. Must be taken before the next batch is applied.
    pub numbering: Option<Numbering>,
    /// The sets changed, or a slice moved. To be published before the next batch is applied.
    pub sets: bool,
    /// The slice rows to adopt or release. Applied after the writes, including those of the cuts.
    pub transfer: Option<Transfer>,
}

impl Effects {
    /// Adds a change of a key; `at` is the log location of its batch.
    pub fn write(&mut self, revision: Revision, stored: &StoredOp, at: BodyAt, want_events: bool) {
        let op = &stored.op;
        let mut write = Write {
            space: Space::Kv,
            key: op.key.clone(),
            revision,
            create: 0,
            version: 0,
            lease: 0,
            weight: op.change.weight(),
            value: stored.index_value(at.segment, at.offset),
        };
        if let Change::Put { create, version, lease, .. } = &op.change {
            write.create = created(*create, revision.main);
            write.version = *version;
            write.lease = *lease;
        }
        if op.old_lease != write.lease {
            if op.old_lease != 0 {
                self.writes.push(attachment(op.old_lease, &op.key, revision, -1));
            }
            if write.lease != 0 {
                self.writes.push(attachment(write.lease, &op.key, revision, 1));
            }
        }
        if want_events {
            if let Some(compression) = stored.compression {
                self.compressed_events.push((self.events.len(), compression));
                self.decompressed_bytes += compression.original_len() as usize;
            }
            self.events.push(KeyChange::of(revision.main, revision.sub, op));
        }
        self.writes.push(write);
    }

    pub fn add_dictionaries_to(&mut self, engine: &Engine) {
        self.added_dictionaries.drain(..).for_each(|added| engine.add_dictionary(added));
    }

    /// Fills compressed events from their uncompressed `originals`, so that the leader need not decompress values that it has just
    /// compressed. `originals` must be sorted by revision.
    pub fn use_originals(&mut self, originals: &[(Revision, Bytes)]) {
        self.compressed_events.retain(|(at, compression)| {
            let event = &mut self.events[*at];
            let revision = Revision { main: event.revision, sub: event.sub };
            let Ok(found) = originals.binary_search_by_key(&revision, |(revision, _)| *revision) else {
                return true;
            };
            let value = &originals[found].1;
            assert_eq!(
                value.len(),
                compression.original_len() as usize,
                "length of the value at {revision:?}"
            );
            // The original is a part of its connection's buffer, which an event must not keep in memory.
            event.put.as_mut().expect("it has a compressed value").value = Bytes::copy_from_slice(value);
            false
        });
    }

    /// Takes the changes for watches, without decompressing them. The engine must already have the dictionaries.
    ///
    /// # Errors
    /// Those of [`Engine::logged_value`].
    pub fn take_events(&mut self, engine: &Engine) -> engine::Result<StoredChanges> {
        let mut changes = std::mem::take(&mut self.events);
        let mut compressed = Vec::with_capacity(self.compressed_events.len());
        for (at, compression) in self.compressed_events.drain(..) {
            let KeyChange { revision, put, .. } = &mut changes[at];
            let stored = std::mem::take(&mut put.as_mut().expect("it has a compressed value").value);
            compressed.push((at, engine.logged_value(*revision, stored, compression)?));
        }
        Ok(StoredChanges { changes, compressed })
    }
}
