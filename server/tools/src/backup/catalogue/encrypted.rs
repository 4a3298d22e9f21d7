//! Enforces the backup catalogue's rules for encrypted backups. The cryptography itself is in `encryption`.
//!
//! INVARIANTS
//! * A location has only plain backups or only encrypted ones. Anything else is an error, so neither is taken
//!   for the other.
//! * A new backup reuses an encrypted file only with the checksum that was computed when the file was
//!   encrypted. That checksum comes from a catalogue entry or from a *receipt*, an empty file whose name
//!   records the checksum until an entry does.
//! * A file that backups share is never overwritten. A replacement gets a new name, and the catalogue entries
//!   are updated to refer to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::disk::File;

use super::super::entry::{Backup, Stored};
use super::super::names::{RECEIPT, content_id, is_encrypted, is_entry, is_ours, parse_receipt, receipt};
use super::super::{BackupError, Result};
use super::Catalogue;

impl Catalogue {
    /// Checks that the location does not mix encrypted and plain backups. `encrypts` is the kind of the new
    /// backup.
    ///
    /// # Errors
    /// [`BackupError::Folder`] if the location has backups of the other kind, or files of one.
    pub(crate) fn check_kind(&self, encrypts: bool) -> Result<()> {
        let is_other = |name: &String| (is_ours(name) || is_entry(name)) && is_encrypted(name) != encrypts;
        let Some(name) = self.names()?.into_iter().rfind(is_other) else { return Ok(()) };
        let (kind, remedy) = if encrypts {
            ("plain", "encrypted backups need a location of their own")
        } else {
            ("encrypted", "pass --recipient or --recipients-file, or specify another location")
        };
        Err(BackupError::Folder(format!(
            "{} holds {kind} backups, such as the file {name:?}; {remedy}",
            self.path
        )))
    }

    /// Checks that private keys were given if, and only if, `backup` is encrypted. Also rejects a location
    /// that mixes plain and encrypted backups.
    pub(super) fn check_readable(&self, backup: &Backup) -> Result<()> {
        let is_mixed = self.backups.iter().any(|other| other.is_encrypted() != backup.is_encrypted());
        let problem = match (backup.is_encrypted(), &self.identities) {
            _ if is_mixed => {
                "both plain and encrypted backups; move the .backup files of the kind that you do not want elsewhere"
            }
            (true, None) => "encrypted backups; pass the file with the private key as --identity",
            (false, Some(_)) => "plain backups, not encrypted ones; if you expect that, omit --identity",
            _ => return Ok(()),
        };
        Err(BackupError::Folder(format!("{} holds {problem}", self.path)))
    }

    /// Opens the plaintext of a backup's file. An encrypted file is read in full first, so that corruption is
    /// found before anything is restored.
    pub(super) fn decrypted(
        &self,
        backup: &Backup,
        stored: &Stored,
        file: Arc<dyn File>,
    ) -> Result<Arc<dyn File>> {
        let Some(identities) = self.identities.as_ref().filter(|_| backup.is_encrypted()) else {
            return Ok(file);
        };
        if let Some(plain) = identities.decrypt(file).map_err(|error| self.unread(&stored.stored, &error))? {
            return Ok(plain);
        }
        // A changed header looks the same.
        self.check_crc(stored, &mut |_| ())?;
        Err(self.no_identity(backup))
    }

    pub(super) fn no_identity(&self, backup: &Backup) -> BackupError {
        BackupError::Folder(format!(
            "cannot decrypt the backup of {}: no identity matches; pass the private key of one of its recipients as --identity",
            backup.time()
        ))
    }

    /// The verified files that a new backup may share, by content ID. If a file has several copies, the
    /// newest is used.
    pub(in super::super) fn shareable(&self) -> Result<BTreeMap<String, Stored>> {
        let names = self.names()?;
        let left = names.iter().filter(|name| name.ends_with(RECEIPT)).filter_map(|name| parse_receipt(name));
        let left = left.map(|(stored, bytes, crc)| Stored {
            name: String::new(),
            stored: stored.to_owned(),
            bytes,
            crc,
        });
        let all = self
            .backups
            .iter()
            .filter(|backup| backup.verified)
            .flat_map(|backup| &backup.files)
            .cloned()
            .chain(left);
        let mut shareable = BTreeMap::new();
        shareable.extend(all.filter_map(|file| Some((content_id(&file.stored)?.to_owned(), file))));
        Ok(shareable)
    }

    /// Writes a receipt for a new encrypted file, so that the next backup can share it, even if this one is
    /// interrupted.
    pub(in super::super) fn add_receipt(&self, file: &Stored) -> Result<()> {
        if content_id(&file.stored).is_some() {
            self.end(self.create(&receipt(&file.stored, file.bytes, file.crc))?, "")?;
        }
        Ok(())
    }
}
