//! What the store consists of: which tables, which segments, applied up to where. The root of everything.
//!
//! A manifest is a file `MANIFEST-NNNNNNNN`, an append-only list of edits; `CURRENT` names the one that
//! counts and is replaced by rename. Beyond 4 MiB, after a failed append, or after a start that found an
//! unfinished end, the state is written whole as the first edit of a new file.
//!
//! LAYOUT (little-endian; every crc is CRC-32 IEEE; numbers in a body LEB128, signed ones zig-zag)
//! ```text
//! | magic "KMAN" | format u16 | 0 u16 | number u64 | crc u32 |                          header
//! | magic "EDIT" | len u32 | seq u64 | body_crc u32 | crc u32 of the 20 bytes before |  an edit,
//! | body |
//! | magic "SEAL" | seq u64 | crc u32 |                                                  sealed once synced
//! body: | flags u8 | next_uid | compacted | n_removed | uid ... | n_added | uid, len, crc u32, level u8 ...
//!       | n_removed_runs | uid ... | n_added_runs | uid, len, crc u32 ... | flag 1: log len, bytes | flag 2: applied, state len, bytes |
//!       | flag 4: n_dictionaries | id, run, len, crc u32, retired u8 ... |
//! CURRENT: "keelson MANIFEST-NNNNNNNN XXXXXXXX\n", XXXXXXXX the crc of what stands before the second blank, hex
//! ```
//!
//! INVARIANTS
//! * An edit is written, synced, sealed, synced; only then does its caller act on it. So a bad edit without
//!   a seal is the torn end of a write that nobody relied on, and is dropped; a bad edit with its seal, or
//!   anything bad with something good after it, is [`Error::Corrupt`].
//! * Nothing is appended behind a torn end or a failed write: a new file is begun.
//! * While an edit's fate is unknown ([`Manifest::is_settled`] is false) no file that it, or the state
//!   before it, names may be removed.

mod codec;

use std::io::IoSlice;
use std::sync::Arc;

use bytes::Bytes;

use crate::compression::{Dictionary, DictionaryId};
use crate::disk::{Disk, File};
use crate::encoding::envelope::HEADER_LEN;
use crate::error::{Error, Result};
use crate::log::LogCheckpoint;
use crate::run::{RunRecord, Runs};
use crate::table::Applied;
use crate::table::writer::TableRecord;
use crate::types::{FileId, Pointer};
pub(crate) use codec::is_file_name;
use codec::{current_text, edit_record, file_name, header, parse_current, read, seal};

/// Name of the file that names the manifest.
pub(crate) const CURRENT: &str = "CURRENT";
/// Name under which a new [`CURRENT`] is written.
pub(crate) const CURRENT_NEW: &str = "CURRENT.new";
/// Length beyond which the manifest is written anew, bytes.
const BYTES_MAX: u64 = 4 << 20;
/// The most that one sync writes. The log's syncs queue behind it on the device, and the caller's state can have tens of megabytes.
const SYNC_BYTES_MAX: usize = 2 << 20;

/// What the manifest says.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct State {
    /// Those of level 0 stand from the newest to the oldest.
    pub(crate) tables: Vec<TableRecord>,
    /// Runs of values, in no order.
    pub(crate) runs: Vec<RunRecord>,
    /// No table or run with this uid or a higher one was ever named.
    pub(crate) next_uid: u64,
    /// Compaction revision; tables may lack what it hides.
    pub(crate) compacted: i64,
    /// The log's checkpoint, opaque here; `None` before the first one.
    pub(crate) log: Option<Bytes>,
    /// What the tables hold exactly.
    pub(crate) applied: Applied,
    /// The caller's state at `applied`; `None` before the first flush.
    pub(crate) state: Option<Bytes>,
    pub(crate) dictionaries: Vec<DictionaryRecord>,
}

