//! etcd's Maintenance service: alarms, defragmentation, and the reads behind hashes and snapshots.

use std::sync::Arc;

use super::{Parts, Store};
use crate::cluster::Reclaimer;
use crate::read::{HistoryRead, WholeRead};
use crate::types::policy::Method;
use crate::types::request::Alarm;
use crate::types::{Command, Response, Result};

impl Store {
    /// The alarms that are on.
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

    /// Clears an alarm. Returns it, or nothing if it was not on.
    ///
    /// # Errors
    /// [`crate::Error::LeaderChanged`] if the outcome is unknown.
    pub async fn alarm_clear(&self, alarm: Alarm) -> Result<Vec<Alarm>> {
        self.change_alarm(Command::AlarmClear(alarm)).await
    }

    /// Frees all unused space of this member, and returns when that is done. Costs a flush, and rewrites the live data in files that are
    /// mostly dead. Without a leader little is freed.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if the store has ended.
    pub async fn defragment(&self) -> Result<()> {
        self.check_root()?;
        self.reclaimer().free_space().await
    }

    /// Writes all that this member has applied to its tables, and ends the log's segment. A checkpoint of the engine then has all of it,
    /// and shares most files with the next one. Without a leader the segment stays open.
    ///
    /// # Errors
    /// [`crate::Error::Storage`] if the store has ended; else as [`Store::whole_read`].
    pub async fn flush(&self) -> Result<()> {
        self.check_complete()?;
        self.check_root()?;
        self.reclaimer().flush().await.map(drop)
    }

    /// Opens this member's history up to `revision` (0: the newest), for a hash of it.
    ///
    /// # Errors
    /// [`crate::Error::FutureRevision`], [`crate::Error::Compacted`], [`crate::Error::Unconfirmed`].
    pub fn history_read(&self, revision: i64) -> Result<HistoryRead> {
        self.check_complete()?;
        self.check_root()?;
        HistoryRead::new(
            Arc::clone(&self.parts.engine),
            &self.parts.applied,
            self.pacer(Method::Snapshot),
            revision,
        )
    }

    /// Opens all that this member has now, for a snapshot.
    ///
    /// # Errors
    /// [`crate::Error::Storage`]; [`crate::Error::Unconfirmed`] if it could lack data that this member has served; [`crate::Error::NoLeader`] if the
    /// member has never heard from a leader.
    pub async fn whole_read(&self) -> Result<WholeRead> {
        self.check_complete()?;
        self.check_root()?;
        WholeRead::new(
            &self.parts.engine,
            &self.parts.applied,
            &self.parts.leadership,
            &self.pacer(Method::Snapshot),
        )
        .await
    }

    async fn change_alarm(&self, command: Command) -> Result<Vec<Alarm>> {
        self.check_root()?;
        let Response::Alarms(alarms) = self.submit(command).await?.answer else {
            unreachable!("the response lists alarms")
        };
        Ok(alarms)
    }

    fn reclaimer(&self) -> Reclaimer<'_> {
        let Parts { engine, applied, leadership, flushes, router, .. } = &*self.parts;
        Reclaimer {
            engine,
            applied,
            leadership,
            flushes,
            home: self.home(),
            router,
            shard: self.shard.number,
        }
    }
}
