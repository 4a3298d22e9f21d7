//! Turns the short, consecutive reads of a scan into long ones. Reads that bypass the page cache get no
//! read-ahead from the system.

use std::io::{self, IoSlice};
use std::sync::Arc;

use parking_lot::Mutex;

use super::File;

/// Length of one read from the disk, bytes.
const AHEAD_BYTES: u64 = 512 << 10;

/// A read-only view of a file that does not change.
#[derive(Debug)]
pub(crate) struct ReadAhead {
    file: Arc<dyn File>,
    len: u64,
    /// The offset and the bytes of the last long read.
    ahead: Mutex<(u64, Vec<u8>)>,
}

impl ReadAhead {
    pub(crate) fn wrap(file: Arc<dyn File>) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(ReadAhead { len: file.len()?, file, ahead: Mutex::default() }))
    }
}

impl File for ReadAhead {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let (start, bytes) = &mut *self.ahead.lock();
        let end = offset + buf.len() as u64;
        if offset < *start || end > *start + bytes.len() as u64 {
            (*start, *bytes) = (offset, vec![0; self.len.saturating_sub(offset).min(AHEAD_BYTES) as usize]);
            // A bad sector fails only the reads that need it.
            if bytes.len() <= buf.len() || self.file.read_at(offset, bytes).is_err() {
                bytes.clear();
                return self.file.read_at(offset, buf);
            }
        }
        buf.copy_from_slice(&bytes[(offset - *start) as usize..][..buf.len()]);
        Ok(())
    }

    fn write_at(&self, _: u64, _: &[IoSlice<'_>]) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.len)
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}
