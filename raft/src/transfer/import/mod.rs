//! Builds a new store from another store's data: its keys with their revisions and history, leases, users and
//! roles.
//!
//! Revisions at or below the compaction revision have gaps. Those versions are written directly to the index,
//! as a compaction would have left them, and their values go into log entries that are never replicated or
//! replayed. Later revisions are contiguous and become ordinary batches, so watches read their history from
//! the log as usual.
//!
//! INVARIANT: the same input produces the same log, entry for entry, so members that import the same data
//! form a cluster. The cluster ID includes a checksum of the input, so they reject a member that imported
//! other data: raft would never repair a difference outside the log.
//!
//! The identity file is written last. Until then the directory is rejected at startup, whatever interrupted
//! the import.
//!
//! * `finish` makes the store that of a new cluster: its revision, policies, version and ID.
//! * `tail` replays the requests that the source had committed but not yet applied.
//! * `unstarted` changes the member list before the first start.
//! * `sets` limits each member's import to the keys of its own replica set.
//! * `compression` compresses the imported values.
//! * `sizes` checks that each replica set has room for its keys.
//! * `successor` keeps a cluster's configuration and compressed values, for a recovery.

mod compression;
mod finish;
mod sets;
mod sizes;
mod successor;
mod tail;
mod unstarted;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use crc32fast::Hasher;
use engine::batch::{Change, Encoder, Header, Op};
use engine::compression::{Compression, CompressionOptions, Compressor};
use engine::disk::Disk;
use engine::{Applied, Engine, Options, Revision, Scratch, Space, Write};

use super::loader::{LOAD_BYTES, Loader, append_entries, flush_steps, without_preallocation};
use crate::consensus::{StoredState, founding};
use crate::local::identity::Identity;
use crate::read::GrantedLease;
use crate::state::{Auth, BodyAt, Effects, HomeState, Note, attachment};
use crate::types::auth::Accounts;
use crate::types::request::KeyValue;
use crate::types::{Error, HOME, Result};

pub use finish::FinishOptions;
use finish::Inherited;
pub(super) use finish::bumped;
pub use tail::{Asker, ImportTail, LoggedRequest};
pub use unstarted::Unstarted;

/// The term of all imported entries; the first leader's is higher.
const TERM: u64 = 1;

/// A change of a key in the source store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportedChange {
    /// The revision of the change.
    pub revision: Revision,
    /// The key-value pair after the change; only the key for a deletion.
    pub pair: KeyValue,
    /// Whether the change deleted the key.
    pub deleted: bool,
}

/// Builds a member's store from another store's changes. If the identity has a
/// [replication factor](Identity::replication_factor), the import receives the changes of all sets, keeps
/// only its own set's, and ends compacted at the last revision.
pub struct Import {
    disk: Arc<dyn Disk>,
    engine: Engine,
    identity: Identity,
    stored: StoredState,
    inherited: Inherited,
    /// The checksum of the imported data: the log, and the changes that are not in it.
    checksum: Hasher,
    /// The revision of the last change added.
    last: Revision,
    /// Number of changes added.
    changes: u64,
    /// Whether a change above the compaction revision was added.
    has_history: bool,
    /// The revision up to which the source has at most one change of each key; 0 if that is unknown.
    unique_upto: i64,
    /// Buffers the changes at or below the compaction revision.
    loader: Loader,
    compressor: Compressor,
    /// The size of each replica set, for the quota check; `None` without a quota, and after the check.
    set_sizes: Option<sizes::SetSizes>,
    /// The batch being built.
    batch: Encoder,
    /// The sequence number of the next batch.
    seq: u64,
    /// The revision of the transaction being collected in `ops`.
    revision: i64,
    ops: Vec<Op>,
    /// For each key in `ops` whose value the source had compressed: the value, and its compressed form.
    frames: BTreeMap<Bytes, (Bytes, (Vec<u8>, Compression))>,
    /// For each key with changes that the engine does not have yet: its lease, or `None` if it is deleted.
    recent: BTreeMap<Bytes, Option<i64>>,
}

