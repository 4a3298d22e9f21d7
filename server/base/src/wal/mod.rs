//! Reads etcd's write-ahead log, whose newest entries may be missing from etcd's database.
//!
//! The log consists of 64 MiB files, named by sequence number and first raft index. Each is a sequence of
//! frames in write order. An entry whose index was written before replaces that entry and all later ones.
//!
//! READING ORDER: `frames` reads the records of one file, `record` defines their content, and this file
//! determines which entries are valid.
//!
//! The input is not trusted: each record is verified against the running checksum, and again when its entry
//! is read. A torn tail was never acknowledged, and is ignored. Corruption before it is an error with file
//! and offset.
//!
//! SOURCE: go.etcd.io/etcd/server/v3/storage/wal (encoder.go, decoder.go, wal.go), go.etcd.io/raft/v3/raftpb.

mod frames;
#[cfg(test)]
mod fuzz;
mod record;

use std::path::Path;
use std::sync::Arc;

use engine::disk::{DirDisk, Disk, File};
use prost::Message as _;
use sorted::DynSort as _;

use frames::{Frames, HEAD_BYTES, Record};
use record::{ConfChange, Entry, HardState, Kind, Stored};
pub(crate) use record::{ConfChangeKind, EntryKind};

/// Why a log cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LogError {
    /// An I/O error, as text.
    #[error("failed to read the WAL: {0}")]
    Io(String),
    /// A corrupt record.
    #[error("{file} is corrupt at byte {at}: {reason}")]
    Damaged {
        /// The file's name.
        file: String,
        /// Where the record begins.
        at: u64,
        /// What is wrong.
        reason: &'static str,
    },
    /// Files or entries are missing.
    #[error("the WAL is incomplete: {0}")]
    Gap(String),
}

type Result<T> = std::result::Result<T, LogError>;

/// The location of an entry in the files.
#[derive(Debug, Clone, Copy)]
struct Place {
    term: u64,
    file: usize,
    /// Where its frame begins.
    at: u64,
    /// Bytes of its record.
    len: u64,
    /// The checksum of its data when the log was opened.
    crc: u32,
}

/// The content of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Logged {
    /// An encoded request; empty for a new leader's first entry.
    Request(Vec<u8>),
    /// A membership change.
    Member {
        /// The type of change.
        kind: ConfChangeKind,
        /// The member's ID.
        member: u64,
        /// The member as JSON, unless it is removed.
        context: Vec<u8>,
    },
}

/// The entries after a raft index. Only their locations are in memory.
pub(crate) struct Log {
    files: Vec<(String, Arc<dyn File>)>,
    after: u64,
    places: Vec<Place>,
    commit: u64,
    /// The metadata record, not decoded.
    pub(crate) metadata: Vec<u8>,
}

impl Log {
    /// Reads the WAL in `folder`, and indexes the entries after raft index `after`, whose term must be
    /// `term`.
    ///
    /// # Errors
    /// [`LogError`], also if the log begins later, or its entry `after` has another term.
    pub(crate) fn open(folder: &Path, after: u64, term: u64) -> Result<Log> {
        let disk = DirDisk::open_read_only(folder).map_err(|error| LogError::Io(error.to_string()))?;
        Log::open_on(&disk, after, term)
    }

    /// Reads and indexes a WAL like [`Log::open`], from the files on `disk`.
    pub(crate) fn open_on(disk: &dyn Disk, after: u64, term: u64) -> Result<Log> {
        let io = |error: &dyn std::fmt::Display| LogError::Io(error.to_string());
        let names = disk.list().map_err(|error| io(&error))?;
        let names = files_from(names, after)?;
        let mut files = Vec::with_capacity(names.len());
        for name in names {
            let file = disk.open(&name).map_err(|error| io(&error))?;
            files.push((name, file));
        }
        let mut log = Log { files, after, places: Vec::new(), commit: 0, metadata: Vec::new() };
        log.read(term)?;
        Ok(log)
    }

    /// The commit index.
    pub(crate) fn commit(&self) -> u64 {
        self.commit
    }

    /// The index of the last entry.
    pub(crate) fn last(&self) -> u64 {
        self.after + self.places.len() as u64
    }

