//! Reads and writes the file `COMMITTED`, which names an entry of the home group's log that is known to be
//! committed.
//!
//! Each batch records its leader's applied index, so the log itself proves all but its last entries
//! committed. This file covers those last entries. Background maintenance overwrites it without a sync; a
//! clean stop syncs it. A committed entry stays committed, so an old, torn or missing file only means that a
//! leader must confirm more of the log after a restart (see `replica::availability`). A cluster's only voter
//! does not need the file.
//!
//! LAYOUT (little-endian)
//! ```text
//! | "KCMT" | format u32 = 1 | term u64 | raft index u64 | crc u32 |
//! ```

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _};
use engine::disk::{Disk, File};
use parking_lot::Mutex;

pub const FILE: &str = "COMMITTED";
/// The file's header: magic number and format version.
const HEAD: [u8; 8] = *b"KCMT\x01\0\0\0";
const RECORD_BYTES: usize = 28;

/// The file `COMMITTED`, which names a committed entry of the home log.
#[derive(Debug)]
pub struct CommitFile {
    disk: Arc<dyn Disk>,
    written: Mutex<Written>,
}

#[derive(Debug, Default)]
struct Written {
    file: Option<Arc<dyn File>>,
    /// Term and raft index of the saved entry; zeros if there is no intact record.
    position: (u64, u64),
}

impl CommitFile {
    /// Reads the file, if there is one.
    pub fn open(disk: Arc<dyn Disk>) -> CommitFile {
        let position = disk.open(FILE).and_then(read).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(file = FILE, %error, "ignoring the saved commit position");
            }
            (0, 0)
        });
        CommitFile { disk, written: Mutex::new(Written { file: None, position }) }
    }

    /// Term and raft index of the saved entry; zeros if there is none.
    pub fn position(&self) -> (u64, u64) {
        self.written.lock().position
    }

    /// Saves the term and raft index of a committed entry, unless a later entry is already saved. Costs one
    /// small write, and no sync.
    ///
    /// # Errors
    /// The disk's error; the next call retries.
    pub fn save(&self, position: (u64, u64)) -> io::Result<()> {
        let mut written = self.written.lock();
        if position <= written.position {
            return Ok(());
        }
        self.write(&mut written, position)
    }

    /// Verifies the file on disk, if a position has been saved.
    pub(super) fn verify(&self) -> engine::Result<()> {
        let written = self.written.lock();
        if written.position == (0, 0) {
            return Ok(());
        }
        match self.disk.open_uncached(FILE).and_then(read) {
            Ok(_) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Err(engine::Error::Corrupt { file: FILE.to_owned(), offset: 0, reason: "checksum mismatch" })
            }
            Err(error) => Err(engine::Error::io(FILE, &error)),
        }
    }

    /// Durably writes the file again from memory.
    pub(super) fn rewrite(&self) -> io::Result<()> {
        let mut written = self.written.lock();
        let position = written.position;
        // The open file may have been deleted.
        written.file = None;
        self.write(&mut written, position)?;
        drop(written);
        self.sync()
    }

    fn write(&self, written: &mut Written, position: (u64, u64)) -> io::Result<()> {
        let file = match &mut written.file {
            Some(file) => file,
            none => none.insert(match self.disk.open(FILE) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => self.disk.create(FILE)?,
                opened => opened?,
            }),
        };
        file.write_at(0, &[IoSlice::new(&encode(position))])?;
        written.position = position;
        Ok(())
    }

    /// Syncs the file `COMMITTED` and its directory, if this process has written the file.
    ///
    /// # Errors
    /// The disk's error.
    pub fn sync(&self) -> io::Result<()> {
        let Some(file) = self.written.lock().file.clone() else { return Ok(()) };
        file.sync()?;
        self.disk.sync_dir()
    }
}

fn encode((term, index): (u64, u64)) -> Vec<u8> {
    let mut record = HEAD.to_vec();
    record.put_u64_le(term);
    record.put_u64_le(index);
    record.put_u32_le(crc32fast::hash(&record));
    record
}

fn read(file: Arc<dyn File>) -> io::Result<(u64, u64)> {
    let mut record = [0; RECORD_BYTES];
    file.read_at(0, &mut record)?;
    let mut fields = &record[HEAD.len()..];
    let position = (fields.get_u64_le(), fields.get_u64_le());
    if encode(position) == record {
        Ok(position)
    } else {
        Err(io::Error::new(io::ErrorKind::InvalidData, "checksum or format mismatch"))
    }
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;

    use super::*;

    fn position_in(disk: &MemoryDisk) -> (u64, u64) {
        CommitFile::open(Arc::new(disk.clone())).position()
    }

    #[test]
    fn saving_costs_no_sync_and_never_goes_back() {
        let disk = MemoryDisk::new();
        let file = CommitFile::open(Arc::new(disk.clone()));
        assert_eq!(file.position(), (0, 0));
        file.save((2, 7)).expect("saved");
        file.save((2, 6)).expect("ignored");
        assert_eq!((position_in(&disk), disk.syncs()), ((2, 7), 0));
        file.sync().expect("synced");
        assert_eq!(position_in(&disk.crash(1)), (2, 7));
    }

    #[test]
    fn the_bytes_are_those_of_format_1() {
        let disk = MemoryDisk::new();
        let fields = *b"KCMT\x01\0\0\0\x02\0\0\0\0\0\0\0\x07\x01\0\0\0\0\0\0";
        disk.put_file(FILE, [&fields[..], &crc32fast::hash(&fields).to_le_bytes()].concat());
        assert_eq!(position_in(&disk), (2, 263));
    }

    #[test]
    fn a_corrupt_file_proves_nothing_and_is_replaced() {
        for offset in 0..RECORD_BYTES as u64 {
            let disk = MemoryDisk::new();
            disk.put_file(FILE, encode((2, 7)));
            disk.flip_bit(FILE, offset, 3);
            let file = CommitFile::open(Arc::new(disk.clone()));
            assert_eq!(file.position(), (0, 0), "offset {offset}");
            file.save((1, 1)).expect("saved");
            assert_eq!(position_in(&disk), (1, 1), "offset {offset}");
        }
    }
}
