//! Implements the store's side of etcd's Maintenance service: alarms, defragmentation, and the reads behind
//! hashes and snapshots.

use super::{Parts, Store};
use crate::cluster::{CatchUp, Reclaimer, until_applied_by};
use crate::read::{HistoryRead, WholeRead};
use crate::types::policy::Method;
use crate::types::request::Alarm;
use crate::types::{Boxed, Command, Response, Result, boxed};

impl Store {
    /// Returns the active alarms.
    #[must_use]
    pub fn alarms(&self) -> Vec<Alarm> {
        self.parts.applied.alarms().into_iter().collect()
    }

    /// Raises an alarm, which stays on until [`Store::alarm_clear`]. Returns it.
    ///
    /// # Errors
    /// [`crate::Error::LeaderChanged`] if the outcome is unknown.
    pub async fn alarm_raise(&self, alarm: Alarm) -> Result<Vec<Alarm>> {
        self.change_alarm(Command::AlarmRaise(alarm)).await
    }

    /// Clears an alarm. Returns it, or an empty list if it was not active.
    ///
    /// # Errors
    /// [`crate::Error::LeaderChanged`] if the outcome is unknown.
    pub async fn alarm_clear(&self, alarm: Alarm) -> Result<Vec<Alarm>> {
        self.change_alarm(Command::AlarmClear(alarm)).await
    }

    /// Frees all unused space on this member and erases its compacted values, by rewriting the index and
    /// every file that has dead data. Logs a report on values that cannot be erased. Returns when done; once
    /// started, the work continues if the call is cancelled.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if the store has stopped.
    pub async fn defragment(&self) -> Result<()> {
        self.defragment_beside(Vec::new()).await
    }

    /// Defragments like [`Store::defragment`], for a caller that keeps copies of values outside the store.
    /// `reasons` explains why those values remain, and is added to the report.
    ///
    /// # Errors
    /// As [`Store::defragment`].
    pub fn defragment_beside(&self, reasons: Vec<&'static str>) -> Boxed<'_, Result<()>> {
        boxed(async move {
            self.check_root()?;
            self.check_in_place()?;
            let (store, mut erased) = (self.clone(), self.parts.flushes.erased.clone().lock_owned().await);
            // etcdctl gives up after 5 s.
            let task = tokio::spawn(async move {
                store.parts.lifecycle.run(store.reclaimer().defragment(&mut erased, &reasons)).await
            });
            task.await.ok().flatten().unwrap_or(Err(crate::types::Error::Stopped))
        })
    }

    /// Catches up with the cluster, as [`Store::whole_read`] does, and flushes all applied entries to the
    /// tables, so that an engine checkpoint contains them. If there is a leader, it also ends the current log
    /// segment, unless the segment is too short, so that the next checkpoint can share the file.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if the store has ended; [`crate::Error::SetChange`] if a large deletion
    /// lacks a quorum; else as [`Store::whole_read`].
    pub async fn flush(&self) -> Result<()> {
        self.flush_for_backup().await.map(drop)
    }

    /// Catches up and flushes like [`Store::flush`]. Returns whether a quorum confirmed that this member has
    /// every acknowledged write.
    ///
    /// # Errors
    /// As [`Store::flush`].
    pub fn flush_for_backup(&self) -> Boxed<'_, Result<bool>> {
        boxed(async move {
            let reclaimer = self.reclaimer();
            let is_confirmed = self.before_copy().await?;
            self.check_in_place()?;
            if is_confirmed && reclaimer.is_segment_worth_ending() {
                reclaimer.flush().await?;
            } else if is_confirmed {
                // It changes nothing, but logs the leader's time. Unlike a mark, it adds no point to the
                // history's index.
                reclaimer.append(Command::LogFloor(0)).await;
                reclaimer.flush_applied().await?;
            } else if self.parts.applied.first_part().is_some() {
                return Err(crate::types::Error::SetChange(
                "a large deletion is in progress, and cannot end without a quorum; stop this member and use `keelson backup \
                 --from-data-dir`"
                    .to_owned(),
            ));
            } else {
                reclaimer.flush_applied().await?;
            }
            Ok(is_confirmed)
        })
    }

