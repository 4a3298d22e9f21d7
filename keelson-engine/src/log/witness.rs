//! The file `LOG-END`, which lets recovery detect that the end of the log was lost.
//!
//! A log whose newest file was deleted or truncated looks like a valid, shorter log. So this small file
//! records how far the log is known to be durable, and in which files. A record in this file never becomes
//! false: an outdated one only understates how far the log extends.
//!
//! WRITES. There are three kinds:
//! * *Promise*, synced: lists a file before it becomes a segment. Preallocated files are listed in the
//!   background. A commit waits for this write only if no such file is ready, as for a store's first segment.
//! * *Note*, not synced: records the log's progress at each maintenance step. It survives a process crash,
//!   but may be lost in a power failure.
//! * *End*, synced: written at a clean shutdown, and each time the log is opened.
//!
//! READS. The file is read when the log is opened, and the last record is read again before each write. An
//! older record in its place means that a copy of the directory has overwritten the open store.
//!
//! LAYOUT (little-endian): two records, at offsets 0 and 4096
//! ```text
//! | "KEOL" | format u32 | generation u64 | durable_seq u64 | uid u32 | slot u32 | len u64 | count u32 |
//! | slot u32, 0 u32, len u64: count times | crc u32 |
//! ```
//! The intact record with the highest generation is used. A summary of each raft group's vote and last entry
//! (see `positions`) is stored between the two records. A `slot` is the number of a segment file.
//!
//! INVARIANTS
//! * The record that was synced last is not overwritten by the next one: one of the two is always intact.
//! * A length is recorded only if this process, or an earlier process whose record it read, has written and
//!   synced that many bytes.
//! * A file is not removed or truncated while a record that may be read again names it.

use super::Log;
use super::commit::GROWTH;
use super::format::FORMAT;
use super::pool::{PoolFile, file_name};
use super::positions::{EndSummary, SUMMARY_AT, SUMMARY_BYTES_MAX};
use crate::disk::{Disk, File};
use crate::error::{Error, Result};
use bytes::{Buf, BufMut};
use parking_lot::MutexGuard;
use std::io::IoSlice;
use std::sync::Arc;

/// Name of the file that records how far the log is durable.
pub const LOG_END: &str = "LOG-END";
/// Offsets of the two records in `LOG-END`.
const PLACES: [u64; 2] = [0, 4096];
/// Bytes reserved for each `LOG-END` record.
const RECORD_BYTES: usize = 512;
const MAGIC: u32 = u32::from_le_bytes(*b"KEOL");
/// Maximum number of files for upcoming segments that a `LOG-END` record lists: the segment being started,
/// and the planned ones.
const COMING_MAX: usize = 8;

/// A segment file that must exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct KnownFile {
    pub(super) slot: u32,
    /// The file's minimum length, bytes.
    pub(super) len: u64,
}

/// The newest segment with a durable frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Newest {
    pub(super) uid: u32,
    pub(super) file: KnownFile,
}

/// The contents of a `LOG-END` record: how far the log is durable, and which segment files must exist.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Facts {
    /// The record's generation. Recovery uses the highest.
    pub(super) generation: u64,
    /// Sequence number of the last synced frame.
    pub(super) durable_seq: u64,
    /// The segment of the last synced frame; `None` before the first frame.
    pub(super) newest: Option<Newest>,
    /// Files in which segments after `newest` may have been started.
    pub(super) coming: Vec<KnownFile>,
}

impl Facts {
    /// All files that must exist.
    pub(super) fn files(&self) -> impl Iterator<Item = KnownFile> {
        self.newest.iter().map(|newest| newest.file).chain(self.coming.iter().copied())
    }

    fn names(&self, slot: u32) -> bool {
        self.files().any(|file| file.slot == slot)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        assert!(self.coming.len() <= COMING_MAX, "{} files are named as coming", self.coming.len());
        let mut out = Vec::with_capacity(RECORD_BYTES);
        out.put_u32_le(MAGIC);
        out.put_u32_le(FORMAT);
        out.put_u64_le(self.generation);
        out.put_u64_le(self.durable_seq);
        out.put_u32_le(self.newest.map_or(0, |newest| newest.uid));
        out.put_u32_le(self.newest.map_or(0, |newest| newest.file.slot));
        out.put_u64_le(self.newest.map_or(0, |newest| newest.file.len));
        out.put_u32_le(self.coming.len() as u32);
        for file in &self.coming {
            out.put_u32_le(file.slot);
            out.put_u32_le(0);
            out.put_u64_le(file.len);
        }
        out.put_u32_le(crc32fast::hash(&out));
        out.resize(RECORD_BYTES, 0);
        out
    }