/// Where a dictionary is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DictionaryRecord {
    pub(crate) id: DictionaryId,
    /// Uid of the run whose only value it is.
    pub(crate) run: u32,
    pub(crate) len: u32,
    pub(crate) crc: u32,
    /// Whether no write after [`State::applied`] uses it.
    pub(crate) is_retired: bool,
}

impl DictionaryRecord {
    /// Reads and checks the dictionary.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and [`Error::Io`], with the name of its run.
    pub(crate) fn load(&self, runs: &Runs) -> Result<Dictionary> {
        let offset = HEADER_LEN as u32;
        let corrupt = |reason| corrupt(&crate::run::file_name(self.run), offset.into(), reason);
        let bytes = match runs.value(&Pointer::new(FileId::run(self.run), offset, self.len, self.crc)) {
            Err(Error::Corrupt { .. }) => return Err(corrupt("dictionary checksum mismatch")),
            read => read?,
        };
        let dictionary = Dictionary::decode(&bytes).map_err(|malformed| corrupt(malformed.0))?;
        if dictionary.id() == self.id { Ok(dictionary) } else { Err(corrupt("file has another dictionary")) }
    }
}

/// One change of the state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Edit {
    /// Uids of tables that go.
    pub(crate) removed: Vec<u64>,
    /// Tables that come, newest first: in the place of the first removed one, or before all.
    pub(crate) added: Vec<TableRecord>,
    /// Uids of runs that go.
    pub(crate) removed_runs: Vec<u32>,
    /// Runs that come.
    pub(crate) added_runs: Vec<RunRecord>,
    /// Raises [`State::next_uid`].
    pub(crate) next_uid: u64,
    /// Raises [`State::compacted`].
    pub(crate) compacted: i64,
    /// Replaces [`State::log`].
    pub(crate) log: Option<Bytes>,
    /// Replaces [`State::applied`] and [`State::state`].
    pub(crate) boundary: Option<(Applied, Bytes)>,
    /// Replaces [`State::dictionaries`].
    pub(crate) dictionaries: Option<Vec<DictionaryRecord>>,
}

impl State {
    /// Takes in an edit.
    fn apply(&mut self, edit: &Edit) {
        let place = self.tables.iter().position(|table| edit.removed.contains(&table.uid)).unwrap_or(0);
        self.tables.retain(|table| !edit.removed.contains(&table.uid));
        self.tables.splice(place..place, edit.added.iter().copied());
        self.runs.retain(|run| !edit.removed_runs.contains(&run.uid));
        self.runs.extend(&edit.added_runs);
        self.next_uid = self.next_uid.max(edit.next_uid);
        self.compacted = self.compacted.max(edit.compacted);
        if let Some(log) = &edit.log {
            self.log = Some(log.clone());
        }
        if let Some((applied, state)) = &edit.boundary {
            self.applied = applied.clone();
            self.state = Some(state.clone());
        }
        if let Some(dictionaries) = &edit.dictionaries {
            self.dictionaries.clone_from(dictionaries);
        }
    }

    /// The edit that makes this state of nothing.
    fn whole(&self) -> Edit {
        Edit {
            removed: Vec::new(),
            added: self.tables.clone(),
            removed_runs: Vec::new(),
            added_runs: self.runs.clone(),
            next_uid: self.next_uid,
            compacted: self.compacted,
            log: self.log.clone(),
            boundary: self.state.as_ref().map(|state| (self.applied.clone(), state.clone())),
            dictionaries: Some(self.dictionaries.clone()).filter(|all| !all.is_empty()),
        }
    }
}

/// The open manifest.
#[derive(Debug)]
pub(crate) struct Manifest {
    disk: Arc<dyn Disk>,
    /// Number of the file that counts.
    number: u64,
    /// Number for the next file.
    next_number: u64,
    file: Arc<dyn File>,
    /// Where the next edit goes.
    end: u64,
    /// Length of the file's header and first edit.
    whole_len: u64,
    /// Sequence number of the next edit.
    seq: u64,
    state: State,
    /// Whether disk and `state` agree and the file can be appended to.
    settled: bool,
}

