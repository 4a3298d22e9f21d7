//! The steps of a migration: copying and rehearsing, following, and the cutover.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use engine::Revision;
use engine::disk::DirDisk;
use raft::auth::Accounts;
use raft::{GrantedLease, Import, ImportedChange};
use tokio::time::Instant;

use super::verify::verify;
use super::{MigrateError, Migrated, Progress, Result, accounts, copy};
use crate::client::Failover;
use crate::follow::Follower;
use crate::import::{Keys, keys};
use crate::leases::{self, CONCURRENCY};
use crate::settings::Settings;

/// How often the source's revision is read.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// How often users and roles are compared before the cutover.
const CHECK_ACCOUNTS_EVERY: Duration = Duration::from_secs(10);

/// The state of a running migration: the source cluster, and the data read from it.
pub(super) struct Migration<'a> {
    source: &'a Failover,
    pub(super) follower: Follower,
    /// Changes that were read from the follower, and are not in the store yet.
    held: Vec<ImportedChange>,
    /// Users and roles of the copy.
    accounts: Accounts,
    /// The newest marker of `--bump-revision` in the source; see [`Keys::bump_marker`].
    bump_marker: Option<Revision>,
    finish: raft::FinishOptions,
}

impl<'a> Migration<'a> {
    /// Copies the source into `disk`, catches up, and rehearses the cutover.
    pub(super) async fn prepare(
        source: &'a Failover,
        disk: &Arc<DirDisk>,
        identity: raft::Identity,
        settings: &Settings,
        told: &mut dyn FnMut(Progress),
    ) -> Result<(Migration<'a>, Import)> {
        let mut follower =
            Follower::start(source, source.revision().await?, Some(settings.data_dir.clone()))?;
        let database = copy::save(source, disk, told).await?;
        let accounts = database.accounts().map_err(|error| MigrateError::Store(error.to_string()))?;
        let mut imported = |changes| told(Progress::Importing(changes));
        let Keys { mut import, bump_marker, .. } =
            keys(&database, Arc::clone(disk), identity, settings, &mut imported)
                .map_err(MigrateError::Store)?;
        drop(database);
        copy::empty(disk)?;
        follower.skip_to(import.settle()?);
        let finish = settings.finish_options(raft::Bump::By(0));
        let mut migration = Migration { source, follower, held: Vec::new(), accounts, bump_marker, finish };

        accounts::check(source, &migration.accounts).await?;
        let (ids, _) = leases::list(source).await?;
        leases::describe(source, &ids[..ids.len().min(CONCURRENCY)], false).await?;
        loop {
            let revision = migration.catch_up(&mut import, told).await?;
            let (store, hash) = verify(source, import.into_tail()?, revision, bump_marker).await?;
            import = store.into_import()?;
            if hash.is_some() {
                break;
            }
        }
        // So that little is left to be written at the end.
        import.settle()?;
        migration.catch_up(&mut import, told).await?;
        Ok((migration, import))
    }

    /// Imports changes until the store is at most [`POLL_EVERY`] behind; returns its revision.
    async fn catch_up(&mut self, import: &mut Import, told: &mut dyn FnMut(Progress)) -> Result<i64> {
        loop {
            let there = self.source.revision().await?;
            let read_at = Instant::now();
            while self.follower.revision() < there {
                add(import, self.follower.next().await?)?;
                told(Progress::Following(self.follower.revision(), there));
            }
            if read_at.elapsed() <= POLL_EVERY {
                return Ok(self.follower.revision());
            }
        }
    }

