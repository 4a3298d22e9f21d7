//! Keeps this member from accepting writes that would be less durable than its clients expect.
//!
//! A CLUSTER THAT IS FORMING. A cluster that grows from one member commits with a quorum of its present voters,
//! and may not survive the loss of one. Writes wait until it has as many as the operator has listed. The wait
//! ends once for each store, so a cluster that shrinks later, or whose list grows first, keeps serving.
//!
//! MISSING FILES. Writes to an open file succeed even after it was deleted. So the owner of the store has it check
//! regularly that a restart would find its files. If not, the member rebuilds its store, like a corrupt one. The
//! only voter has no peer to vouch for its log. It keeps running, since its open files may be the last copy.

use std::sync::Arc;
use std::time::Duration;

use engine::MissingFiles;

use super::tasks::spawn_until_stopped;
use super::{Parts, Store};
use crate::cluster::have_all_started;
use crate::types::auth::Caller;
use crate::types::{Boxed, Command, Error, Result, boxed};

/// Pause between two checks of the voters of a cluster that is forming.
const FORMING_PAUSE: Duration = Duration::from_millis(20);

impl Store {
    /// Holds back the writes of this member's clients until each of its raft groups has had `voters` voters. Call
    /// it before the member serves.
    pub fn require_voters(&self, voters: usize) {
        if voters <= 1 || self.parts.files.lineage().has_formed {
            return;
        }
        self.parts.availability.set_forming(true);
        let parts = Arc::clone(&self.parts);
        spawn_until_stopped(&self.parts, async move {
            let Parts { applied, groups, files, availability, .. } = &*parts;
            let has_formed = || {
                let mut agreed = groups.all().into_iter().map(|group| group.agreed_configuration());
                have_all_started(applied, groups)
                    && agreed.all(|agreed| agreed.is_some_and(|agreed| agreed.voters.len() >= voters))
            };
            while !has_formed() {
                tokio::time::sleep(FORMING_PAUSE).await;
            }
            files.update_lineage(|lineage| lineage.has_formed = true);
            availability.set_forming(false);
        });
    }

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

    /// Whether `command` is subject to these rules. A change of the members can end the condition, and without
    /// renewals, leased keys would be deleted.
    pub(super) fn must_be_durable(&self, command: &Command) -> bool {
        // The member's own compactions can make the log start a new file.
        (self.caller != Caller::Member || matches!(command, Command::Compact(_)))
            && !matches!(command, Command::Member(_) | Command::Set(_) | Command::LeaseRenew(_))
    }

    /// Checks that work may start that needs new files. A log that fails to create one stops the member.
    pub(super) fn check_in_place(&self) -> Result<()> {
        match self.parts.availability.check_durable() {
            Err(Error::Forming) => Ok(()),
            checked => checked,
        }
    }

    /// Waits for a cluster that is forming, but leaves the request time to commit.
    pub(super) fn until_durable(&self) -> Boxed<'_, Result<()>> {
        boxed(async move {
            let availability = &self.parts.availability;
            let formed = availability.until(|now| now.check_durable() != Err(Error::Forming));
            // The check below tells the outcome.
            let _ = tokio::time::timeout(self.request_timeout() / 2, formed).await;
            availability.check_durable()
        })
    }
}
