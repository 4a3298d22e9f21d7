//! What can go wrong in the engine, sorted by what the caller does next.

use std::io::ErrorKind;

/// Shorthand for results of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// An error of the store. [`Error::io_kind`] classifies I/O failures.
///
/// ```
/// # use keelson_engine::{Db, DbOptions, Error, KeyRange, disk::MemoryDisk};
/// # let db = Db::open_on(std::sync::Arc::new(MemoryDisk::new()), DbOptions::default())?;
/// match db.snapshot_at(7) {
///     Ok(snapshot) => println!("{} keys", snapshot.count(..)?),
///     Err(Error::Future { latest, .. }) => println!("the store is only at revision {latest}"),
///     Err(error) => return Err(error),
/// }
/// # Ok::<_, Error>(())
/// ```
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Stored data fails its checksum or cannot be decoded. Restore it from a backup or a replica.
    #[error("corrupt data in {file} at offset {offset}: {reason}")]
    Corrupt {
        /// Name of the file within the data directory.
        file: String,
        /// Byte offset of the first corrupt structure in the file.
        offset: u64,
        /// A description of the corruption.
        reason: &'static str,
    },
    /// The revision was compacted.
    #[error("revision was compacted; the oldest readable revision is {oldest}")]
    Compacted {
        /// The oldest revision that can still be read.
        oldest: i64,
    },
    /// A concurrent commit changed a key that the transaction writes or, if it is serializable, has read. Nothing was written: retry.
    #[error("transaction conflict; retry")]
    Conflict,
    /// The revision does not exist yet.
    #[error("revision {asked} is a future revision; the latest is {latest}")]
    Future {
        /// The revision that was asked for.
        asked: i64,
        /// The newest revision that can be read.
        latest: i64,
    },
    /// The transaction exceeds the size limit. Split it.
    #[error("transaction is too large: {bytes} bytes, the limit is {bytes_max}")]
    TooLarge {
        /// The transaction's encoded size in the log, bytes.
        bytes: u64,
        /// The size limit, bytes.
        bytes_max: u64,
    },
    /// The disk has no space left. Reads, deletes and compaction go on.
    #[error("no space left on the disk: {0}")]
    Full(String),
    /// An I/O operation failed. After a failed write or sync of the log, all writes fail until the store is reopened.
    #[error("disk error on {file}: {reason}")]
    #[non_exhaustive]
    Io {
        /// Name of the file within the data directory, or the directory's path.
        file: String,
        /// The operating system's error message.
        reason: String,
        /// What has failed. The methods of [`Error`] classify it.
        cause: Cause,
    },
    /// The directory cannot be opened, or the call is not allowed, such as a write to a read-only store. The text gives the cause.
    #[error("{0}")]
    Refused(Refusal),
    /// The feed was ended by [`FeedCanceller::cancel`](crate::db::FeedCanceller::cancel).
    #[error("the feed was cancelled")]
    Cancelled,
}

impl Error {
    /// Whether every replica that applies the same command gets this error. A replica that gets any other error must stop.
    #[must_use]
    pub fn is_deterministic(&self) -> bool {
        matches!(self, Error::Compacted { .. })
    }

    /// An I/O error on a named file; a full disk becomes [`Error::Full`].
    #[must_use]
    pub fn io(file: &str, source: &std::io::Error) -> Self {
        if is_full(source) {
            return Error::Full(file.to_owned());
        }
        Error::Io { file: file.to_owned(), reason: source.to_string(), cause: Cause::of(source) }
    }

    /// An [`Error::Refused`] with no I/O error behind it.
    #[must_use]
    pub fn refused(text: impl Into<String>) -> Self {
        Error::Refused(Refusal { text: text.into(), kind: None })
    }

    /// The kind of the I/O error behind this one; `None` if there is none, as for a conflict or corruption.
    ///
    /// | Cause | Kind |
    /// | --- | --- |
    /// | The disk or the quota is full | `StorageFull` |
    /// | The store is missing, and may not be created | `NotFound` |
    /// | The path is not a directory | `NotADirectory` |
    /// | The store is already open | `WouldBlock` |
    /// | A write to a read-only store | `ReadOnlyFilesystem` |
    /// | Any other failure of the system or of a [`Disk`](crate::disk::Disk) | The kind that it reported |
    #[must_use]
    pub fn io_kind(&self) -> Option<ErrorKind> {
        match self {
            Error::Full(_) => Some(ErrorKind::StorageFull),
            Error::Io { cause, .. } => Some(cause.kind()),
            Error::Refused(refusal) => refusal.kind,
            _ => None,
        }
    }

