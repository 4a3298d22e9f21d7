//! Reads and writes the file `PEERS`, which records the store ID that each peer had on first contact.
//!
//! A member that has lost its data is recognized by its new store ID. The log also records these IDs, but a
//! restarted member sees only the entries that it knows to be committed. If it accepted a wiped peer before
//! it saw the rest, the two could form a majority that lacks committed entries. So a peer's store ID is
//! persisted before its connection is accepted.
//!
//! LAYOUT (see `sealed_json`): `{"MEMBER ID":STORE ID,...}`, in decimal.

use std::sync::Arc;

use engine::disk::Disk;
use parking_lot::Mutex;
use sorted::VecMap;

use super::sealed_json;
use crate::types::Result;

/// The name of the file with the peers' store IDs.
pub(super) const FILE: &str = "PEERS";

/// The store ID that each peer had on first contact.
#[derive(Debug)]
pub struct Met {
    disk: Arc<dyn Disk>,
    stores: Mutex<VecMap<u64, u64>>,
}

impl Met {
    /// Loads the peers' store IDs. A corrupt file is replaced by an empty one, since the log has the same
    /// IDs, except for members that have only just started.
    ///
    /// # Errors
    /// [`crate::types::Error::Storage`] if it cannot be read or written.
    pub fn load(disk: Arc<dyn Disk>) -> Result<Met> {
        match sealed_json::read_optional(&*disk, FILE) {
            Err(error) if error.is_corruption() => {
                tracing::error!(%error, "detected data corruption; taking the peers' store IDs from the log");
                let met = Met { disk, stores: Mutex::default() };
                met.rewrite().map(|()| met)
            }
            read => Ok(Met { disk, stores: Mutex::new(read?.unwrap_or_default()) }),
        }
    }

    /// The recorded store ID of each peer.
    pub fn all(&self) -> VecMap<u64, u64> {
        self.stores.lock().clone()
    }

    /// Rewrites the file `PEERS` from the store IDs in memory.
    pub(super) fn rewrite(&self) -> Result<()> {
        sealed_json::store(&*self.disk, FILE, &*self.stores.lock())
    }

    /// The store ID that `member` had on first contact; `None` if there has been no contact.
    pub fn known(&self, member: u64) -> Option<u64> {
        self.stores.lock().get(&member).copied()
    }

    /// The store ID that a member had on first contact. If this is the first contact, persists and returns
    /// `store`.
    ///
    /// # Errors
    /// [`crate::types::Error::Storage`] if it cannot be persisted; the contact is then not recorded.
    pub fn store_of(&self, member: u64, store: u64) -> Result<u64> {
        let mut stores = self.stores.lock();
        if let Some(known) = stores.get(&member) {
            return Ok(*known);
        }
        let mut with = stores.clone();
        with.insert(member, store);
        sealed_json::store(&*self.disk, FILE, &with)?;
        *stores = with;
        Ok(store)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use engine::disk::MemoryDisk;

    #[test]
    fn the_first_store_counts_also_after_a_crash() {
        let disk = MemoryDisk::new();
        let met = Met::load(Arc::new(disk.clone())).expect("nothing is there");
        assert_eq!(met.store_of(u64::MAX, 7), Ok(7));
        assert_eq!(met.store_of(u64::MAX, 8), Ok(7));
        let met = Met::load(Arc::new(disk.crash(1))).expect("read");
        assert_eq!((met.store_of(u64::MAX, 8), met.store_of(2, 8)), (Ok(7), Ok(8)));
    }
}
