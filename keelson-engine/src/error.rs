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
        /// Offset of the first bad structure in it, bytes.
        offset: u64,
        /// What is wrong with it.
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
        /// Its length in the log, bytes.
        bytes: u64,
        /// The greatest length, bytes.
        bytes_max: u64,
    },
    /// The disk has no space left. Reads, deletes and compaction go on.
    #[error("no space left on the disk: {0}")]
    Full(String),
    /// An I/O operation failed. After a failed write or sync of the log, all writes fail until the store is reopened.
    #[error("disk error on {file}: {reason}")]
    Io {
        /// Name of the file within the data directory, or the directory's path.
        file: String,
        /// The system's text.
        reason: String,
    },
    /// The directory cannot be opened, or the call is not allowed, such as a write to a read-only store. The text gives the cause.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    /// Whether every replica that applies the command gets this error; if not, the replica must stop.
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
        let (mut reason, kind) = (source.to_string(), source.kind());
        if kind != ErrorKind::Other && kind_in(&reason) != Some(kind) {
            reason = format!("{reason} ({kind})");
        }
        Error::Io { file: file.to_owned(), reason }
    }

    /// The kind of the I/O error behind this one; `None` if there is none, as for a conflict or corruption.
    ///
    /// | Cause | Kind |
    /// | --- | --- |
    /// | The disk or the quota is full | `StorageFull` |
    /// | The store is missing, and may not be created | `NotFound` |
    /// | The store is already open | `WouldBlock` |
    /// | A write to a read-only store | `ReadOnlyFilesystem` |
    /// | Any other failure of the system or of a [`Disk`](crate::disk::Disk) | The kind that it reported |
    #[must_use]
    pub fn io_kind(&self) -> Option<ErrorKind> {
        match self {
            Error::Full(_) => Some(ErrorKind::StorageFull),
            Error::Io { reason, .. } => Some(kind_in(reason).unwrap_or(ErrorKind::Other)),
            Error::Refused(text) => kind_in(text).or(text.contains(IN_USE).then_some(ErrorKind::WouldBlock)),
            _ => None,
        }
    }

    /// An [`Error::Refused`] whose [`Error::io_kind`] is `kind`.
    pub(crate) fn refused(text: &str, kind: ErrorKind) -> Self {
        Error::Refused(format!("{text} ({kind})"))
    }
}

/// Part of the message about a locked directory.
pub(crate) const IN_USE: &str = "is in use by another process";

/// The kind that ends `text`, as `(os error N)` or as its description. Released variants cannot gain a field, so their text carries it.
fn kind_in(text: &str) -> Option<ErrorKind> {
    let last = text.strip_suffix(')').and_then(|text| text.rsplit_once(" (")).map_or(text, |(_, last)| last);
    let of_code = |code| std::io::Error::from_raw_os_error(code).kind();
    if let Some(code) = last.strip_prefix("os error ") {
        return code.parse().ok().map(of_code);
    }
    // Kinds cannot be enumerated, but all others have an error number.
    let without_code = [ErrorKind::UnexpectedEof, ErrorKind::InvalidData, ErrorKind::WriteZero];
    without_code.into_iter().chain((1..256).map(of_code)).find(|kind| kind.to_string() == last)
}

/// Whether there is no room, on the disk or in the quota of whoever runs this.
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
        assert_eq!(Error::Refused("another format".to_owned()).io_kind(), None);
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