    /// Whether stored data is corrupt, missing or truncated, or the medium has failed (`EIO`, or a file system's own checksum).
    ///
    /// `false` for every other error, including a shortage of descriptors, memory or space, and a denied permission.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        matches!(self, Error::Corrupt { .. }) || self.io_cause().is_some_and(Cause::is_corruption)
    }

    /// Whether a file could not be opened for lack of descriptors. Such a call has changed nothing, and can be retried.
    pub(crate) fn is_descriptor_shortage(&self) -> bool {
        self.io_cause().is_some_and(Cause::is_descriptor_shortage)
    }

    fn io_cause(&self) -> Option<Cause> {
        if let Error::Io { cause, .. } = self { Some(*cause) } else { None }
    }

    /// An [`Error::Refused`] whose [`Error::io_kind`] is `kind`.
    pub(crate) fn refused_as(kind: ErrorKind, text: impl Into<String>) -> Self {
        Error::Refused(Refusal { text: text.into(), kind: Some(kind) })
    }
}

/// The reason for an [`Error::Refused`]. It dereferences to its text.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{text}")]
pub struct Refusal {
    text: String,
    kind: Option<ErrorKind>,
}

impl std::ops::Deref for Refusal {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

/// The cause of an I/O error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// An error number of the operating system.
    Os(i32),
    /// An error without a number.
    Kind(ErrorKind),
}

impl Cause {
    fn of(source: &std::io::Error) -> Self {
        source.raw_os_error().map_or(Cause::Kind(source.kind()), Cause::Os)
    }

    /// Whether the process lacked descriptors, memory or permission.
    pub(crate) fn is_process_error(self) -> bool {
        self.is_descriptor_shortage()
            || matches!(self.kind(), ErrorKind::OutOfMemory | ErrorKind::PermissionDenied)
    }

    fn is_descriptor_shortage(self) -> bool {
        matches!(self, Cause::Os(libc::EMFILE | libc::ENFILE))
    }

    pub(crate) fn is_corruption(self) -> bool {
        match self {
            Cause::Os(libc::EIO | libc::EBADMSG) => true,
            // Corrupt metadata in ext4 and XFS, a checksum in ZFS, and the block layer's medium and integrity errors.
            #[cfg(target_os = "linux")]
            Cause::Os(libc::EUCLEAN | libc::EBADE | libc::ENODATA | libc::EILSEQ) => true,
            _ => {
                matches!(self.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof | ErrorKind::InvalidData)
            }
        }
    }

    fn kind(self) -> ErrorKind {
        match self {
            Cause::Os(code) => std::io::Error::from_raw_os_error(code).kind(),
            Cause::Kind(kind) => kind,
        }
    }
}

/// Whether an I/O error indicates corruption, by the rules of [`Error::is_corruption`].
pub(crate) fn is_corruption(source: &std::io::Error) -> bool {
    Cause::of(source).is_corruption()
}

/// Whether the disk is full or the user's disk quota is exceeded.
pub(crate) fn is_full(source: &std::io::Error) -> bool {
    matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_an_io_error_is_kept() {
        use ErrorKind::{InvalidData, NotFound, Other, StorageFull, TimedOut, UnexpectedEof, Unsupported};
        let kinds = [InvalidData, NotFound, Other, StorageFull, TimedOut, UnexpectedEof, Unsupported];
        let custom = kinds.map(|kind| std::io::Error::new(kind, "a text (with a remark)"));
        let system =
            [libc::EIO, libc::EACCES, libc::EROFS, libc::EMFILE].map(std::io::Error::from_raw_os_error);
        for source in kinds.map(Into::into).into_iter().chain(custom).chain(system) {
            assert_eq!(Error::io("a file", &source).io_kind(), Some(source.kind()), "{source:?}");
        }
        assert_eq!(Error::Conflict.io_kind(), None);
        assert_eq!(Error::refused("another format").io_kind(), None);
    }

    #[test]
    fn only_lost_data_is_corruption() {
        let os = std::io::Error::from_raw_os_error;
        for (source, want, why) in [
            (os(libc::EIO), true, "a bad sector"),
            (os(libc::ENOENT), true, "a missing file"),
            (std::io::Error::new(ErrorKind::UnexpectedEof, "short read"), true, "a truncated file"),
            (os(libc::EMFILE), false, "descriptors of the process"),
            (os(libc::ENFILE), false, "descriptors of the system"),
            (os(libc::ENOMEM), false, "memory"),
            (os(libc::ENOSPC), false, "space"),
            (os(libc::EACCES), false, "permission"),
            (ErrorKind::WouldBlock.into(), false, "a miss of the page cache"),
            (std::io::Error::other("unknown"), false, "an unknown cause"),
            (
                std::io::Error::new(ErrorKind::TimedOut, "after (os error 5)"),
                false,
                "the kind overrides the text",
            ),
        ] {
            assert_eq!(Error::io("a file", &source).is_corruption(), want, "{why}");
        }
        assert!(!Error::refused_as(ErrorKind::NotFound, "no store").is_corruption());
    }

    #[test]
    fn a_quota_that_is_used_up_is_a_full_disk() {
        for (kind, want) in [
            (ErrorKind::StorageFull, true),
            (ErrorKind::QuotaExceeded, true),
            (ErrorKind::PermissionDenied, false),
        ] {
            assert_eq!(matches!(Error::io("a file", &kind.into()), Error::Full(_)), want, "{kind}");
        }
    }
}
