//! Defines the crate's errors: invalid files, manifests or settings, and failed requests to the API server.

use std::path::PathBuf;

/// Sorted by who can help.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file cannot be read.
    #[error("{}: {source}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// A manifest is not what it says that it is: whoever wrote it can mend it.
    #[error("{}: {object}: {reason}", path.display())]
    Manifest {
        /// The file.
        path: PathBuf,
        /// Kind and name, or the number of the document.
        object: String,
        /// What is wrong.
        reason: String,
    },
    /// A node was named that is not there.
    #[error("there is no node {0}")]
    NoSuchNode(String),
    /// No API server is known, or not how to talk to it.
    #[error("no API server to ask: {0}. Name a kubeconfig in KUBECONFIG, or read manifests with -f")]
    Configuration(String),
    /// The settings ask for something that cannot be.
    #[error("settings: {0}")]
    Settings(String),
    /// The API server did not answer as it should.
    #[error("cannot {what}: {reason}")]
    Server {
        /// What was asked of it.
        what: String,
        /// Its words.
        reason: String,
    },
}

/// The message of an error, followed by those of its sources. An HTTP client's own message says only that it could not connect.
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
