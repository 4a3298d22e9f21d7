//! Verifies the files that a start reads beside the engine's, and repairs them by rewriting them from memory.

use std::sync::Arc;

use engine::disk::Disk;
use parking_lot::Mutex;
use serde_json::Value;
use sorted::VecMap;

use super::identity::{self, Identity};
use super::{CommitFile, Keeping, Lineage, Met, Versions, commit_file, keeping, lineage, met, sealed_json};
use crate::types::Result;

/// The metadata files of a running member.
#[derive(Debug)]
pub struct MemberFiles {
    disk: Arc<dyn Disk>,
    /// The identity that was on disk at startup; `None` if the owner of the store keeps it elsewhere.
    stored: Option<Identity>,
    configured: Identity,
    versions: Arc<Versions>,
    met: Arc<Met>,
    pub committed: CommitFile,
    pub keeping: Arc<Keeping>,
    lineage: Mutex<Lineage>,
    /// The contents of the files registered with `adopt`, by file name. These files never change.
    adopted: Mutex<VecMap<String, Value>>,
}

impl MemberFiles {
    pub fn open(
        disk: Arc<dyn Disk>,
        configured: Identity,
        versions: Arc<Versions>,
        met: Arc<Met>,
    ) -> Result<Self> {
        Ok(MemberFiles {
            stored: Identity::load(&*disk)?,
            committed: CommitFile::open(Arc::clone(&disk)),
            keeping: Arc::new(Keeping::load(Arc::clone(&disk), &met)?),
            lineage: Mutex::new(Lineage::load(&*disk)?),
            adopted: Mutex::default(),
            disk,
            configured,
            versions,
            met,
        })
    }

    pub fn identity(&self) -> Identity {
        self.stored.as_ref().unwrap_or(&self.configured).clone()
    }

    pub fn lineage(&self) -> Lineage {
        self.lineage.lock().clone()
    }

    /// Changes the file `LINEAGE`. A failure is only logged, so that a full disk does not prevent a start:
    /// the log also records a forced one, and a cluster is found to be formed again.
    pub fn update_lineage(&self, change: impl FnOnce(&mut Lineage)) {
        let mut stored = self.lineage.lock();
        let mut changed = stored.clone();
        change(&mut changed);
        if changed != *stored {
            match changed.store(&*self.disk) {
                Ok(()) => *stored = changed,
                Err(error) => tracing::warn!(%error, "failed to update the file LINEAGE"),
            }
        }
    }

    /// Records the next serial in the file `BACKUP-SERIALS`, and returns all serials.
    pub fn next_backup_serial(&self, first: u32) -> Vec<(u32, u32)> {
        super::serials::next(&*self.disk, first)
    }

    /// Registers an existing [`sealed_json`] file of the store's owner for verification and repair. Does
    /// nothing if the file does not exist.
    pub fn adopt(&self, name: &str) -> Result<()> {
        let content = sealed_json::read_optional(&*self.disk, name)?;
        self.adopted.lock().extend(content.map(|content| (name.to_owned(), content)));
        Ok(())
    }

    /// Verifies all metadata files on disk, and returns the errors found.
    pub fn verify(&self) -> Vec<engine::Error> {
        self.names().iter().filter_map(|name| self.verify_file(name).err()).collect()
    }

    /// Rewrites the files that are corrupt or missing.
    pub fn repair(&self) -> Result<()> {
        self.names()
            .iter()
            .filter(|name| self.verify_file(name).is_err())
            .try_for_each(|name| self.rewrite(name).map(drop))
    }

    /// Rewrites the files that are missing, and reads no others.
    pub fn replace_missing(&self) -> Result<()> {
        let listed = self.disk.list().map_err(|error| engine::Error::io("data directory", &error))?;
        for name in self.names().iter().filter(|it| !listed.contains(it) && self.verify_file(it).is_err()) {
            self.rewrite(name)?;
            tracing::warn!(file = name, "replaced a missing file");
        }
        Ok(())
    }

    /// Rewrites a file and reads it back. Returns `false` if it is not a metadata file.
    pub fn rewrite(&self, name: &str) -> Result<bool> {
        match name {
            identity::FILE => self.versions.rewrite(&*self.disk, self.identity())?,
            met::FILE => self.met.rewrite()?,
            commit_file::FILE => self.committed.rewrite().map_err(|error| engine::Error::io(name, &error))?,
            keeping::FILE => self.keeping.rewrite()?,
            lineage::FILE => self.lineage.lock().store(&*self.disk)?,
            _ => {
                let Some(content) = self.adopted.lock().get(name).cloned() else { return Ok(false) };
                sealed_json::store(&*self.disk, name, &content)?;
            }
        }
        Ok(self.verify_file(name).map(|()| true)?)
    }

    fn names(&self) -> Vec<String> {
        let optional = [
            self.stored.is_some().then_some(identity::FILE),
            (!self.met.all().is_empty()).then_some(met::FILE),
            (*self.lineage.lock() != Lineage::default()).then_some(lineage::FILE),
        ];
        let own = optional.into_iter().flatten().chain([commit_file::FILE, keeping::FILE]);
        own.map(str::to_owned).chain(self.adopted.lock().keys().cloned()).collect()
    }

    fn verify_file(&self, name: &str) -> engine::Result<()> {
        match name {
            commit_file::FILE => self.committed.verify(),
            keeping::FILE => self.keeping.verify(),
            _ => sealed_json::verify(&*self.disk, name),
        }
    }
}

/// Checks the optional metadata files in a stopped member's directory, and returns the errors found.
#[must_use]
pub fn check_member_files(disk: &dyn Disk) -> Vec<engine::Error> {
    let check = |name| sealed_json::read_optional::<Value>(disk, name).err();
    [met::FILE, keeping::FILE, lineage::FILE, "JOINING", "REBUILD"].into_iter().filter_map(check).collect()
}
