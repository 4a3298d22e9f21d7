//! Limits the number of watches per stream and per client connection.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limits on the number of watches of one connection; a clone shares its count. The default has no
/// limits.
#[derive(Debug, Clone)]
pub struct WatchQuota {
    stream_max: usize,
    /// One permit per watch of the connection. A permit is released when its watcher is dropped, for any
    /// reason.
    connection: Arc<Semaphore>,
}

impl Default for WatchQuota {
    fn default() -> Self {
        WatchQuota::new(usize::MAX, usize::MAX)
    }
}

impl WatchQuota {
    /// Allows `stream_max` watches on each stream, and `connection_max` on all of them together.
    #[must_use]
    pub fn new(stream_max: usize, connection_max: usize) -> Self {
        let connection = Arc::new(Semaphore::new(connection_max.min(Semaphore::MAX_PERMITS)));
        WatchQuota { stream_max, connection }
    }

    /// Admits another watch on a stream that has `watches`.
    ///
    /// # Errors
    /// The cancel reason for the client.
    pub(super) fn admit(&self, watches: usize) -> Result<OwnedSemaphorePermit, &'static str> {
        if watches >= self.stream_max {
            return Err("keelson: too many watches on this stream; cancel some, or open another stream");
        }
        let permit = Arc::clone(&self.connection).try_acquire_owned();
        permit.map_err(|_| "keelson: too many watches on this connection; cancel some, or open another one")
    }
}