    /// The term of the entry at `index`, if that is in `after + 1..=last()`.
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        let at = usize::try_from(index.checked_sub(self.after + 1)?).ok()?;
        self.places.get(at).map(|place| place.term)
    }

    /// The entry at `index`, which must be in `after + 1..=last()`.
    ///
    /// # Errors
    /// [`LogError`] if it has changed since the log was opened, or is of an unknown type.
    pub(crate) fn entry(&self, index: u64) -> Result<Logged> {
        let place = self.places[usize::try_from(index - self.after - 1).expect("it is in memory")];
        let (name, file) = &self.files[place.file];
        let damaged = |reason| LogError::Damaged { file: name.clone(), at: place.at, reason };
        let mut bytes = vec![0; usize::try_from(place.len).expect("it was read before")];
        file.read_at(place.at + HEAD_BYTES, &mut bytes).map_err(|error| LogError::Io(error.to_string()))?;
        let stored =
            Stored::decode(&bytes[..]).ok().filter(|stored| crc32c::crc32c(&stored.data) == place.crc);
        let bytes = stored.ok_or_else(|| damaged("the record has changed since it was checked"))?.data;
        let entry = Entry::decode(&bytes[..]).map_err(|_| damaged("malformed entry"))?;
        match EntryKind::try_from(entry.kind) {
            Ok(EntryKind::Normal) => Ok(Logged::Request(entry.data)),
            Ok(EntryKind::ConfChange) => {
                let change = ConfChange::decode(&entry.data[..]);
                let change = change.map_err(|_| damaged("malformed membership change"))?;
                let kind = ConfChangeKind::try_from(change.kind);
                let kind = kind.map_err(|_| damaged("unknown membership change type"))?;
                Ok(Logged::Member { kind, member: change.node_id, context: change.context })
            }
            Ok(EntryKind::ConfChangeV2) | Err(_) => Err(damaged("unknown entry type")),
        }
    }

    /// Reads all files, and records the location of each entry.
    fn read(&mut self, term: u64) -> Result<()> {
        let (mut crc, count) = (0, self.files.len());
        // The error if the last written entry at index `after` has another term than the database.
        let mut foreign = None;
        for number in 0..count {
            let (name, file) = self.files[number].clone();
            let mut frames = Frames::open(name, file, crc, number + 1 == count)?;
            while let Some(Record { kind, data, len, frame_at }) = frames.next()? {
                let damaged = |reason| frames.damaged(frame_at, reason);
                match kind {
                    Kind::Entry => {
                        let entry = Entry::decode(&data[..]).map_err(|_| damaged("malformed entry"))?;
                        let place = Place {
                            term: entry.term,
                            file: number,
                            at: frame_at,
                            len,
                            crc: crc32c::crc32c(&data),
                        };
                        if entry.index <= self.after {
                            let is_foreign = entry.index == self.after && entry.term != term;
                            foreign = is_foreign.then(|| damaged("the database does not belong to this WAL"));
                        }
                        self.note(&entry, place).map_err(damaged)?;
                    }
                    Kind::State => {
                        let state =
                            HardState::decode(&data[..]).map_err(|_| damaged("malformed hard state"))?;
                        self.commit = state.commit;
                    }
                    Kind::Metadata => self.metadata = data,
                    Kind::Crc | Kind::Snapshot => {}
                }
            }
            crc = frames.crc();
        }
        if let Some(error) = foreign {
            return Err(error);
        }
        if self.commit > self.last() {
            let (last, commit) = (self.last(), self.commit);
            return Err(LogError::Gap(format!("it ends at entry {last}, but the commit index is {commit}")));
        }
        Ok(())
    }

    /// Records the location of `entry`, and discards any entries recorded earlier at its index or above.
    fn note(&mut self, entry: &Entry, place: Place) -> std::result::Result<(), &'static str> {
        if entry.index <= self.after {
            self.places.clear();
            return Ok(());
        }
        let at = usize::try_from(entry.index - self.after - 1).unwrap_or(usize::MAX);
        if at > self.places.len() {
            return Err("preceding entries are missing from both the database and the WAL");
        }
        self.places.truncate(at);
        self.places.push(place);
        Ok(())
    }
}

/// The names of the files with the entries after index `after`, in order.
fn files_from(names: Vec<String>, after: u64) -> Result<Vec<String>> {
    let mut files: Vec<(u64, u64, String)> = names
        .into_iter()
        .filter_map(|name| {
            let (number, first) = name.strip_suffix(".wal")?.split_once('-')?;
            let number = u64::from_str_radix(number, 16).ok()?;
            Some((number, u64::from_str_radix(first, 16).ok()?, name))
        })
        .collect();
    files.dyn_sort();
    let Some(next) = after.checked_add(1) else {
        return Err(LogError::Gap(format!("the database ends at {after}, which no entry can follow")));
    };
    let Some(begin) = files.iter().rposition(|(_, first, _)| *first <= next) else {
        let first = files.first().map(|(_, first, _)| *first);
        return Err(LogError::Gap(match first {
            None => "no WAL file found".to_owned(),
            Some(first) => format!("it begins with entry {first}, and the database ends at {after}"),
        }));
    };
    let files = files.split_off(begin);
    if let Some(pair) = files.windows(2).find(|pair| pair[1].0 - pair[0].0 != 1) {
        return Err(LogError::Gap(format!("a file is missing between {} and {}", pair[0].2, pair[1].2)));
    }
    Ok(files.into_iter().map(|(_, _, name)| name).collect())
}

#[cfg(test)]
mod tests;
