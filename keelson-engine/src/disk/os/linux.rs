//! File operations that use Linux-only system calls.

use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use rustix::fs::FallocateFlags;
use rustix::io::{Errno, ReadWriteFlags, preadv2, retry_on_intr};

use super::{File, Os, Portable, direct};

/// The file operations on Linux, which use `RWF_NOWAIT`, `pwritev`, `sync_file_range`, `fallocate`,
/// `O_DIRECT` and `fstatfs`.
#[derive(Debug)]
pub(super) struct Linux;

impl Os for Linux {
    fn read_cached(&self, file: &std::fs::File, offset: u64, buf: &mut [u8]) -> Option<bool> {
        match preadv2(file, &mut [IoSliceMut::new(buf)], offset, ReadWriteFlags::NOWAIT) {
            // The last two come from seccomp filters.
            Err(Errno::OPNOTSUPP | Errno::INVAL | Errno::NOSYS | Errno::PERM | Errno::ACCESS) => None,
            // The blocking read that follows reports a failure, or the end of the file.
            read => Some(read == Ok(buf.len())),
        }
    }

    fn write_parts(&self, file: &std::fs::File, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let written = retry_on_intr(|| rustix::io::pwritev(file, parts, offset))?;
        write_rest(file, offset, parts, written)
    }

    fn write_out(&self, file: &std::fs::File, offset: u64, len: u64) -> io::Result<()> {
        const ALL: libc::c_uint = libc::SYNC_FILE_RANGE_WAIT_BEFORE
            | libc::SYNC_FILE_RANGE_WRITE
            | libc::SYNC_FILE_RANGE_WAIT_AFTER;
        sync_file_range(file, offset, len, ALL)
    }

    fn start_write_out(&self, file: &std::fs::File, offset: u64, len: u64) -> io::Result<()> {
        sync_file_range(file, offset, len, libc::SYNC_FILE_RANGE_WRITE)
    }

    fn allocate(&self, file: &std::fs::File, offset: u64, len: u64) -> io::Result<()> {
        Ok(retry_on_intr(|| rustix::fs::fallocate(file, FallocateFlags::empty(), offset, len))?)
    }

    fn open_uncached(&self, directory: &std::fs::File, name: &str) -> io::Result<Arc<dyn File>> {
        direct::open(directory, name)
    }

    fn copy_on_write_file_system(&self, file: &std::fs::File) -> io::Result<Option<&'static str>> {
        // The field's width and sign differ between architectures; the magic numbers have 32 bits.
        Ok(copy_on_write_name(rustix::fs::fstatfs(file)?.f_type as u32))
    }
}

fn sync_file_range(file: &std::fs::File, offset: u64, len: u64, flags: libc::c_uint) -> io::Result<()> {
    // SAFETY: the call takes no pointers, and the file is open.
    if unsafe { libc::sync_file_range(file.as_raw_fd(), offset.cast_signed(), len.cast_signed(), flags) } == 0
    {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    // Some file systems do not support the call. The next sync then writes everything.
    let is_unknown = matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::InvalidInput);
    if is_unknown || error.kind() == io::ErrorKind::PermissionDenied && is_write_out_filtered() {
        Ok(())
    } else {
        Err(error)
    }
}

/// Whether a seccomp filter denies `sync_file_range` for all files. Otherwise a permission error comes from
/// the file system and means a failed write, which the next sync would not report again.
fn is_write_out_filtered() -> bool {
    // SAFETY: the call takes no pointer, and -1 is no descriptor.
    let result = unsafe { libc::sync_file_range(-1, 0, 0, 0) };
    result != 0 && io::Error::last_os_error().kind() == io::ErrorKind::PermissionDenied
}

/// Completes a short write: skips the first `written` bytes of `parts` and writes the remainder. `offset` is
/// the file offset of the first part.
fn write_rest(file: &std::fs::File, offset: u64, parts: &[IoSlice<'_>], written: usize) -> io::Result<()> {
    if written == parts.iter().map(|part| part.len()).sum() {
        return Ok(());
    }
    let mut parts = parts.to_vec();
    let mut rest = &mut parts[..];
    IoSlice::advance_slices(&mut rest, written);
    Portable.write_parts(file, offset + written as u64, rest)
}

fn copy_on_write_name(magic: u32) -> Option<&'static str> {
    match magic {
        0x2FC1_2FC1 => Some("ZFS"),
        0x9123_683E => Some("btrfs"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_write_is_completed() {
        let parts = [&b"abc"[..], b"", b"de", b"f"].map(IoSlice::new);
        for written in 0..=6 {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, &b"..abcdef"[..2 + written]).unwrap();
            write_rest(file.as_file(), 2, &parts, written).unwrap();
            assert_eq!(std::fs::read(&file).unwrap(), b"..abcdef", "after {written} bytes");
        }
    }

    #[test]
    fn zfs_and_btrfs_are_recognized() {
        for (magic, want) in [
            (0x2FC1_2FC1, Some("ZFS")),
            (libc::BTRFS_SUPER_MAGIC as u32, Some("btrfs")),
            (libc::EXT4_SUPER_MAGIC as u32, None),
            (libc::TMPFS_MAGIC as u32, None),
        ] {
            assert_eq!(copy_on_write_name(magic), want, "{magic:#x}");
        }
    }
}
