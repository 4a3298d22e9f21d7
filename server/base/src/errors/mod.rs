//! Defines the fatal errors that prevent startup or end the process. The errors of requests are in
//! `protocol::error`.

mod config;
mod serve;

use std::path::{Path, PathBuf};

pub use config::ConfigError;
pub use serve::ServeError;

/// A certificate, key or revocation list that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct FileError {
    /// The file.
    pub(crate) path: PathBuf,
    /// Why the file cannot be used.
    pub(crate) reason: String,
}

impl FileError {
    pub(crate) fn new(path: &Path, reason: impl ToString) -> FileError {
        FileError { path: path.to_owned(), reason: reason.to_string() }
    }
}