    /// Imports changes until `cutover` is ready.
    pub(super) async fn follow(
        &mut self,
        import: &mut Import,
        mut cutover: Pin<&mut impl Future<Output = ()>>,
        told: &mut dyn FnMut(Progress),
    ) -> Result<()> {
        let mut ticks = tokio::time::interval(POLL_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut checked_at = Instant::now();
        loop {
            tokio::select! {
                biased;
                () = &mut cutover => return Ok(()),
                _ = ticks.tick() => {
                    told(Progress::Following(self.follower.revision(), self.source.revision().await?));
                    if checked_at.elapsed() >= CHECK_ACCOUNTS_EVERY {
                        accounts::check(self.source, &self.accounts).await?;
                        checked_at = Instant::now();
                    }
                    ticks.reset();
                }
                changes = self.follower.next() => add(import, changes?)?,
            }
        }
    }

    /// Imports the last changes and the leases, compares the hashes, and finishes the store.
    pub(super) async fn cut_over(
        &mut self,
        mut import: Import,
        told: &mut dyn FnMut(Progress),
    ) -> Result<Migrated> {
        loop {
            let (revision, leases) = self.last_changes(&mut import, told).await?;
            told(Progress::Verifying(revision));
            let (mut store, hash) =
                verify(self.source, import.into_tail()?, revision, self.bump_marker).await?;
            if let Some(hash) = hash
                && self.written_since(revision).await?.is_none()
            {
                store.set_leases(&leases)?;
                store.finish(self.finish)?;
                if let Some(now) = self.written_since(revision).await? {
                    return Err(MigrateError::Store(format!(
                        "the source was written to after the cutover at revision {revision}, and is now at revision {now}, so the copy \
                         was discarded; stop all writers, and run the migration again"
                    )));
                }
                // No alarm stops these changes, so they are checked last.
                accounts::check(self.source, &self.accounts).await?;
                return Ok(Migrated { revision, hash, pause: Duration::ZERO });
            }
            import = store.into_import()?;
            told(Progress::Waiting(self.follower.revision()));
        }
    }

    /// Imports changes until the source's leases can be read without its revision changing. Returns that
    /// revision and those leases, so that every key's lease is included. Unexpired leases get their full TTL,
    /// as after a leader change in etcd.
    async fn last_changes(
        &mut self,
        import: &mut Import,
        told: &mut dyn FnMut(Progress),
    ) -> Result<(i64, Vec<GrantedLease>)> {
        add(import, std::mem::take(&mut self.held))?;
        let mut known = BTreeMap::new();
        loop {
            let revision = self.source.revision().await?;
            while self.follower.revision() < revision {
                add(import, self.follower.next().await?)?;
            }
            let now = self.source.revision().await?;
            if now != revision {
                told(Progress::Waiting(now));
                continue;
            }
            let (ids, now) = leases::list(self.source).await?;
            let unknown: Vec<i64> = ids.iter().copied().filter(|id| !known.contains_key(id)).collect();
            for lease in leases::describe(self.source, &unknown, false).await?.into_iter().flatten() {
                let (id, ttl_seconds) = (lease.id, lease.granted_ttl);
                // One that has expired, and waits for its revocation, must not come back to life.
                let left_seconds = if lease.ttl < 0 { 1 } else { ttl_seconds };
                known.insert(id, GrantedLease { id, ttl_seconds, left_seconds });
            }
            let leases: Option<Vec<_>> = ids.iter().map(|id| known.get(id).copied()).collect();
            match leases {
                _ if now != revision => told(Progress::Waiting(now)),
                Some(leases) => return Ok((revision, leases)),
                // One has ended since it was listed.
                None => {}
            }
        }
    }

    /// The source's revision, if it has changes after `revision` other than lease expiries and revocations.
    /// The changes are kept in `held`.
    async fn written_since(&mut self, revision: i64) -> Result<Option<i64>> {
        let now = self.source.revision().await?;
        while self.follower.revision() < now {
            self.held.extend(self.follower.next().await?);
        }
        let is_written = !leases::are_expiries(self.source, &self.held, revision).await?;
        Ok(is_written.then_some(self.follower.revision()))
    }
}

fn add(import: &mut Import, changes: Vec<ImportedChange>) -> Result<()> {
    Ok(changes.into_iter().try_for_each(|change| import.add(change))?)
}
