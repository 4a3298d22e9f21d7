//! Shares immutable files with a checkpoint directory: by hard link, or by keeping them open if the file
//! system has no hard links.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, IoSlice};
use std::path::Path;
use std::sync::Arc;

use super::{Disk, File};

/// A file of a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointFile {
    /// The file's name in the checkpoint.
    pub name: String,
    /// Length of the valid prefix, bytes. A segment's file can be longer.
    pub bytes: u64,
    /// A unique identifier of the content. A backup that has this content from an earlier checkpoint need not
    /// copy it again. `None` if the file was written for this checkpoint.
    pub content: Option<String>,
}

/// Size of the chunks in which a file is copied, bytes.
const COPY_BYTES: u64 = 256 << 10;

/// Files that could not be linked, by name. An open file stays readable after its removal.
pub(crate) type Unlinked = BTreeMap<String, Arc<dyn File>>;

/// Hard-links a file with [`Disk::link`]; returns `false` if the file system does not support that.
pub(crate) fn try_link(disk: &dyn Disk, name: &str, path: &Path) -> io::Result<bool> {
    match disk.link(name, path) {
        Ok(()) => Ok(true),
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::AlreadyExists | ErrorKind::NotFound | ErrorKind::StorageFull
            ) =>
        {
            Err(error)
        }
        // Drivers report it as EPERM, EOPNOTSUPP, ENOSYS, EMLINK, EXDEV, EINVAL or EIO. A failing disk fails
        // the read that follows.
        Err(error) => {
            ::log::debug!("cannot link {name}, keeping it open instead: {error}");
            Ok(false)
        }
    }
}

/// Copies the first `len` bytes of `file` into `directory`, and syncs the copy.
pub(crate) fn copy(file: &dyn File, len: u64, directory: &dyn Disk, name: &str) -> io::Result<()> {
    let copy = directory.create(name)?;
    for at in (0..len).step_by(COPY_BYTES as usize) {
        let mut bytes = vec![0; COPY_BYTES.min(len - at) as usize];
        file.read_at(at, &mut bytes)?;
        copy.write_at(at, &[IoSlice::new(&bytes)])?;
    }
    copy.sync()
}