impl Manifest {
    /// Makes the manifest of a new store. `names`: what is in the directory.
    ///
    /// # Errors
    /// [`Error::Full`] and [`Error::Io`] from the disk.
    pub(crate) fn create(disk: Arc<dyn Disk>, names: &[String]) -> Result<Self> {
        let state = State { next_uid: 1, ..State::default() };
        let next_number = after_all(names);
        let (number, file, end) = write_whole(&*disk, next_number, &state)?;
        Ok(Manifest {
            disk,
            number,
            next_number: number + 1,
            file,
            end,
            whole_len: end,
            seq: 2,
            state,
            settled: true,
        })
    }

    /// Reads the manifest of a store and changes nothing; `None` if the directory holds no store.
    ///
    /// # Errors
    /// [`Error::Corrupt`] for what is not as it was written, [`Error::Refused`] for another format,
    /// [`Error::Io`] from the disk.
    pub(crate) fn open(disk: Arc<dyn Disk>, names: &[String]) -> Result<Option<Self>> {
        if !names.iter().any(|name| name == CURRENT) {
            return Ok(None);
        }
        let (_, current) = read_file(&*disk, CURRENT)?;
        let number = parse_current(&current).map_err(|reason| corrupt(CURRENT, 0, reason))?;
        let name = file_name(number);
        if !names.contains(&name) {
            return Err(corrupt(&name, 0, "file is referenced by CURRENT but missing"));
        }
        let (file, bytes) = read_file(&*disk, &name)?;
        let content = read(&name, number, &bytes)?;
        let mut state = State::default();
        for edit in &content.edits {
            state.apply(edit);
        }
        let seq = content.edits.len() as u64 + 1;
        let settled = content.complete;
        Ok(Some(Manifest {
            disk,
            number,
            next_number: after_all(names),
            file,
            end: content.end,
            whole_len: content.whole_len,
            seq,
            state,
            settled,
        }))
    }

    /// Writes the manifest of a store that begins with `state`, in a directory that has its files already.
    ///
    /// # Errors
    /// [`Error::Full`] and [`Error::Io`] from the disk.
    pub(crate) fn copy(disk: &dyn Disk, state: &State) -> Result<()> {
        write_whole(disk, 1, state).map(drop)
    }

    /// What the manifest says.
    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    /// The log's checkpoint, if there is one; [`Error::Corrupt`] if it does not decode.
    pub(crate) fn log_checkpoint(&self) -> Result<Option<LogCheckpoint>> {
        let Some(bytes) = &self.state.log else { return Ok(None) };
        let reason = "failed to decode log checkpoint";
        LogCheckpoint::decode(bytes).map(Some).ok_or_else(|| Error::Corrupt {
            file: self.name(),
            offset: 0,
            reason,
        })
    }

    /// Name of the file that counts.
    pub(crate) fn name(&self) -> String {
        file_name(self.number)
    }

    /// Whether what is on the disk is known to be [`Manifest::state`].
    pub(crate) fn is_settled(&self) -> bool {
        self.settled
    }

    /// Writes a new file if what is on the disk is in doubt.
    ///
    /// # Errors
    /// [`Error::Full`] and [`Error::Io`] from the disk.
    pub(crate) fn settle(&mut self) -> Result<()> {
        if self.settled { Ok(()) } else { self.replace(self.state.clone()) }
    }

    /// Writes the state to a new file, and a new `CURRENT`.
    pub(crate) fn rewrite(&mut self) -> Result<()> {
        self.replace(self.state.clone())
    }

    /// The names of `CURRENT` and the manifest; none while a failed edit leaves them in doubt.
    pub(crate) fn needed_files(&self) -> Vec<String> {
        if self.settled { vec![CURRENT.to_owned(), file_name(self.number)] } else { Vec::new() }
    }

