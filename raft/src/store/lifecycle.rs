//! Manages a store's lifecycle after opening: joining its cluster, serving peers, and stopping or failing.

use std::sync::Arc;
use std::time::Duration;

use engine::disk::Disk;

use super::{Parts, Store};
use crate::replica::Replacement;
use crate::transfer::give_up;
use crate::types::{Boxed, Command, Connection, Error, Result, boxed};

/// Pause before a member retries publishing itself, or checks again whether it votes.
const JOIN_RETRY: Duration = Duration::from_millis(100);

impl Store {
    /// Waits until this member's current attributes are committed and, unless it is a learner, it is a voter
    /// in every raft group. It can then serve, and another member may stop. Cancel safe.
    ///
    /// # Errors
    /// Why the member can no longer serve.
    pub async fn joined(&self) -> Result<()> {
        tokio::select! {
            () = self.join() => Ok(()),
            reason = self.failed() => Err(reason),
        }
    }

    /// Serves a connection from another member's [`crate::Dialer`] until it closes. Call it in the home
    /// shard's runtime; a connection for a group other than home is handed over to that group's shard.
    /// `admitted` is called once the handshake has shown that the peer belongs to this cluster.
    pub async fn serve_peer(&self, connection: impl Connection, admitted: impl FnOnce()) {
        let Some(connection) = self.parts.peer_service.admit(Box::new(connection)).await else { return };
        admitted();
        match self.parts.group_shards.for_connection(connection.group) {
            None => self.parts.peer_service.serve(connection, self.shard.number, &self.shard.lanes).await,
            Some((spawner, shard, lanes)) => {
                let parts = Arc::clone(&self.parts);
                spawner.run(async move { parts.peer_service.serve(connection, shard, &lanes).await }).await;
            }
        }
    }

    /// Waits until this member can no longer serve, which may be never, and returns the reason. After
    /// `Behind` or `Damaged`, see [`Store::give_up`]; after any other error the process should exit.
    pub async fn failed(&self) -> Error {
        let Parts { lifecycle, engine, corrupt, .. } = &*self.parts;
        let reason = lifecycle.until_failed().await;
        if !matches!(reason, Error::Storage(_)) || engine.log().poisoned().is_some() {
            return reason;
        }
        // A task may have failed because it could not wait for a repair.
        engine.take_damages().into_iter().for_each(|damage| corrupt.report(&damage.into()));
        if !corrupt.is_empty() {
            lifecycle.replace_store(Error::Damaged, Replacement::corrupt(&reason));
        }
        lifecycle.replacement().map_or(reason, |_| Error::Damaged)
    }

    /// Stops the store's tasks, and syncs the commit position. No request succeeds afterwards.
    pub fn shutdown(&self) -> Boxed<'_, ()> {
        boxed(async move {
            let parts = &*self.parts;
            parts.lifecycle.stop();
            parts.leadership.set_leads_alone(false);
            for (_, progress) in parts.other_groups.progress.all() {
                progress.appended.notify_one();
            }
            for (_, group) in parts.groups.others.all() {
                group.shutdown().await;
            }
            // The evaluator may have set it again meanwhile.
            parts.leadership.set_leads_alone(false);
            self.home().shutdown().await;
            parts.links.close();
            self.save_commit_position();
            if let Err(error) = parts.files.committed.sync() {
                tracing::warn!(%error, "failed to sync the commit position");
            }
        })
    }

    /// Saves how far the log is applied, without a sync. A failure only leaves more of the log unconfirmed
    /// after a restart.
    pub(super) fn save_commit_position(&self) {
        if self.parts.memberships.is_only_voter(self.member_id()) {
            return;
        }
        if let Err(error) = self.parts.files.committed.save(self.parts.applied.position()) {
            tracing::debug!(%error, "failed to save the commit position");
        }
    }

    /// Marks the data directory `disk`, so that [`crate::Rebuild`] replaces the store. Call it after
    /// [`Store::shutdown`] if the store failed with [`Error::Behind`] or [`Error::Damaged`].
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn give_up(&self, disk: &dyn Disk) -> Result<()> {
        let Parts { engine, applied, lifecycle, peer_service, .. } = &*self.parts;
        let Some(replacement) = lifecycle.replacement().cloned() else { return Ok(()) };
        // The scrub may not have checked these files yet, and their in-memory copies are dropped with this
        // store.
        self.parts.files.repair()?;
        give_up(disk, engine, applied.own_set(), peer_service.images.members(), replacement)
    }

    /// Publishes this member's attributes if necessary, and waits until it is a voter or a learner.
    fn join(&self) -> Boxed<'_, ()> {
        boxed(async move {
            let Parts { config, router, applied, version_raiser, .. } = &*self.parts;
            let is_founding = applied.is_unstarted_founder(&config.identity.origin, config.member.id);
            loop {
                // Only a linearizable read shows whether the member is already published.
                if router.confirm().await.is_ok() {
                    let publish = Command::MemberStart(config.member.clone(), config.identity.store_id);
                    // A forced new cluster is in the log before this command is.
                    if !config.forces_new_cluster && self.is_published()
                        || router.submit(publish, self.shard.number).await.is_ok()
                    {
                        break;
                    }
                }
                tokio::time::sleep(JOIN_RETRY).await;
            }
            if config.forces_new_cluster {
                self.record_force();
            }
            self.parts.availability.until(|now| now.check_recovered().is_ok()).await;
            self.parts.versions.until_supported().await;
            if self.home().standing().is_alone {
                // So that a single member's first request finds every feature. The background task reports a
                // failure, and retries.
                let _ = version_raiser.try_raise(true).await;
            } else if is_founding {
                version_raiser.until_first_raise().await;
            }
            while !self.is_learner() && !self.votes() {
                tokio::time::sleep(JOIN_RETRY).await;
            }
        })
    }

    /// Records outside the store that a forced start is complete.
    fn record_force(&self) {
        let Parts { files, applied, .. } = &*self.parts;
        let old = applied.members_before_force.get().into_iter().flatten().copied();
        files.update_lineage(|lineage| {
            (lineage.is_forcing, lineage.fork_digest) = (false, applied.fork_digest());
            lineage.abandoned.extend(old.filter(|id| applied.is_removed(*id)));
        });
    }

    /// Whether this member founded its cluster alone, was never forced to stay so, and no other member has
    /// ever been added.
    #[must_use]
    pub fn was_always_alone(&self) -> bool {
        let (origin, applied) = (&self.parts.config.identity.origin, &self.parts.applied);
        origin.founds
            && origin.members.len() == 1
            && applied.member_ids().len() <= 1
            && applied.removed_members().is_empty()
            && applied.fork_digest() == 0
            && !self.parts.config.forces_new_cluster
    }

    /// Whether the cluster began with a restore or an import.
    #[must_use]
    pub fn was_imported(&self) -> bool {
        self.parts.applied.was_imported()
    }

    /// Whether the cluster knows this member's name, client URLs and store.
    fn is_published(&self) -> bool {
        let (me, applied) = (&self.parts.config.member, &self.parts.applied);
        let client_urls = if self.is_standby() { &[][..] } else { &me.client_urls[..] };
        applied.member(me.id).is_some_and(|known| known.name == me.name && known.client_urls == client_urls)
            && applied.store_of(me.id).is_some()
    }
}
