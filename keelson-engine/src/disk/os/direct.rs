//! Reads that bypass Linux's page cache.
//!
//! A scrub that read through the cache would verify cached pages instead of the disk, and evict useful ones.
//! So the file is opened with `O_DIRECT` and read in aligned blocks. If the file system does not support
//! that, the cached pages of each range are dropped before it is read (`posix_fadvise`).

#![allow(clippy::disallowed_methods, reason = "this is the real disk")]

use super::{File, ReadOnly, open_at};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use rustix::fs::{Advice, OFlags, fadvise};

/// Alignment of the offset, length and buffer of a direct read. Sufficient for every common device.
const ALIGN: usize = 4096;

/// Opens a file for reads that bypass the page cache.
pub(super) fn open(directory: &std::fs::File, name: &str) -> io::Result<Arc<dyn File>> {
    match open_at(directory, name, OFlags::RDONLY | OFlags::DIRECT) {
        Ok(file) => Ok(Arc::new(ReadOnly { file, read_at: read_direct })),
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            Ok(Arc::new(ReadOnly { file: open_at(directory, name, OFlags::RDONLY)?, read_at: read_dropping }))
        }
        Err(error) => Err(error),
    }
}

/// Reads a file that was opened with `O_DIRECT`.
fn read_direct(file: &std::fs::File, offset: u64, buf: &mut [u8]) -> io::Result<()> {
    let skip = (offset % ALIGN as u64) as usize;
    let wanted = skip + buf.len();
    let blocks = wanted.next_multiple_of(ALIGN);
    let mut space = vec![0u8; blocks + ALIGN];
    let from = space.as_ptr().align_offset(ALIGN);
    let aligned = &mut space[from..from + blocks];
    let mut read = 0;
    while read < wanted {
        match file.read_at(&mut aligned[read..], offset - skip as u64 + read as u64) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            // A partial block occurs only at the end of the file.
            Ok(count) if count % ALIGN != 0 && read + count < wanted => {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            Ok(count) => read += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    buf.copy_from_slice(&aligned[skip..wanted]);
    Ok(())
}

/// Evicts a range from the page cache, then reads it.
fn read_dropping(file: &std::fs::File, offset: u64, buf: &mut [u8]) -> io::Result<()> {
    // If the file system does not support this advice either, the read comes from the cache.
    let _ = fadvise(file, offset, std::num::NonZeroU64::new(buf.len() as u64), Advice::DontNeed);
    file.read_exact_at(buf, offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_it_is_with_and_without_direct_reads() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a");
        let bytes: Vec<u8> = (0..10_000u32).map(|n| (n * 31) as u8).collect();
        std::fs::write(&path, &bytes).unwrap();
        let dropping = ReadOnly { file: std::fs::File::open(&path).unwrap(), read_at: read_dropping };
        let parent = std::fs::File::open(path.parent().unwrap()).unwrap();
        for file in [&*open(&parent, "a").unwrap(), &dropping as &dyn File] {
            let mut back = vec![0; 5001];
            file.read_at(4999, &mut back).unwrap();
            assert_eq!(back, bytes[4999..]);
            file.sync().unwrap_err();
            file.set_len(0).unwrap_err();
        }
    }
}