    /// Reads `CURRENT` and the manifest from the medium. Returns all errors.
    pub(crate) fn verify(&self) -> Vec<Error> {
        if !self.settled {
            return Vec::new();
        }
        let current = read_all(self.disk.open_uncached(CURRENT), CURRENT).and_then(|(_, bytes)| {
            let is_intact = bytes == current_text(self.number);
            is_intact.then_some(()).ok_or_else(|| corrupt(CURRENT, 0, "does not name the manifest"))
        });
        [current, verify_file(&*self.disk, self.number, self.end)]
            .into_iter()
            .filter_map(Result::err)
            .collect()
    }

    /// Makes an edit durable and takes it in.
    ///
    /// # Errors
    /// [`Error::Full`] and [`Error::Io`] from the disk; then the state is as before here, and in doubt on
    /// the disk until a later edit or [`Manifest::settle`] succeeds.
    pub(crate) fn commit(&mut self, edit: &Edit) -> Result<()> {
        let mut state = self.state.clone();
        state.apply(edit);
        if !self.settled || self.end > BYTES_MAX.max(4 * self.whole_len) {
            return self.replace(state);
        }
        self.settled = false;
        let record = edit_record(self.seq, edit);
        self.write_synced(self.end, &record)?;
        let seal = seal(self.seq);
        self.write_synced(self.end + record.len() as u64, &seal)?;
        self.settled = true;
        self.end += (record.len() + seal.len()) as u64;
        self.seq += 1;
        self.state = state;
        Ok(())
    }

    fn write_synced(&self, at: u64, bytes: &[u8]) -> Result<()> {
        write_in_chunks(&*self.file, at, bytes).map_err(|source| Error::io(&self.name(), &source))
    }

    /// Writes `state` as a new file and makes that the one that counts.
    fn replace(&mut self, state: State) -> Result<()> {
        self.settled = false;
        let next = self.next_number;
        self.next_number += 1;
        let (number, file, end) = write_whole(&*self.disk, next, &state)?;
        let old = self.name();
        (self.number, self.file, self.end, self.whole_len, self.seq) = (number, file, end, end, 2);
        self.state = state;
        self.settled = true;
        // Whatever cannot be removed now is removed at the next start.
        let _ = self.disk.remove(&old);
        Ok(())
    }
}

/// The last log checkpoint in a file, whether or not `CURRENT` names it. `None` if it has none, or is not named like a manifest.
///
/// # Errors
/// As [`Manifest::open`].
pub(crate) fn log_checkpoint_in(disk: &dyn Disk, name: &str) -> Result<Option<Bytes>> {
    let Some(number) = codec::number_of(name) else { return Ok(None) };
    let (_, bytes) = read_file(disk, name)?;
    Ok(read(name, number, &bytes)?.edits.into_iter().rev().find_map(|edit| edit.log))
}

/// The state of the newest manifest with an intact first edit, up to its first corrupt edit. `CURRENT` is ignored.
///
/// # Errors
/// [`Error::Refused`] for another format; [`Error::Io`] for a failure that is no corruption.
pub(crate) fn last_intact_state(disk: &dyn Disk, names: &[String]) -> Result<State> {
    let mut state = State::default();
    for (name, number) in names.iter().rev().filter_map(|name| Some((name, codec::number_of(name)?))) {
        let content = read_file(disk, name).and_then(|(_, bytes)| match read(name, number, &bytes) {
            Err(Error::Corrupt { offset, .. }) => {
                read(name, number, &bytes.slice(..bytes.len().min(offset as usize)))
            }
            content => content,
        });
        if let Some(content) = crate::log::unless_corrupt(content)? {
            content.edits.iter().for_each(|edit| state.apply(edit));
            break;
        }
    }
    Ok(state)
}