    /// Decodes a record. Returns `None` if it is not intact, and the format version as the error if that is
    /// unsupported.
    pub(super) fn decode(record: &[u8]) -> Option<std::result::Result<Self, u32>> {
        let mut at = record;
        if at.try_get_u32_le().ok()? != MAGIC {
            return None;
        }
        let format = at.try_get_u32_le().ok()?;
        let generation = at.try_get_u64_le().ok()?;
        let durable_seq = at.try_get_u64_le().ok()?;
        let uid = at.try_get_u32_le().ok()?;
        let file = KnownFile { slot: at.try_get_u32_le().ok()?, len: at.try_get_u64_le().ok()? };
        let count = at.try_get_u32_le().ok()? as usize;
        if count > COMING_MAX {
            return None;
        }
        let mut coming = Vec::with_capacity(count);
        for _ in 0..count {
            let slot = at.try_get_u32_le().ok()?;
            at.try_get_u32_le().ok()?;
            coming.push(KnownFile { slot, len: at.try_get_u64_le().ok()? });
        }
        let covered = record.len() - at.len();
        if at.try_get_u32_le().ok()? != crc32fast::hash(&record[..covered]) {
            return None;
        }
        if format != FORMAT {
            return Some(Err(format));
        }
        let newest = (uid > 0).then_some(Newest { uid, file });
        Some(Ok(Facts { generation, durable_seq, newest, coming }))
    }
}

/// `LOG-END` as read from the disk.
#[derive(Debug)]
pub(super) struct Found {
    file: Arc<dyn File>,
    pub(super) facts: Facts,
    /// The `LOG-END` record that the next write does not overwrite.
    kept: Facts,
    /// Which of the two `LOG-END` record positions to write next. The record known to be synced is never
    /// overwritten.
    next: usize,
}

impl Found {
    /// Whether the log has not been opened since it was closed with `summary`. Both records must be intact,
    /// since a corrupt one may have shown a later opening.
    pub(super) fn is_closed_by(&self, summary: &EndSummary) -> bool {
        self.facts.generation == summary.closed_in && self.has_both_records()
    }

    fn has_both_records(&self) -> bool {
        self.kept.generation < self.facts.generation
    }
}

/// Reads the groups' votes and last entries from `LOG-END`; `None` if that summary is missing or corrupt.
pub(super) fn read_summary(disk: &dyn Disk) -> Option<EndSummary> {
    let file = disk.open(LOG_END).ok()?;
    let mut bytes = vec![0; SUMMARY_BYTES_MAX.min(file.len().ok()?.checked_sub(SUMMARY_AT)? as usize)];
    file.read_at(SUMMARY_AT, &mut bytes).ok()?;
    EndSummary::decode(&bytes)
}

/// Reads the file without changing it; `None` if it is missing or has no intact record.
///
/// # Errors
/// [`Error::Refused`] for another format, [`Error::Io`].
pub(super) fn read(disk: &dyn Disk) -> Result<Option<Found>> {
    let failed = |error| Error::io(LOG_END, &error);
    if !disk.list().map_err(failed)?.iter().any(|name| name == LOG_END) {
        return Ok(None);
    }
    read_records(disk.open(LOG_END).map_err(failed)?)
}

fn read_records(file: Arc<dyn File>) -> Result<Option<Found>> {
    let failed = |error| Error::io(LOG_END, &error);
    let len = file.len().map_err(failed)?;
    let mut records: [Option<Facts>; 2] = [None, None];
    for (place, record) in PLACES.into_iter().zip(&mut records) {
        let mut bytes = vec![0; len.saturating_sub(place).min(RECORD_BYTES as u64) as usize];
        if bytes.is_empty() {
            continue;
        }
        file.read_at(place, &mut bytes).map_err(failed)?;
        *record = match Facts::decode(&bytes) {
            None => None,
            Some(Ok(facts)) => Some(facts),
            Some(Err(version)) => {
                let text =
                    format!("{LOG_END} has format {version}, but this binary supports format {FORMAT}");
                return Err(Error::refused(text));
            }
        };
    }
    // Of two records the older is known to be synced, because a write never replaces the last synced record.
    let (facts, kept, next) = match records {
        [None, None] => return Ok(None),
        [Some(first), None] => (first.clone(), first, 1),
        [None, Some(second)] => (second.clone(), second, 0),
        [Some(first), Some(second)] if first.generation > second.generation => (first, second, 0),
        [Some(first), Some(second)] => (second, first, 1),
    };
    Ok(Some(Found { file, facts, kept, next }))
}

