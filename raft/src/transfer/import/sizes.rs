//! Checks whether an import fits into each of several replica sets.
//!
//! INVARIANT: the result follows from the changes and the quota, and not from the importing member's own set
//! or disk. So all members reach the same decision.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use sorted::VecMap;

use super::Import;
use crate::types::sets::SetId;
use crate::types::{Error, Result};

/// Approximate bytes that a row takes in the log and the index, in addition to its key and value.
const ROW_OVERHEAD_BYTES: usize = 32;

/// The stored bytes of all live keys. Older versions do not count, since the import ends compacted.
pub(super) struct SetSizes {
    quota_bytes: u64,
    /// The bytes of each row, by set and by a hash of the key, which keeps this at about 25 bytes per key. A
    /// collision only leaves one key uncounted.
    rows: VecMap<SetId, BTreeMap<u64, u64>>,
}

impl Import {
    /// Makes an import into several replica sets end with [`Error::SetChange`] if the live keys of any set
    /// exceed `quota_bytes`; 0 or less is no quota. Call it before the first change.
    #[must_use]
    pub fn with_set_quota(self, quota_bytes: i64) -> Import {
        let sizes = SetSizes { quota_bytes: quota_bytes.cast_unsigned(), rows: VecMap::new() };
        Import { set_sizes: (quota_bytes > 0).then_some(sizes), ..self }
    }
}

impl SetSizes {
    /// Records a key's new size. `value_bytes` is the stored length of its value; `None` for a deletion.
    pub(super) fn record(&mut self, set: SetId, key: &[u8], value_bytes: Option<usize>) {
        let (rows, mut hash) = (self.rows.entry(set).or_default(), DefaultHasher::new());
        hash.write(key);
        match value_bytes {
            Some(bytes) => rows.insert(hash.finish(), (key.len() + bytes + ROW_OVERHEAD_BYTES) as u64),
            None => rows.remove(&hash.finish()),
        };
    }

    /// Checks that no replica set exceeds the quota.
    ///
    /// # Errors
    /// [`Error::SetChange`], which names the fullest set.
    pub(super) fn check(self) -> Result<()> {
        let quota = self.quota_bytes;
        match self.rows.iter().map(|(set, rows)| (rows.values().sum::<u64>(), set)).max() {
            Some((bytes, set)) if bytes > quota => Err(Error::SetChange(format!(
                "replica set {set} would store about {bytes} bytes, but the quota is {quota}; on all members, raise --quota-backend-bytes \
                 or choose --raft-boundaries that spread the keys"
            ))),
            _ => Ok(()),
        }
    }
}
