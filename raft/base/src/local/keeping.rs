//! Reads and writes the file `KEEPING`, which lists the members that rely on this member's store because they
//! may have discarded their own. This member does not discard its store while the list has a member.
//!
//! A corrupt file counts as a promise to every member that this one has met.
//!
//! LAYOUT (see `sealed_json`): `[MEMBER ID,...]`, in decimal. Without a promise there is no file.

use std::collections::BTreeSet;
use std::sync::Arc;

use engine::disk::Disk;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Met, sealed_json};
use crate::types::Result;

pub(super) const FILE: &str = "KEEPING";

/// This member's promises not to discard its store, made to peers that may have discarded theirs.
#[derive(Debug)]
pub struct Keeping {
    disk: Arc<dyn Disk>,
    promised: watch::Sender<Promised>,
    /// Held while the file `KEEPING` is written or verified.
    writing: Mutex<()>,
}

/// A snapshot of this member's promises to keep its store.
#[derive(Debug, Clone, Default)]
pub struct Promised {
    pub members: BTreeSet<u64>,
    /// Number of promises that this process has made, including repeated ones.
    count: u64,
}

impl Keeping {
    /// Loads the promises. A corrupt file counts as a promise to every peer in `met`.
    ///
    /// # Errors
    /// [`crate::types::Error::Storage`] if the file cannot be read.
    pub fn load(disk: Arc<dyn Disk>, met: &Met) -> Result<Keeping> {
        let members = match sealed_json::read_optional(&*disk, FILE) {
            Err(error) if error.is_corruption() => {
                tracing::error!(%error, "detected data corruption; keeping the store until every peer runs");
                met.all().into_keys().collect()
            }
            read => read?.unwrap_or_default(),
        };
        Ok(Keeping {
            disk,
            promised: watch::Sender::new(Promised { members, count: 0 }),
            writing: Mutex::new(()),
        })
    }

    pub fn members(&self) -> BTreeSet<u64> {
        self.promised.borrow().members.clone()
    }

    /// Waits until this member has promised some peer to keep its store.
    pub async fn until_promised(&self) -> Promised {
        let mut promised = self.promised.subscribe();
        promised.wait_for(|it| !it.members.is_empty()).await.expect("the sender is alive").clone()
    }

    /// Durably records a promise to `member` to keep this store.
    ///
    /// # Errors
    /// [`crate::types::Error::Storage`]; there is then no promise.
    pub fn promise(&self, member: u64) -> Result<()> {
        self.update(|promised| {
            promised.members.insert(member);
            promised.count += 1;
        })
    }

    /// Durably releases the promise to `member`, which was found running after the snapshot `seen` was taken.
    /// Does nothing if a promise was made since then: the member may have stopped again.
    ///
    /// # Errors
    /// [`crate::types::Error::Storage`]; the promise then stays.
    pub fn release(&self, member: u64, seen: &Promised) -> Result<()> {
        self.update(|promised| {
            if promised.count == seen.count {
                promised.members.remove(&member);
            }
        })
    }

    pub(super) fn verify(&self) -> engine::Result<()> {
        let _writing = self.writing.lock();
        if self.members().is_empty() { Ok(()) } else { sealed_json::verify(&*self.disk, FILE) }
    }

    /// Rewrites the file `KEEPING` from the promises in memory.
    pub(super) fn rewrite(&self) -> Result<()> {
        self.update(|_| {})
    }

    fn update(&self, change: impl FnOnce(&mut Promised)) -> Result<()> {
        let _writing = self.writing.lock();
        let mut promised = self.promised.borrow().clone();
        change(&mut promised);
        if !promised.members.is_empty() {
            sealed_json::store(&*self.disk, FILE, &promised.members)?;
        } else if let Err(error) = self.disk.remove(FILE).and_then(|()| self.disk.sync_dir())
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(engine::Error::io(FILE, &error).into());
        }
        self.promised.send_replace(promised);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;

    use super::*;

    fn load(disk: &MemoryDisk) -> Keeping {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        Keeping::load(Arc::clone(&disk), &Met::load(disk).unwrap()).unwrap()
    }

    #[tokio::test]
    async fn a_promise_outlasts_a_crash_and_an_outdated_release() {
        let disk = MemoryDisk::new();
        let keeping = load(&disk);
        keeping.promise(7).unwrap();
        let outdated = keeping.until_promised().await;
        keeping.promise(7).unwrap();
        keeping.release(7, &outdated).unwrap();
        assert_eq!(load(&disk.crash(1)).members(), [7].into());
        keeping.release(7, &keeping.until_promised().await).unwrap();
        assert_eq!((keeping.members(), disk.list().unwrap()), (BTreeSet::new(), Vec::new()));
    }

    #[test]
    fn the_file_of_format_7_is_read_and_a_corrupt_one_binds_to_all_peers() {
        let disk = MemoryDisk::new();
        let met = Met::load(Arc::new(disk.clone())).unwrap();
        for member in [7, 8, 9] {
            met.store_of(member, 1).unwrap();
        }
        disk.put_file(FILE, b"[7,8]\nd70fe7e9\n".to_vec());
        assert_eq!(load(&disk).members(), [7, 8].into());
        disk.flip_bit(FILE, 1, 0);
        assert_eq!(load(&disk).members(), [7, 8, 9].into());
    }
}
