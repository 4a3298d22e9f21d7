//! The API for analysing space: usage by prefix, and the versions of a key. Both read the index of one member
//! of each replica set, like a serializable read.

use bytes::Bytes;

use super::Store;
use crate::read::revision_time_ms;
use crate::types::policy::Method;
use crate::types::space::{KeyHistory, Usage, UsageQuery};
use crate::types::{Error, Result};

impl Store {
    /// The keys, live bytes and history bytes under a prefix. Reads the memtables and a sample of the tables
    /// in steps, and no value.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] for all but root; else as [`Store::whole_read`].
    pub async fn space_usage(&self, query: &UsageQuery) -> Result<Usage> {
        self.check_complete()?;
        self.check_root()?;
        self.parts.peer_service.space.usage(query, &self.pacer(Method::Snapshot)).await
    }

    /// The space usage under a prefix, like [`Store::space_usage`], but only in this member's replica set.
    ///
    /// # Errors
    /// As [`Store::space_usage`].
    pub async fn own_space_usage(&self, query: &UsageQuery) -> Result<Usage> {
        self.check_complete()?;
        self.check_root()?;
        self.parts.peer_service.space.own_usage(query, &self.pacer(Method::Snapshot)).await
    }

    /// The newest `limit` versions of `key` that compaction has left, up to `revision` (0: the newest).
    ///
    /// # Errors
    /// [`Error::EmptyKey`], [`Error::FutureRevision`]; else as [`Store::space_usage`].
    pub async fn key_history(&self, key: &[u8], revision: i64, limit: usize) -> Result<KeyHistory> {
        self.check_complete()?;
        self.check_root()?;
        if key.is_empty() {
            return Err(Error::EmptyKey);
        }
        let query = (Bytes::copy_from_slice(key), revision, limit);
        self.parts.peer_service.space.history(query, &self.pacer(Method::Snapshot)).await
    }

    /// When `revision` was written, in Unix milliseconds by the leader's clock. `None` if this member's log
    /// has no time for it, as for a revision that is compacted, imported or not yet applied. Reads at most
    /// about 256 KiB of log.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] for all but root; [`Error::Storage`].
    pub async fn revision_time_ms(&self, revision: i64) -> Result<Option<u64>> {
        self.check_root()?;
        let pacer = self.pacer(Method::Snapshot);
        revision_time_ms((&self.parts.remote, &pacer), revision).await
    }
}
