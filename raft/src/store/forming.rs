//! Holds back writes while the cluster is forming.
//!
//! A cluster that grows from one member commits with a quorum of its present voters, and may not survive the loss
//! of one. Writes wait until it has as many as the operator has listed. The wait ends once for each store, so a
//! cluster that shrinks later, or whose list grows first, keeps serving.

use std::sync::Arc;
use std::time::Duration;

use super::tasks::spawn_until_stopped;
use super::{Parts, Store};
use crate::cluster::have_all_started;
use crate::types::{Boxed, Error, Result, boxed};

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