/// Creates the file for a log without segments. The file and its name are durable on return.
///
/// # Errors
/// [`Error::Corrupt`] if an existing file lists segments, although the caller found none; [`Error::Io`] and
/// [`Error::Full`].
pub(super) fn create(disk: &dyn Disk) -> Result<()> {
    let failed = |error| Error::io(LOG_END, &error);
    let file = match read(disk)? {
        Some(found) if found.facts.files().next().is_some() => {
            let reason = "references log segments, but the rest of the store is missing";
            return Err(Error::Corrupt { file: LOG_END.to_owned(), offset: 0, reason });
        }
        Some(found) => found.file,
        None if disk.list().map_err(failed)?.iter().any(|name| name == LOG_END) => {
            disk.open(LOG_END).map_err(failed)?
        }
        None => disk.create(LOG_END).map_err(failed)?,
    };
    let mut bytes = Facts { generation: 1, ..Facts::default() }.encode();
    bytes.resize(PLACES[1] as usize + RECORD_BYTES, 0);
    file.write_at(0, &[IoSlice::new(&bytes)]).and_then(|()| file.sync()).map_err(failed)?;
    disk.sync_dir().map_err(failed)
}

/// Checks that every file that `facts` lists exists, and has at least its recorded length.
///
/// # Errors
/// [`Error::Corrupt`] with the name of a missing or truncated file.
pub(super) fn check_files<'a>(facts: &Facts, mut len_of: impl FnMut(u32) -> Option<u64> + 'a) -> Result<()> {
    for known in facts.files() {
        let corrupt = |offset, reason| Error::Corrupt { file: file_name(known.slot), offset, reason };
        match len_of(known.slot) {
            None => return Err(corrupt(0, "file is missing and may have held the newest writes")),
            Some(len) if len < known.len => {
                return Err(corrupt(len, "file is truncated; the newest writes may be lost"));
            }
            Some(_) => {}
        }
    }
    Ok(())
}

/// The open `LOG-END` file, with the records last written to it.
#[derive(Debug)]
pub(super) struct Witness {
    file: Arc<dyn File>,
    /// The record that was written last.
    written: Facts,
    /// The record that was synced last.
    synced: Facts,
    /// The record that was synced before `synced`. Recovery reads it if `synced` is corrupt.
    previous: Facts,
    /// Which of the two record positions the next write uses.
    next: usize,
    /// Which of the two record positions holds `written`; `None` after a failed write or sync, when the
    /// file's content is unknown.
    written_at: Option<usize>,
    /// Sequence number of the frame as of which the summary of votes and last entries was last written.
    summary_seq: Option<u64>,
    /// Whether [`Log::close`] was called, so that no more frames follow.
    is_closed: bool,
}

impl Witness {
    /// Takes over an existing `LOG-END` file, and writes and syncs a new record.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub(super) fn resume(found: Found, facts: Facts) -> Result<Self> {
        let Found { file, facts: before, kept, next } = found;
        let mut witness = Witness {
            file,
            synced: kept,
            previous: Facts::default(),
            written: before,
            next,
            written_at: None,
            summary_seq: None,
            is_closed: false,
        };
        witness.write(facts, true)?;
        Ok(witness)
    }

    /// Writes `facts` as the next `LOG-END` record, and assigns its generation.
    fn write(&mut self, mut facts: Facts, sync: bool) -> Result<()> {
        let failed = |error| Error::io(LOG_END, &error);
        assert!(
            facts.durable_seq >= self.written.durable_seq,
            "the log went back from frame {} to {}",
            self.written.durable_seq,
            facts.durable_seq
        );
        facts.generation = self.written.generation + 1;
        let place = self.next;
        self.written_at = None;
        self.file.write_at(PLACES[place], &[IoSlice::new(&facts.encode())]).map_err(failed)?;
        self.written = facts;
        if sync {
            self.file.sync().map_err(failed)?;
            self.previous = std::mem::replace(&mut self.synced, self.written.clone());
            self.next = 1 - self.next;
        }
        self.written_at = Some(place);
        Ok(())
    }

    /// Detects that an older copy has overwritten `LOG-END`: returns the file if an intact older record has
    /// replaced the record written last. An unreadable record proves nothing: the copying may be in progress,
    /// and the next step checks again.
    fn older_copy(&self, disk: &dyn Disk) -> Option<Arc<dyn File>> {
        // By name, because a copy may replace the file instead of writing into it.
        let file = disk.open(LOG_END).ok()?;
        let mut record = [0; RECORD_BYTES];
        file.read_at(PLACES[self.written_at?], &mut record).ok()?;
        (Facts::decode(&record)?.ok()?.generation < self.written.generation).then_some(file)
    }

    /// Whether a `LOG-END` record that recovery may read lists the segment file `slot`.
    fn names(&self, slot: u32) -> bool {
        self.written.names(slot) || self.synced.names(slot) || self.previous.names(slot)
    }
}

