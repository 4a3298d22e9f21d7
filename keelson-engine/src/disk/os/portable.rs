//! Implements the OS-specific file operations with portable Unix calls, for systems other than Linux.

#![allow(clippy::disallowed_methods, reason = "this is the real disk")]

use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use super::{File, Os, ReadOnly};

/// The file operations, implemented with calls that every Unix has.
#[derive(Debug)]
pub(super) struct Portable;

impl Os for Portable {
    fn write_parts(&self, file: &std::fs::File, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        match parts {
            [part] => file.write_all_at(part, offset),
            // A copy costs less than a system call for each part.
            _ => file.write_all_at(&parts.iter().map(|part| &**part).collect::<Vec<_>>().concat(), offset),
        }
    }

    fn write_out(&self, _: &std::fs::File, _: u64, _: u64) -> io::Result<()> {
        // The next sync writes it all.
        Ok(())
    }

    fn allocate(&self, _: &std::fs::File, _: u64, _: u64) -> io::Result<()> {
        // The caller writes zeros.
        Err(io::ErrorKind::Unsupported.into())
    }

    fn open_uncached(&self, directory: &std::fs::File, name: &str) -> io::Result<Arc<dyn File>> {
        let file = super::open_at(directory, name, rustix::fs::OFlags::RDONLY)?;
        // Keeps these reads out of the cache; pages that are already cached are still read from it. It is
        // advice, so it may fail.
        #[cfg(target_vendor = "apple")]
        let _ = rustix::fs::fcntl_nocache(&file, true);
        Ok(Arc::new(ReadOnly { file, read_at: |file, offset, buf| file.read_exact_at(buf, offset) }))
    }

    #[cfg(any(target_vendor = "apple", target_os = "freebsd"))]
    fn copy_on_write_file_system(&self, file: &std::fs::File) -> io::Result<Option<&'static str>> {
        let name = rustix::fs::fstatfs(file)?.f_fstypename.map(|byte| byte as u8);
        Ok(name.starts_with(b"zfs\0").then_some("ZFS"))
    }

    #[cfg(not(any(target_vendor = "apple", target_os = "freebsd")))]
    fn copy_on_write_file_system(&self, _: &std::fs::File) -> io::Result<Option<&'static str>> {
        // POSIX has no call that names a file system.
        Ok(None)
    }
}
