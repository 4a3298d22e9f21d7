//! Stops this member from accepting writes once its files are missing.
//!
//! Writes to an open file succeed even after it was deleted. So the owner of the store has it check regularly that
//! a restart would find its files. If not, the member rebuilds its store, like a corrupt one. The only voter has no
//! peer to vouch for its log. It keeps running, since its open files may be the last copy.

use engine::MissingFiles;

use super::{Parts, Store};
use crate::types::{Error, Result};

impl Store {
    /// Checks that a restart would find this member's files, and starts their repair if not. Blocks on the disk.
    ///
    /// # Errors
    /// [`Error::Storage`] if the check or a repair has failed. The next call retries.
    pub fn check_files(&self) -> Result<()> {
        let Parts { engine, files, memberships, .. } = &*self.parts;
        let is_alone = memberships.is_only_voter(self.member_id());
        let failed = |error| Error::from(engine::Error::io("data directory", &error));
        if !engine.disk().is_in_place().map_err(failed)? {
            // The first check may fall into the deletion, or between two renames.
            if !self.note_missing("data directory", is_alone) || is_alone {
                return Ok(());
            }
            if let Err(error) = engine.disk().start_over(crate::local::identity::FILE).map_err(failed) {
                self.parts.lifecycle.fail(error.clone());
                return Err(error);
            }
        }
        let MissingFiles { metadata, data } = engine.missing_files()?;
        if let Some(file) = data.first() {
            self.note_missing(file, is_alone);
        }
        // With `IDENTITY`, a restart reports the loss instead of founding a new cluster.
        files.replace_missing()?;
        if is_alone && !data.is_empty() {
            // New metadata would not fit the files if they are moved back.
            return Ok(());
        }
        for file in &metadata {
            self.note_missing(file, is_alone);
            engine.rewrite_metadata(file)?;
        }
        match data.first() {
            // One suffices, since the rebuild replaces all files.
            Some(file) => self.heal(&engine::Error::io(file, &std::io::ErrorKind::NotFound.into()).into()),
            None if self.parts.availability.set_lacks_files(false) => {
                tracing::info!("all files are in place again; accepting writes");
            }
            None => {}
        }
        Ok(())
    }

    /// Stops accepting writes. Returns whether the member had stopped before.
    fn note_missing(&self, file: &str, is_alone: bool) -> bool {
        let was_known = self.parts.availability.set_lacks_files(true);
        if !was_known {
            let advice = if is_alone {
                "put the files back, or run `etcdctl snapshot save` before you stop this member"
            } else {
                "none needed while the other members run: the member rebuilds its store from theirs"
            };
            tracing::error!(
                file,
                advice,
                "files were deleted, moved or covered by a mount; rejecting writes"
            );
        }
        was_known
    }

    /// Checks that work may start that needs new files. A log that fails to create one stops the member.
    pub(super) fn check_in_place(&self) -> Result<()> {
        match self.parts.availability.check_durable() {
            Err(Error::Forming) => Ok(()),
            checked => checked,
        }
    }
}