impl std::fmt::Debug for Import {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Import").field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl Import {
    /// Starts a store in an empty directory. `compacted` is the source's compaction revision, 0 if there was
    /// none.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn begin(
        disk: Arc<dyn Disk>,
        options: Options,
        identity: Identity,
        compacted: i64,
        leases: &[GrantedLease],
        accounts: Accounts,
    ) -> Result<Import> {
        let engine = Engine::open(Arc::clone(&disk), without_preallocation(options))?.engine;
        let mut home = HomeState::default();
        home.auth = Auth::of(accounts);
        if compacted > 0 {
            home.compacted = compacted;
        }
        if identity.replication_factor().is_some() {
            sets::found(&mut home, &identity);
        }
        for lease in leases {
            home.leases.start_with(lease.id, lease.ttl_seconds, lease.left_seconds);
        }
        Ok(Import::on(disk, engine, identity, StoredState { home, ..StoredState::default() }))
    }

    fn on(disk: Arc<dyn Disk>, engine: Engine, identity: Identity, stored: StoredState) -> Import {
        Import {
            disk,
            engine,
            identity,
            stored,
            inherited: Inherited::default(),
            checksum: Hasher::new(),
            last: Revision { main: 0, sub: 0 },
            changes: 0,
            has_history: false,
            unique_upto: 0,
            loader: Loader::default(),
            compressor: Compressor::new(CompressionOptions::default()),
            batch: Encoder::new(LOAD_BYTES),
            set_sizes: None,
            seq: 0,
            revision: 0,
            ops: Vec::new(),
            frames: BTreeMap::new(),
            recent: BTreeMap::new(),
        }
    }

    /// Declares that the source has at most one change of each key up to the compaction revision. Those then
    /// need no lookup in the new index, which would be a scattered read once that exceeds the page cache.
    pub(super) fn expect_compacted_keys_once(&mut self) {
        self.unique_upto = self.stored.home.compacted;
    }

    /// Temporary files in the new store's directory, for reading the source.
    pub(super) fn scratch(&self) -> Scratch {
        self.engine.scratch().exclusive()
    }

    /// Adds the next change. Changes must be in revision order.
    ///
    /// # Errors
    /// [`Error::Malformed`] with the reason if it cannot follow the earlier changes; [`Error::Storage`].
    pub fn add(&mut self, change: ImportedChange) -> Result<()> {
        self.add_stored(change, None)
    }

    /// Adds a change like [`Import::add`]. If `frame` has its value in compressed form, stores that.
    pub(super) fn add_stored(
        &mut self,
        change: ImportedChange,
        frame: Option<(Vec<u8>, Compression)>,
    ) -> Result<()> {
        let revision = change.revision;
        if revision <= self.last || change.pair.key.is_empty() {
            return Err(Error::Malformed(format!(
                "revision {} is out of order, or has no key",
                revision.main
            )));
        }
        let previous = std::mem::replace(&mut self.last, revision);
        self.changes += 1;
        self.train();
        if self.is_divided() {
            return self.add_to_set(change, previous.main);
        }
        if revision.main <= self.stored.home.compacted {
            self.add_to_checksum(&change);
            let compressed = frame.or_else(|| self.compress(&change.pair.key, &change.pair.value));
            return self.add_below(change, compressed);
        }
        if !self.has_history {
            self.begin_history()?;
        }
        if revision.main != self.revision {
            self.end_txn()?;
            if revision.main != self.stored_revision() + 1 {
                let missing = self.stored_revision() + 1;
                return Err(Error::Malformed(format!(
                    "revision {missing} is missing before {}",
                    revision.main
                )));
            }
            self.revision = revision.main;
        }
        let ImportedChange { pair, deleted, .. } = change;
        let before = self.replace(&pair.key, (!deleted).then_some(pair.lease))?;
        let creates = !deleted && pair.create_revision == revision.main;
        if before.is_some() == creates {
            let what =
                if creates { "is created but already exists" } else { "is modified but does not exist" };
            return Err(Error::Malformed(format!("key {:?} {what} at revision {}", pair.key, revision.main)));
        }
        self.frames.extend(frame.map(|frame| (pair.key.clone(), (pair.value.clone(), frame))));
        let change = if deleted {
            Change::Delete
        } else {
            Change::Put {
                create: (!creates).then_some(pair.create_revision),
                version: pair.version,
                lease: pair.lease,
                value_crc: 0,
                value: pair.value,
                value_at: 0,
            }
        };
        self.ops.push(Op { key: pair.key, old_lease: before.unwrap_or(0), change });
        Ok(())
    }

    /// Writes all added changes to disk, and returns the newest revision. Further changes must have a later
    /// revision.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn settle(&mut self) -> Result<i64> {
        self.end_changes()?;
        self.flush()?;
        self.last = Revision { main: self.stored.home.revision, sub: u32::MAX };
        Ok(self.stored.home.revision)
    }

    /// Writes the buffered changes, so that the engine has them all.
    fn end_changes(&mut self) -> Result<()> {
        if self.has_history {
            self.end_txn()?;
            self.end_batch()
        } else {
            self.begin_history()
        }
    }

    /// The newest revision added, including those in the batch being built.
    fn stored_revision(&self) -> i64 {
        self.revision.max(self.stored.home.revision)
    }

    /// Adds a change that the log will not contain to the checksum.
    fn add_to_checksum(&mut self, ImportedChange { revision, pair, .. }: &ImportedChange) {
        for number in [revision.main, i64::from(revision.sub), pair.create_revision, pair.version, pair.lease]
        {
            self.checksum.update(&number.to_le_bytes());
        }
        self.checksum.update(&pair.key);
        self.checksum.update(&pair.value);
    }

    /// Adds a change at or below the compaction revision. Only the newest of each key is kept.
    fn add_below(
        &mut self,
        change: ImportedChange,
        compressed: Option<(Vec<u8>, Compression)>,
    ) -> Result<()> {
        let ImportedChange { revision, pair, deleted } = change;
        let before = self.replace(&pair.key, (!deleted).then_some(pair.lease))?;
        let (key, old_lease, new_lease) = (pair.key.clone(), before.unwrap_or(0), pair.lease);
        let stored = match compressed {
            Some((frame, compression)) => (frame.into(), Some(compression)),
            None => (pair.value, None),
        };
        let write = Write {
            space: Space::Kv,
            key: pair.key,
            revision,
            create: pair.create_revision,
            version: pair.version,
            lease: pair.lease,
            weight: i8::from(!deleted) - i8::from(before.is_some()),
            value: None,
        };
        self.loader.add(write, (!deleted).then_some(stored))?;
        if old_lease != new_lease {
            for (lease, weight) in [(old_lease, -1), (new_lease, 1)] {
                if lease != 0 {
                    self.loader.add(attachment(lease, &key, revision, weight), None)?;
                }
            }
        }
        if self.loader.is_full() { self.write_below() } else { Ok(()) }
    }

    /// Writes the buffered changes at or below the compaction revision to the log and the index.
    fn write_below(&mut self) -> Result<()> {
        let writes = std::mem::take(&mut self.loader).take(|values| self.append(values))?;
        let Some(revision) = writes.last().map(|last| last.revision.main) else { return Ok(()) };
        self.engine.apply(&writes, revision);
        self.recent.clear();
        self.stored.home.revision = revision;
        self.flush_if_due()
    }

    /// Ends the bulk load of changes at or below the compaction revision, and starts the raft log. From here
    /// on revisions must be contiguous.
    fn begin_history(&mut self) -> Result<()> {
        self.write_below()?;
        if self.is_divided() && !self.has_history {
            self.set_sizes.take().map_or(Ok(()), sizes::SetSizes::check)?;
            self.align_with_other_sets();
        }
        self.has_history = true;
        let (home, log) = (&mut self.stored.home, self.engine.log());
        if home.index > 0 {
            // These entries only store values, and cannot be applied.
            log.purge(HOME, TERM, home.index);
        }
        home.revision = home.revision.max(home.compacted);
        self.revision = home.revision;
        self.engine.apply(&[], home.revision);
        if home.compacted > 0 {
            self.engine.compact(home.compacted);
        }
        self.write_founding()?;
        self.batch.note(&Note::Fence.encode());
        self.end_batch()
    }

    /// Appends and applies the initial membership entry. The voters are the identity's members, or those of
    /// its first replica set.
    fn write_founding(&mut self) -> Result<()> {
        let voters = sets::home_voters(&self.identity);
        let index = self.stored.home.index + 1;
        let (body, membership) = founding(&voters, (TERM, index))?;
        // An interrupted `Unstarted::adopt` may have appended it already.
        if self.engine.log().bounds(HOME).is_none_or(|bounds| bounds.last.1 < index) {
            self.append(body)?;
        }
        self.stored.home.skip((TERM, index));
        self.stored.membership = membership;
        Ok(())
    }

    fn end_txn(&mut self) -> Result<()> {
        if self.ops.is_empty() {
            return Ok(());
        }
        let ops = std::mem::take(&mut self.ops);
        self.encode(&ops);
        if self.batch.original_len() >= LOAD_BYTES { self.end_batch() } else { Ok(()) }
    }

    /// Writes and applies the batch.
    fn end_batch(&mut self) -> Result<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let batch = std::mem::replace(&mut self.batch, Encoder::new(LOAD_BYTES));
        let header = Header { fence_term: TERM, fence_gen: 1, seq: self.seq, ..Header::default() };
        self.seq += 1;
        let body = batch.finish(&header);
        let at = self.append(body.clone())?;
        let (home, mut effects) = (&mut self.stored.home, Effects::default());
        let applied = home.apply((TERM, home.index + 1), body, at, false, &mut effects);
        applied
            .map_err(|error| Error::Malformed(error.to_string()))?
            .expect("the batch after the last one counts");
        self.engine.apply(&effects.writes, home.revision);
        if let Some(compacted) = effects.compacted {
            self.engine.compact(compacted);
        }
        self.recent.clear();
        self.flush_if_due()
    }

    /// Durably appends the entry after the last applied one, and returns its location.
    fn append(&mut self, body: Bytes) -> Result<BodyAt> {
        let (log, index) = (self.engine.log(), self.stored.home.index + 1);
        // Values differ between sets. The checksum has them with their changes.
        if self.has_history || !self.is_divided() {
            self.checksum.update(&body);
        }
        let written = append_entries(log, HOME, index, vec![(TERM, body)])?;
        if !self.has_history {
            self.stored.home.skip((TERM, index));
        }
        Ok(BodyAt::of(&written[0]))
    }

    /// Records a key's new lease (`None` for a deletion). Returns its previous lease; `None` if the key did
    /// not exist.
    fn replace(&mut self, key: &Bytes, now: Option<i64>) -> Result<Option<i64>> {
        if let Some(before) = self.recent.insert(key.clone(), now) {
            return Ok(before);
        }
        if self.last.main <= self.unique_upto {
            return Ok(None);
        }
        let before = self.engine.get(Space::Kv, key, self.engine.revision())?;
        Ok(before.map(|before| before.lease))
    }

    fn flush_if_due(&mut self) -> Result<()> {
        if self.engine.wants_flush() { self.flush() } else { Ok(()) }
    }

    /// Flushes the memtable, and runs the merges that are due.
    fn flush(&mut self) -> Result<()> {
        let home = &self.stored.home;
        let applied = Applied { revision: home.revision, groups: BTreeMap::from([(HOME, home.index)]) };
        Ok(flush_steps(&self.engine, applied, self.stored.encode()).collect::<engine::Result<()>>()?)
    }
}
