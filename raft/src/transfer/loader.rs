//! Bulk loads an engine that is not serving yet, for an import or the install of a raft snapshot.
//!
//! Versions at or below the compaction revision are written to the index directly. Their values go into log
//! entries that serve only as storage and are never applied. The caller purges or truncates those entries,
//! and space reclamation eventually moves the values to a run (a file of values in key order).
//!
//! The loader drives the engine's disk work on the calling thread, so every method may block.

use bytes::{Bytes, BytesMut};
use engine::compression::Compression;
use engine::log::{Entry, GroupId, Kind, Log, Record};
use engine::{Applied, Engine, FileId, Options, Pointer, Value, Work, Write};

use crate::state::{BodyAt, Effects, PartsEffect};
use crate::types::{Error, Result};

/// Bytes of values that are buffered before they are written.
pub(super) const LOAD_BYTES: usize = 1024 * 1024;
/// Maximum number of versions that are buffered before they are written.
const WRITES_MAX: usize = 16 * 1024;
/// The I/O budget for one step of the engine's maintenance.
const STEP_BYTES: u64 = 16 * 1024 * 1024;

/// A buffer of key versions for bulk loading into the index.
#[derive(Default)]
pub(super) struct Loader {
    /// The buffered writes. A value pointer's offset is relative to `values` until those are in the log.
    writes: Vec<Write>,
    values: BytesMut,
}

impl Loader {
    /// Buffers a version. `value` is its stored bytes and their compression; `None` for a tombstone, or if
    /// `write` already has its value.
    ///
    /// # Errors
    /// [`Error::Malformed`] for a value of 4 GiB or more.
    pub(super) fn add(
        &mut self,
        mut write: Write,
        value: Option<(Bytes, Option<Compression>)>,
    ) -> Result<()> {
        match value {
            None => {}
            Some((value, None)) if value.len() <= Value::INLINE_MAX => {
                write.value = Some(Value::Inline(value))
            }
            Some((value, compression)) => {
                let len = u32::try_from(value.len())
                    .map_err(|_| Error::Malformed("value is 4 GiB or larger".to_owned()))?;
                let offset = u32::try_from(self.values.len()).expect("about 1 MiB is buffered");
                let pointer = Pointer::new(FileId::segment(0), offset, len, crc32fast::hash(&value));
                write.value = Some(Value::Pointer(pointer.with_compression(compression)));
                self.values.extend_from_slice(&value);
            }
        }
        self.writes.push(write);
        Ok(())
    }

    /// Whether the buffer has reached a limit, and should be emptied with [`Loader::take`].
    pub(super) fn is_full(&self) -> bool {
        self.values.len() >= LOAD_BYTES || self.writes.len() >= WRITES_MAX
    }

    /// Empties the buffer, and returns the writes for the engine. `store` appends their values to the log as
    /// one entry.
    ///
    /// # Errors
    /// Those of `store`.
    pub(super) fn take<E>(
        &mut self,
        store: impl FnOnce(Bytes) -> std::result::Result<BodyAt, E>,
    ) -> std::result::Result<Vec<Write>, E> {
        let (mut writes, body) = (std::mem::take(&mut self.writes), self.values.split().freeze());
        if !body.is_empty() {
            let at = store(body)?;
            for write in &mut writes {
                if let Some(Value::Pointer(pointer)) = &mut write.value {
                    *pointer = pointer.moved_to(FileId::segment(at.segment), at.offset + pointer.offset);
                }
            }
        }
        Ok(writes)
    }
}

/// The options of an engine that is bulk loaded. Its frames are long, so zeros that are written ahead of them
/// would cost more than they save.
pub(super) fn without_preallocation(mut options: Options) -> Options {
    options.log.prepare_after_bytes = u64::MAX;
    options
}

/// Appends records to the log, and syncs them.
pub(super) fn append_records(log: &Log, records: impl IntoIterator<Item = Record>) -> engine::Result<()> {
    let ticket = log.append(records)?;
    while log.durable() < ticket {
        log.commit_step()?;
    }
    Ok(())
}

/// Appends entries, each a term and a body, to a group's log from `index` on, and syncs them. Returns them
/// with their positions.
pub(super) fn append_entries(
    log: &Log,
    group: GroupId,
    index: u64,
    entries: Vec<(u64, Bytes)>,
) -> engine::Result<Vec<Entry>> {
    let to = index + entries.len() as u64;
    let record = |((term, body), index)| Record { group, kind: Kind::Entry, term, index, body };
    append_records(log, entries.into_iter().zip(index..).map(record))?;
    let written = log.entries(group, index, to, usize::MAX)?;
    assert_eq!(written.len() as u64, to - index, "entries that were just written are missing");
    Ok(written)
}

/// Indexes the effects of an entry; `revision` is the store's revision after it. Skips changes up to
/// `compacted`, which were already loaded from a snapshot.
pub(super) fn apply_effects(engine: &Engine, mut effects: Effects, revision: i64, compacted: i64) {
    effects.writes.retain(|write| write.revision.main > compacted);
    let ends_parts = matches!(effects.parts, Some(PartsEffect::End { .. }));
    engine.apply(&effects.writes, (revision - i64::from(ends_parts)).max(compacted));
    match effects.parts {
        None => {}
        Some(PartsEffect::Part(writes)) => engine.stage(&writes),
        Some(PartsEffect::End { .. }) if revision > compacted => engine.join(revision),
        Some(PartsEffect::End { .. } | PartsEffect::Void) => engine.unstage(),
    }
    // The image has no transfer at its own revision.
    if let Some(transfer) = effects.transfer.filter(|transfer| transfer.at.main >= compacted) {
        transfer.apply(engine);
    }
}

/// Starts a memtable flush that records `applied` and `state`. Advancing the iterator runs one step of the
/// flush, or of the merges that follow it.
pub(super) fn flush_steps(
    engine: &Engine,
    applied: Applied,
    state: Bytes,
) -> impl Iterator<Item = engine::Result<()>> {
    assert!(engine.freeze(applied, state), "the last flush has ended, and no part is staged");
    std::iter::from_fn(|| match engine.maintain_step(STEP_BYTES) {
        Ok(Work::Idle) => None,
        Ok(Work::More | Work::Flushed(_)) => Some(Ok(())),
        Ok(Work::Damaged(error)) | Err(error) => Some(Err(error)),
    })
}
