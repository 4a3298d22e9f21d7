//! Defines `ServeError`, returned when a server fails to start or stops unexpectedly. The offline tools
//! return it too, for the data directory that they create.

use super::FileError;

/// Why the server failed to start, or stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The configuration conflicts with the stored state, or is invalid for a first start.
    #[error("{0}")]
    Config(String),
    /// The data directory cannot be created or read.
    #[error("data directory {path}: {reason}")]
    DataDir {
        /// The directory.
        path: String,
        /// The cause.
        reason: String,
    },
    /// The store in the data directory cannot be opened.
    #[error("{0}{remedy}", remedy = remedy(.0))]
    Open(engine::Error),
    /// A certificate, key or revocation list is invalid or unreadable.
    #[error("TLS: {0}")]
    Tls(#[from] FileError),
    /// An address cannot be listened on.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: String,
        /// The OS error.
        source: std::io::Error,
    },
    /// A thread or runtime cannot be created.
    #[error("cannot start {what}: {source}")]
    Thread {
        /// The thread or runtime that failed to start.
        what: String,
        /// The OS error.
        source: std::io::Error,
    },
    /// A signal stopped the server before it accepted clients.
    #[error("the server was stopped during startup")]
    StoppedEarly,
    /// The store cannot open, or failed while it served.
    #[error("{0}")]
    Store(#[from] raft::Error),
    /// The disk failed while the server ran, so durability can no longer be guaranteed.
    #[error("storage failed: {0}")]
    Storage(#[from] engine::Error),
}

/// Advice to append to the error of a corrupt store. Empty for other engine errors, whose messages already
/// include advice.
fn remedy(error: &engine::Error) -> &'static str {
    match error {
        engine::Error::Corrupt { .. } => {
            "; keep this directory, and replace the member or, if no other member has the data, restore a backup into a new directory"
        }
        _ => "",
    }
}
