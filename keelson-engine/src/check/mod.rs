//! Offline, read-only verification and inspection of a closed store.
//!
//! READING ORDER
//! 1. `sums`: verifies the per-version weights (+1 per creation, −1 per deletion) from which key counts are
//!    computed. The scrub (the periodic checksum scan) uses it too.
//! 2. `whole`: [`check`], which reads all live data and reports every corruption, not only the first.
//! 3. `inventory`: [`inspect`], which lists a store's contents from the data that startup reads.
//! 4. `files`: verifies one file at a time, for backups.
//!
//! THE CHECK COVERS
//! * `CURRENT`, the manifest and `LOG-END`;
//! * every frame of every live segment, that none is missing, and that the footers match the frames;
//! * every block of every value run, and every table block against the table's index and footer;
//! * that at every readable revision, a key's weights sum to 1 if it exists and to 0 otherwise;
//! * every value that a version points to;
//! * that the log continues from the last entry that was flushed to the tables.

mod files;
mod inventory;
pub(crate) mod sums;
mod whole;

#[doc(hidden)]
pub use files::FileVerifier;
pub use inventory::{DictionaryContent, Inventory, RunContent, TableContent, dictionaries, inspect};
pub use whole::{Report, check};

use crate::error::{Cause, Error};

/// The prefix of a [`Damage`]'s reason if a read has failed.
const IO_ERROR: &str = "I/O error: ";

/// Data that is corrupt, or [could not be read](Damage::is_io_error).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// Name of the file within the data directory.
    pub file: String,
    /// Byte offset of the first corrupt or unreadable structure in the file.
    pub offset: u64,
    /// A description of the corruption or read error.
    pub reason: String,
    /// The cause of a failed read; `None` for corrupt content.
    pub cause: Option<Cause>,
}

/// Progress of a check.
#[derive(Debug, Clone, Copy)]
pub struct Progress<'a> {
    /// The current stage: "log", "runs", "tables" or "versions".
    pub stage: &'static str,
    /// The file that is being read.
    pub file: &'a str,
    /// Number of bytes read so far in this stage.
    pub done: u64,
    /// Total number of bytes to read in this stage.
    pub total: u64,
}

impl Damage {
    /// Corrupt content.
    #[must_use]
    pub fn new(file: impl Into<String>, offset: u64, reason: impl Into<String>) -> Self {
        Damage { file: file.into(), offset, reason: reason.into(), cause: None }
    }

    /// Whether this reports a failed read rather than corrupt content. The data may then be intact.
    #[must_use]
    pub fn is_io_error(&self) -> bool {
        self.cause.is_some()
    }

    /// Whether the read failed because the process lacked descriptors, memory or permission. Unlike a bad
    /// sector, such a failure needs no repair of the file.
    #[must_use]
    pub fn is_process_error(&self) -> bool {
        self.cause.is_some_and(Cause::is_process_error)
    }

    /// The I/O error behind this report, unless it [shows corruption](Error::is_corruption).
    pub(crate) fn failed_call(&self) -> Option<Error> {
        let cause = self.cause.filter(|cause| !cause.is_corruption())?;
        let reason = self.reason.trim_start_matches(IO_ERROR).to_owned();
        Some(Error::Io { file: self.file.clone(), reason, cause })
    }
}

impl From<Error> for Damage {
    fn from(error: Error) -> Self {
        match error {
            Error::Corrupt { file, offset, reason } => Damage::new(file, offset, reason),
            Error::Io { file, reason, cause } => {
                Damage { file, offset: 0, reason: format!("{IO_ERROR}{reason}"), cause: Some(cause) }
            }
            other => Damage::new("", 0, other.to_string()),
        }
    }
}

impl std::fmt::Display for Damage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} at offset {}: {}", self.file, self.offset, self.reason)
    }
}

#[test]
fn a_failed_read_is_no_corruption() {
    let io = |code| Error::io("a", &std::io::Error::from_raw_os_error(code));
    let corrupt = Error::Corrupt { file: "a".to_owned(), offset: 0, reason: "value" };
    for (error, want) in
        [(corrupt, (false, false)), (io(libc::EIO), (true, false)), (io(libc::EMFILE), (true, true))]
    {
        let damage = Damage::from(error);
        assert_eq!((damage.is_io_error(), damage.is_process_error()), want, "{damage}");
    }
}