/// Checks that the medium has intact edits of manifest `number` up to `end`.
fn verify_file(disk: &dyn Disk, number: u64, end: u64) -> Result<()> {
    let name = file_name(number);
    let content = read(&name, number, &read_all(disk.open_uncached(&name), &name)?.1)?;
    if content.end == end { Ok(()) } else { Err(corrupt(&name, content.end, "the last edits are missing")) }
}

fn corrupt(file: &str, offset: u64, reason: &'static str) -> Error {
    Error::Corrupt { file: file.to_owned(), offset, reason }
}

/// A number above those of all manifests in the directory.
fn after_all(names: &[String]) -> u64 {
    names.iter().filter_map(|name| codec::number_of(name)).max().map_or(1, |number| number.saturating_add(1))
}

fn read_file(disk: &dyn Disk, name: &str) -> Result<(Arc<dyn File>, Bytes)> {
    read_all(disk.open(name), name)
}

fn read_all(opened: std::io::Result<Arc<dyn File>>, name: &str) -> Result<(Arc<dyn File>, Bytes)> {
    let read = || {
        let file = opened?;
        let len = usize::try_from(file.len()?).map_err(|_| std::io::ErrorKind::FileTooLarge)?;
        let mut bytes = vec![0; len];
        file.read_at(0, &mut bytes)?;
        Ok((file, bytes.into()))
    };
    read().map_err(|source| Error::io(name, &source))
}

/// Writes the state as manifest `number` and lets `CURRENT` name it; returns its number, file and length.
fn write_whole(disk: &dyn Disk, number: u64, state: &State) -> Result<(u64, Arc<dyn File>, u64)> {
    let name = file_name(number);
    let mut bytes = header(number);
    bytes.extend_from_slice(&edit_record(1, &state.whole()));
    bytes.extend_from_slice(&seal(1));
    let file = write_new(disk, &name, &bytes)?;
    if let Err(error) =
        verify_file(disk, number, bytes.len() as u64).and_then(|()| stage_current(disk, number))
    {
        // Otherwise each retry would leave a manifest behind. Without a handle, the removal needs no descriptor.
        drop(file);
        let _ = disk.remove(&name);
        return Err(error);
    }
    // The new manifest's name must be as durable as the name that leads to it.
    disk.sync_dir().map_err(|source| Error::io(&name, &source))?;
    disk.rename(CURRENT_NEW, CURRENT).map_err(|source| Error::io(CURRENT, &source))?;
    disk.sync_dir().map_err(|source| Error::io(CURRENT, &source))?;
    Ok((number, file, bytes.len() as u64))
}

/// Writes the next `CURRENT`, which names manifest `number`, under its temporary name.
fn stage_current(disk: &dyn Disk, number: u64) -> Result<()> {
    let failed = |source| Error::io(CURRENT_NEW, &source);
    if disk.list().map_err(failed)?.iter().any(|name| name == CURRENT_NEW) {
        disk.remove(CURRENT_NEW).map_err(failed)?;
    }
    write_new(disk, CURRENT_NEW, current_text(number).as_bytes()).map(drop)
}

/// Writes and syncs a new file; removes it again if that fails.
fn write_new(disk: &dyn Disk, name: &str, bytes: &[u8]) -> Result<Arc<dyn File>> {
    let file = disk.create(name).map_err(|source| Error::io(name, &source))?;
    match write_in_chunks(&*file, 0, bytes) {
        Ok(()) => Ok(file),
        Err(source) => {
            let _ = disk.remove(name);
            Err(Error::io(name, &source))
        }
    }
}

/// Writes and syncs `bytes`, [`SYNC_BYTES_MAX`] at a time.
fn write_in_chunks(file: &dyn File, at: u64, bytes: &[u8]) -> std::io::Result<()> {
    for (chunk, at) in bytes.chunks(SYNC_BYTES_MAX).zip((at..).step_by(SYNC_BYTES_MAX)) {
        file.write_at(at, &[IoSlice::new(chunk)])?;
        file.sync()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
