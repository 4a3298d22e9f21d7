//! Verifies a member's metadata files, such as `IDENTITY` and `PEERS`, and repairs those two by rewriting
//! them from memory.

use std::sync::Arc;

use engine::disk::Disk;
use serde_json::Value;

use super::identity::{self, Identity};
use super::{Met, Versions, met, sealed_json};
use crate::types::Result;

/// Those of a running member.
#[derive(Debug)]
pub(crate) struct MemberFiles {
    disk: Arc<dyn Disk>,
    /// As stored at the start; `None` if the owner of the store keeps it elsewhere.
    stored: Option<Identity>,
    configured: Identity,
    versions: Arc<Versions>,
    met: Arc<Met>,
}

impl MemberFiles {
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        configured: Identity,
        versions: Arc<Versions>,
        met: Arc<Met>,
    ) -> Result<Self> {
        Ok(MemberFiles { stored: Identity::load(&*disk)?, disk, configured, versions, met })
    }

    pub(crate) fn identity(&self) -> Identity {
        self.stored.as_ref().unwrap_or(&self.configured).clone()
    }

    /// Reads them from the medium. Returns all errors.
    pub(crate) fn verify(&self) -> Vec<engine::Error> {
        self.names().filter_map(|name| self.verify_file(name).err()).collect()
    }

    /// Rewrites those that are corrupt or missing.
    pub(crate) fn repair(&self) -> Result<()> {
        self.names()
            .filter(|name| self.verify_file(name).is_err())
            .try_for_each(|name| self.rewrite(name).map(drop))
    }

    /// Rewrites a file and reads it back. Returns `false` if it is none of these.
    pub(crate) fn rewrite(&self, name: &str) -> Result<bool> {
        match name {
            identity::FILE => self.versions.rewrite(&*self.disk, self.identity())?,
            met::FILE => self.met.rewrite()?,
            _ => return Ok(false),
        }
        Ok(self.verify_file(name).map(|()| true)?)
    }

    fn names(&self) -> impl Iterator<Item = &'static str> {
        let names = [
            self.stored.is_some().then_some(identity::FILE),
            (!self.met.all().is_empty()).then_some(met::FILE),
        ];
        names.into_iter().flatten()
    }

    fn verify_file(&self, name: &str) -> engine::Result<()> {
        sealed_json::read::<Value>(self.disk.open_uncached(name), name).map(drop)
    }
}

/// The errors in the optional small files of the stopped member in `disk`.
#[must_use]
pub fn check_member_files(disk: &dyn Disk) -> Vec<engine::Error> {
    let check = |name| sealed_json::read_optional::<Value>(disk, name).err();
    [met::FILE, "JOINING", "REBUILD"].into_iter().filter_map(check).collect()
}
