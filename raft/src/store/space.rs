//! What takes the space: usage by prefix, and the versions of a key. Both read this member's index, like a serializable read.

use engine::KeyRange;

use super::Store;
use crate::read;
use crate::types::policy::Method;
use crate::types::space::{KeyHistory, Usage, UsageQuery};
use crate::types::{Error, Result};

/// Measurements that run at once; others wait. Each holds some MiB, and the tables of its moment.
pub(super) const MEASUREMENTS_MAX: usize = 4;

impl Store {
    /// The keys, live bytes and history bytes under a prefix. Reads the memtables and a sample of the tables in steps, and no value.
    ///
    /// # Errors
    /// [`Error::PermissionDenied`] for all but root; else as [`Store::whole_read`].
    pub async fn space_usage(&self, query: &UsageQuery) -> Result<Usage> {
        self.check_complete()?;
        self.check_root()?;
        let _permit = self.parts.measurements.acquire().await.map_err(|_| Error::Stopped)?;
        read::usage(&self.parts.engine, &self.pacer(Method::Snapshot), query, &[KeyRange::all()]).await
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
        let sources = (&*self.parts.engine, &*self.parts.applied, &self.pacer(Method::Snapshot));
        read::key_history(sources, (key, revision, limit), &[KeyRange::all()]).await
    }
}
