//! Defines the crate's errors: invalid files, manifests or settings, and failed requests to the API server.

use std::path::{Path, PathBuf};

/// An error of the operator, classified by its cause.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file cannot be read.
    #[error("{}: {source}", path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// A manifest is invalid, and its author must correct it.
    #[error("{}: {object}: {reason}", path.display())]
    Manifest {
        /// The file.
        path: PathBuf,
        /// The invalid object's kind and name, or the number of its document in the file.
        object: String,
        /// A description of the mistake.
        reason: String,
    },
    /// The named node does not exist.
    #[error("there is no node {0}")]
    NoSuchNode(String),
    /// No API server is configured, or its configuration is invalid.
    #[error("no API server to ask: {0}. Name a kubeconfig in KUBECONFIG, or read manifests with -f")]
    Configuration(String),
    /// The settings are invalid.
    #[error("settings: {0}")]
    Settings(String),
    /// A request to the API server failed.
    #[error("cannot {what}: {reason}")]
    Server {
        /// The operation that was attempted.
        what: String,
        /// The server's or the client's error message.
        reason: String,
    },
}

impl Error {
    pub(crate) fn file(path: &Path, source: std::io::Error) -> Self {
        Self::File { path: path.to_owned(), source }
    }

    pub(crate) fn manifest(path: &Path, object: &str, reason: String) -> Self {
        Self::Manifest { path: path.to_owned(), object: object.to_owned(), reason }
    }
}

/// The message of an error, followed by those of its sources. An HTTP client's own message says only that it
/// could not connect.
pub fn with_sources(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}