    /// Gives a serial to a checkpoint that was just made, and whose compacted values a backup leaves out. `first`
    /// is the random serial at which this process starts. Returns the ranges, with both ends, of the serials of
    /// this store's checkpoints; the new serial ends the last one. Blocks on the disk.
    #[must_use]
    pub fn next_backup_serial(&self, first: u32) -> Vec<(u32, u32)> {
        self.parts.files.next_backup_serial(first)
    }

    /// Opens the history up to `revision` (0: this member's newest), for a hash of it. The keys of this
    /// member's replica set are read from its own index, the others from one member of each set.
    ///
    /// # Errors
    /// [`crate::Error::FutureRevision`], [`crate::Error::Compacted`], [`crate::Error::Unconfirmed`]. With
    /// several sets also [`crate::Error::SetUnavailable`], [`crate::Error::TooManyRequests`] and
    /// [`crate::Error::Timeout`].
    pub async fn open_history(&self, revision: i64) -> Result<HistoryRead> {
        self.check_complete()?;
        self.check_root()?;
        HistoryRead::open(&self.parts.histories, &self.pacer(Method::Snapshot), revision).await
    }

    /// Opens this member's state, and the history of all replica sets up to it, for a snapshot. With a
    /// quorum, the snapshot includes every write that was acknowledged before this call. Without one, it has
    /// this member's data after a bounded wait, and a warning is logged.
    ///
    /// # Errors
    /// [`crate::Error::Storage`]; [`crate::Error::Unconfirmed`] if it could lack data that this member has
    /// served; [`crate::Error::NoLeader`] if the member has never heard from a leader;
    /// [`crate::Error::Timeout`] or [`crate::Error::DiskFull`] if it cannot catch up with a quorum; with
    /// several sets, as [`Store::open_history`].
    pub fn whole_read(&self) -> Boxed<'_, Result<WholeRead>> {
        boxed(async move {
            self.before_copy().await?;
            let Parts { groups, histories, leadership, .. } = &*self.parts;
            WholeRead::new(histories, leadership, &self.pacer(Method::Snapshot), &groups.home).await
        })
    }

    /// Checks that the caller may copy this member's data, and catches up with the cluster. Returns `false`
    /// if there is no quorum to catch up with.
    async fn before_copy(&self) -> Result<bool> {
        self.check_complete()?;
        self.check_root()?;
        let Parts { applied, availability, groups, links, peer_service, router, .. } = &*self.parts;
        let is_current = CatchUp { applied, availability, groups, links, probe: &peer_service.probe, router }
            .run()
            .await?;
        // An entry applied meanwhile may have revoked the permission.
        self.check_root().map(|()| is_current)
    }

    /// Defragments whenever a corrupt file can be neither repaired nor replaced, and clients can request none
    /// of its corrupt values.
    pub(super) async fn free_corrupt_files(self) {
        loop {
            self.parts.corrupt.until_dispensable().await;
            tracing::info!("defragmenting to free a corrupt file");
            if let Err(error) = self.defragment().await {
                tracing::warn!(%error, "failed to free a corrupt file; run `etcdctl defrag`");
            }
        }
    }

    /// Raises or clears an alarm. The leader of a group other than home checks writes against its own applied
    /// alarms, so the response waits for the members that could lead one.
    fn change_alarm(&self, command: Command) -> Boxed<'_, Result<Vec<Alarm>>> {
        boxed(async move {
            self.check_root()?;
            let Response::Alarms(alarms) = self.submit(command).await?.answer else {
                unreachable!("the response lists alarms")
            };
            let Parts { applied, groups, peer_service, .. } = &*self.parts;
            if applied.is_divided() || !groups.others.all().is_empty() {
                let voters = self.members().into_iter().filter(|member| !member.is_learner);
                let others = voters.map(|member| member.id).filter(|id| *id != self.member_id());
                until_applied_by(&peer_service.probe, others.collect(), applied.index()).await;
            }
            Ok(alarms)
        })
    }

    fn reclaimer(&self) -> Reclaimer<'_> {
        let Parts { engine, applied, leadership, flushes, compression, router, .. } = &*self.parts;
        Reclaimer {
            engine,
            applied,
            leadership,
            flushes,
            compression,
            home: self.home(),
            router,
            shard: self.shard.number,
        }
    }
}
