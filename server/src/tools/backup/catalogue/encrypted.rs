//! The catalogue's rules for encrypted backups. It knows no cryptography.
//!
//! INVARIANTS
//! * A location has only plain backups or only encrypted ones. Anything else is an error, so neither is taken for the other.
//! * A file is shared only with the checksum that was computed when it was encrypted: from an entry, or from its receipt.
//! * A shared file is never overwritten. Its replacement has another name, which the entries then get.

use std::collections::BTreeMap;

use super::super::entry::{Backup, Stored};
use super::super::names::{content_id, is_encrypted, is_entry, is_ours, parse_receipt, receipt};
use super::super::storage::Files;
use super::super::{BackupError, Result};
use super::Catalogue;

impl Catalogue {
    /// Checks that a backup of this kind may be added.
    ///
    /// # Errors
    /// [`BackupError::Folder`] if the location has backups of the other kind, or files of one.
    pub fn check_kind(&self, encrypts: bool) -> Result<()> {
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

    /// Checks that there are identities if, and only if, the backups are encrypted.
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

    /// The plaintext of a backup's files. Encrypted ones are read in full, so that corruption is found before anything is restored.
    pub(super) fn decrypted(&self, backup: &Backup, files: Files) -> Result<Files> {
        let Some(identities) = &self.identities else { return Ok(files) };
        let mut plain = Files::new();
        for (stored, (name, file)) in backup.files.iter().zip(files) {
            let Some(file) = identities.decrypt(file).map_err(|error| self.unread(stored, &error))? else {
                // A changed header looks the same.
                self.verify(stored)?;
                return Err(BackupError::Folder(format!(
                    "cannot decrypt the backup of {}: no identity matches; pass the private key of one of its recipients as --identity",
                    backup.time()
                )));
            };
            plain.push((name, file));
        }
        Ok(plain)
    }

    /// The files that a new backup may share, by content ID; of several copies the newest.
    pub(in super::super) fn shareable(&self) -> Result<BTreeMap<String, Stored>> {
        let names = self.names()?;
        let left = names.iter().filter_map(|name| parse_receipt(name));
        let left = left.map(|(stored, bytes, crc)| Stored {
            name: String::new(),
            stored: stored.to_owned(),
            bytes,
            crc,
        });
        let all = self.backups.iter().flat_map(|backup| &backup.files).cloned().chain(left);
        let mut shareable = BTreeMap::new();
        shareable.extend(all.filter_map(|file| Some((content_id(&file.stored)?.to_owned(), file))));
        Ok(shareable)
    }

    /// Checks a file before it is shared. Of an object only the length is compared: it would have to be downloaded.
    pub(in super::super) fn check_shared(&self, stored: &Stored) -> Result<()> {
        if self.storage.is_local() { self.verify(stored) } else { self.file(stored).map(drop) }
    }

    /// Lets the next backup share a new file, even if this one is interrupted.
    pub(in super::super) fn add_receipt(&self, file: &Stored) -> Result<()> {
        if content_id(&file.stored).is_some() {
            self.end(self.create(&receipt(&file.stored, file.bytes, file.crc))?, "")?;
        }
        Ok(())
    }

    /// Gives older backups the files that the newest one had to copy again, and removes the receipts.
    pub(in super::super) fn finish_sharing(&mut self) -> Result<()> {
        let Some((newest, older)) = self.backups.split_last_mut() else { return Ok(()) };
        let current: BTreeMap<_, _> =
            newest.files.iter().filter_map(|file| Some((content_id(&file.stored)?, file))).collect();
        for backup in older {
            let mut is_changed = false;
            for file in &mut backup.files {
                if let Some(&new) = content_id(&file.stored).and_then(|id| current.get(id))
                    && new.stored != file.stored
                {
                    *file = Stored { name: file.name.clone(), ..new.clone() };
                    is_changed = true;
                }
            }
            if is_changed {
                let name = backup.renamed.clone().unwrap_or_else(|| backup.name());
                self.storage
                    .store(&name, backup)
                    .map_err(|error| BackupError::Folder(format!("{}/{name}: {error}", self.path)))?;
            }
        }
        self.remove_unknown(|name| parse_receipt(name).is_some())
    }

    fn verify(&self, stored: &Stored) -> Result<()> {
        let crc = self.crc(stored, &*self.file(stored)?, &mut |_| ())?;
        if crc == stored.crc { Ok(()) } else { Err(self.damaged(stored, "checksum mismatch")) }
    }

    fn names(&self) -> Result<Vec<String>> {
        self.storage.list().map_err(|error| self.unwritten("", &error))
    }
}