impl Log {
    /// Locks `LOG-END` and checks that it was not overwritten; one small read.
    ///
    /// # Errors
    /// [`Error::Io`] if an older copy has overwritten the file. The log is then poisoned, and its true end is
    /// recorded again, so that a start rejects segments that end before it.
    fn checked_witness(&self) -> Result<MutexGuard<'_, Witness>> {
        let mut witness = self.witness.lock();
        let Some(file) = witness.older_copy(&*self.disk) else { return Ok(witness) };
        let reason = "file was overwritten with an older copy while the store was open";
        witness.file = file;
        // First, because the process exits once the log is poisoned.
        let recorded = witness.write(self.facts(), true);
        recorded.and(Err(self.poison_with(Error::io(LOG_END, &std::io::Error::other(reason)))))
    }

    /// The log's current state, as a `LOG-END` record.
    fn facts(&self) -> Facts {
        // Read before the newest segment, so that a segment that starts in between is still listed as
        // planned.
        let coming = self.pool.coming();
        let (durable_seq, newest) = self.state.lock().newest();
        let coming = coming.into_iter().filter(|file| newest.is_none_or(|it| it.file.slot != file.slot));
        Facts { generation: 0, durable_seq, coming: coming.collect(), newest }
    }

    /// Records and syncs how far the log is durable. Call it at a clean shutdown, once no record awaits a
    /// commit. Recovery can then distinguish a corrupt tail from a torn write.
    ///
    /// # Errors
    /// [`Error::Io`]; the error that poisoned the log, if any.
    pub fn note_end(&self) -> Result<()> {
        self.check_poison()?;
        let mut witness = self.checked_witness()?;
        self.write_summary(&mut witness)?;
        witness.write(self.facts(), true)
    }

    /// Durably records the end of the log, and that no frame follows until it is reopened. The caller must
    /// commit nothing afterwards.
    ///
    /// # Errors
    /// As [`Log::note_end`].
    pub fn close(&self) -> Result<()> {
        self.mark_end()?;
        self.witness.lock().is_closed = true;
        self.note_end()
    }

    /// Writes the groups' votes and last entries to `LOG-END`, without a sync. Skipped for a log without a
    /// vote, which has promised nothing to peers.
    fn write_summary(&self, witness: &mut Witness) -> Result<()> {
        let (seq, groups) = {
            let state = self.state.lock();
            if state.durable.votes.is_empty()
                || witness.summary_seq == Some(state.durable.seq) && !witness.is_closed
            {
                return Ok(());
            }
            (state.durable.seq, state.index.positions())
        };
        let closed_in = if witness.is_closed { witness.written.generation + 1 } else { 0 };
        let bytes = EndSummary { seq, closed_in, groups }.encode();
        // Otherwise the older one stays, which is still true.
        if bytes.len() <= SUMMARY_BYTES_MAX {
            let written = witness.file.write_at(SUMMARY_AT, &[IoSlice::new(&bytes)]);
            written.map_err(|error| Error::io(LOG_END, &error))?;
        }
        witness.summary_seq = Some(seq);
        Ok(())
    }

    pub(super) fn has_written_end(&self) -> bool {
        self.witness.lock().written_at.is_some()
    }

    /// Reads `LOG-END`, bypassing the page cache, and checks that the files that it lists exist. Returns all
    /// errors.
    pub(crate) fn verify_end(&self) -> Vec<Error> {
        let witness = self.witness.lock();
        if witness.written_at.is_none() {
            return Vec::new();
        }
        let opened = self.disk.open_uncached(LOG_END).map_err(|error| Error::io(LOG_END, &error));
        let mut errors = match opened.and_then(read_records) {
            Ok(Some(found)) if found.has_both_records() => Vec::new(),
            Ok(_) => vec![Error::Corrupt { file: LOG_END.to_owned(), offset: 0, reason: "invalid record" }],
            Err(error) => vec![error],
        };
        for known in witness.written.files() {
            let file = file_name(known.slot);
            match self.disk.open_sealed(&file).and_then(|file| file.len()) {
                Ok(len) if len >= known.len => {}
                Ok(len) => errors.push(Error::Corrupt { file, offset: len, reason: "file is truncated" }),
                Err(error) => errors.push(Error::io(&file, &error)),
            }
        }
        errors
    }

    /// Writes all of `LOG-END` again, and creates it if it is missing.
    pub(crate) fn rewrite_end(&self) -> Result<()> {
        let mut witness = self.checked_witness()?;
        let file = match self.disk.open(LOG_END) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => self.disk.create(LOG_END),
            opened => opened,
        };
        (witness.file, witness.summary_seq) = (file.map_err(|error| Error::io(LOG_END, &error))?, None);
        self.write_summary(&mut witness)?;
        self.rewrite_records(&mut witness)?;
        self.sync_dir()
    }

    /// Records in `LOG-END` how far the log is durable, as a cheap background step. Syncs only if the record
    /// also lists new files for upcoming segments. Writes nothing if the log is unchanged.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn note_step(&self) -> Result<()> {
        if self.poisoned().is_some() {
            return Ok(());
        }
        let mut witness = self.checked_witness()?;
        if witness.is_closed {
            return Ok(());
        }
        self.write_summary(&mut witness)?;
        let ready = self.pool.ready_to_plan(&*self.disk);
        if ready.is_empty() {
            let facts = self.facts();
            let known = &witness.written;
            if (facts.durable_seq, facts.newest) == (known.durable_seq, known.newest) {
                return Ok(());
            }
            return witness.write(facts, false);
        }
        let mut facts = self.facts();
        facts.coming.extend(ready.iter().map(PoolFile::known));
        let written = witness.write(facts, true);
        for file in ready {
            // A file may become a segment only if the record that lists it is durable.
            if written.is_ok() { self.pool.plan(file) } else { self.pool.put(file) }
        }
        written
    }

    /// Returns a file for a new segment, after ensuring that a synced `LOG-END` record lists the file.
    pub(super) fn file_for_segment(&self) -> Result<PoolFile> {
        self.pool.check_planned(&*self.disk);
        let is_short = self.prefers_short_file();
        if !is_short && let Some(file) = self.pool.take_planned() {
            return Ok(file);
        }
        let mut witness = self.checked_witness()?;
        // It may have been planned while this waited.
        if !is_short && let Some(file) = self.pool.take_planned() {
            return Ok(file);
        }
        let mut file = match self.pool.take_longest(&*self.disk, if is_short { GROWTH } else { u64::MAX }) {
            Some(file) => file,
            None => self.pool.create(self.disk.as_ref())?,
        };
        if !file.name_durable {
            self.sync_dir()?;
            file.name_durable = true;
        }
        let mut facts = self.facts();
        facts.coming.push(file.known());
        witness.write(facts, true).inspect_err(|_| self.pool.put(file.clone()))?;
        self.pool.begin(&file);
        Ok(file)
    }

    /// Takes a file that is queued for removal, once it is absent from every `LOG-END` record that recovery
    /// may read.
    pub(super) fn take_condemned(&self) -> Result<Option<PoolFile>> {
        let mut witness = self.checked_witness()?;
        if let Some(file) = self.pool.take_condemned(|slot| !witness.names(slot)) {
            return Ok(Some(file));
        }
        if !self.pool.has_condemned() {
            return Ok(None);
        }
        self.rewrite_records(&mut witness)?;
        Ok(self.pool.take_condemned(|slot| !witness.names(slot)))
    }

    /// Rewrites the `LOG-END` records if they list the sealed segment's file `slot`. Returns `true` if no
    /// record lists the file afterwards.
    pub(super) fn forget_file(&self, slot: u32) -> Result<bool> {
        let mut witness = self.checked_witness()?;
        if witness.names(slot) {
            self.rewrite_records(&mut witness)?;
        }
        Ok(!witness.names(slot))
    }

    /// Writes the log's current state to both `LOG-END` records, and syncs each.
    fn rewrite_records(&self, witness: &mut Witness) -> Result<()> {
        PLACES.iter().try_for_each(|_| witness.write(self.facts(), true))
    }
}
