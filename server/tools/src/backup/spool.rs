//! Creates unnamed temporary files. A *spool* stores local copies of many backup files in one of them, so that
//! they need only one file descriptor.

use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use engine::disk::File;
use parking_lot::Mutex;

/// One temporary file that holds local copies of many backup files. It is created on first use, and lives as
/// long as any copy.
#[derive(Debug)]
pub(super) struct Spool {
    pub(super) directory: PathBuf,
    /// The file, and the bytes of it that are assigned.
    state: Mutex<Option<(Arc<std::fs::File>, u64)>>,
}

impl Spool {
    pub(super) fn new(directory: &Path) -> Spool {
        Spool { directory: directory.to_owned(), state: Mutex::default() }
    }

    /// Allocates `len` bytes of the spool as a file, which must be written before it is read.
    pub(super) fn reserve(&self, len: u64) -> io::Result<Arc<dyn File>> {
        let mut state = self.state.lock();
        let (file, end) = match &mut *state {
            Some(state) => state,
            none => none.insert((create(&self.directory)?, 0)),
        };
        let start = *end;
        *end = start.checked_add(len).ok_or(io::ErrorKind::FileTooLarge)?;
        Ok(Arc::new(Temporary { file: Arc::clone(file), extent: Some((start, len)) }))
    }
}

/// Creates a temporary file of its own in `directory`, which grows as it is written.
pub(super) fn unnamed(directory: &Path) -> io::Result<Arc<dyn File>> {
    Ok(Arc::new(Temporary { file: create(directory)?, extent: None }))
}

fn create(directory: &Path) -> io::Result<Arc<std::fs::File>> {
    // Created with mode 0600, and unlinked while it is still empty.
    Ok(Arc::new(tempfile::NamedTempFile::new_in(directory)?.into_file()))
}

#[derive(Debug)]
struct Temporary {
    file: Arc<std::fs::File>,
    /// The start and the length of its part of a spool; `None` if it is all of `file`.
    extent: Option<(u64, u64)>,
}

impl Temporary {
    /// The position in `file` of `len` bytes at `offset`.
    fn locate(&self, offset: u64, len: usize) -> io::Result<u64> {
        let Some((start, extent_len)) = self.extent else { return Ok(offset) };
        let fits = offset.checked_add(len as u64).is_some_and(|end| end <= extent_len);
        if fits { Ok(start + offset) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }
}

impl File for Temporary {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buf, self.locate(offset, buf.len())?)
    }

    fn read_cached_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<bool> {
        engine::disk::read_cached_at(&self.file, self.locate(offset, buf.len())?, buf)
    }

    fn write_at(&self, mut offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        for part in parts {
            self.file.write_all_at(part, self.locate(offset, part.len())?)?;
            offset += part.len() as u64;
        }
        Ok(())
    }

    /// Does nothing: temporary files need not survive a crash.
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.extent.map_or_else(|| Ok(self.file.metadata()?.len()), |(_, len)| Ok(len))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        if self.extent.is_some() { Err(io::ErrorKind::Unsupported.into()) } else { self.file.set_len(len) }
    }
}
