//! Defines `ServeError`, returned when a server fails to start or stops unexpectedly. The offline tools
//! return it too, for the data directory that they create.

use super::FileError;

/// Why the server does not start, or ended by itself.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The configuration does not fit what is stored, or a first start.
    #[error("{0}")]
    Config(String),
    /// The data directory cannot be made.
    #[error("data directory {path}: {reason}")]
    DataDir {
        /// The directory.
        path: String,
        /// Why.
        reason: String,
    },
    /// What is in the data directory cannot be used.
    #[error("{0}{remedy}", remedy = remedy(.0))]
    Open(engine::Error),
    /// A file of TLS is not what it should be.
    #[error("TLS: {0}")]
    Tls(#[from] FileError),
    /// An address cannot be listened on.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: String,
        /// The system's reason.
        source: std::io::Error,
    },
    /// The system gives no thread or no runtime.
    #[error("cannot start {what}: {source}")]
    Thread {
        /// What was to start.
        what: String,
        /// The system's reason.
        source: std::io::Error,
    },
    /// The store cannot open, or failed while it served.
    #[error("{0}")]
    Store(#[from] raft::Error),
    /// The disk failed while the server ran; nothing more can be promised.
    #[error("storage failed: {0}")]
    Storage(#[from] engine::Error),
}

/// What to do about a store that does not open. The engine's other errors say so themselves.
fn remedy(error: &engine::Error) -> &'static str {
    match error {
        engine::Error::Corrupt { .. } => {
            "; keep this directory, and replace the member or, if no other member has the data, restore a backup into a new directory"
        }
        _ => "",
    }
}
